"""Guesses from names and types what each column is for, and which tables hold work."""

import functools
import re
from collections.abc import Mapping

from fencewatch.workitems.mirror.profiles.drafting.vocabulary import HISTORY_NAMES, ROLES, TABLE_NAMES, plain
from fencewatch.workitems.mirror.table.connection import Reads

_TABLES = """
SELECT format('%I.%I', n.nspname, c.relname),
       (SELECT json_agg(json_build_array(a.attname, format_type(coalesce(nullif(t.typbasetype, 0), t.oid), -1),
                                         t.typcategory) ORDER BY a.attnum)
          FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid WHERE a.attrelid = c.oid AND a.attnum > 0)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND n.nspname !~ '^(pg_|information_schema$|fencewatch$)'
 ORDER BY pg_table_is_visible(c.oid) DESC, c.relname ~* $1 DESC, 1 LIMIT 5000
"""
# Any table may have a status or a type. Leases, attempts and due times are the marks of a queue.
_WEIGHTS = {"lease": 3, "attempts": 3} | dict.fromkeys(("status", "due", "locked", "heartbeat", "owner", "left"), 2)
_WEIGHTS |= dict.fromkeys(("done", "dead", "limit", "fence", "token", "error", "payload"), 1)
_LEAST_SCORE = 5
_NAMES_A_TIME = re.compile(
    "(at|on|time|date|ts|stamp|until|after|before|since|for|expiry|expires|deadline|heartbeat)(utc|ms|millis|unix|epoch)*$"
)


def kinds_of(name: str, type_name: str, category: str) -> frozenset[str]:
    """Return the kinds of value that a column may hold. A number or a text is a time only if its name says so."""
    if type_name.startswith("timestamp") and category == "D":
        return frozenset({"time"})
    kind = {"S": "text", "E": "text", "B": "flag", "T": "interval"}.get(category, "other")
    if type_name in ("smallint", "integer", "bigint", "numeric", "uuid"):
        kind = "uuid" if type_name == "uuid" else "number"
    return frozenset({kind, "time"} if category in "NS" and _NAMES_A_TIME.search(plain(name)) else {kind})


def roles_of(kinds: Mapping[str, frozenset[str]]) -> dict[str, str]:
    """Return the name of the likeliest column for each role, given the kinds of each column."""
    found: dict[str, str] = {}
    ranks = {name: _ranks(name, of_column) for name, of_column in kinds.items()}
    for role in ROLES:
        if fitting := {name: rank[role] for name, rank in ranks.items() if role in rank}:
            found[role] = min(fitting, key=fitting.__getitem__)
            del ranks[found[role]]
    if found.get("owner") == "worker" and not found.keys() & {"lease", "locked", "heartbeat", "started"}:
        found["type"] = found.pop("owner")  # the name of the job's class
    return found


def likely_tables(source: Reads) -> list[str]:
    """Return the tables that look like work tables, the likeliest first. It needs no privilege."""
    scores = {}
    for table, columns in source.read(_TABLES, [TABLE_NAMES.pattern]):
        roles = roles_of({column[0]: kinds_of(*column) for column in columns or ()})
        by_name = 3 * bool(TABLE_NAMES.search(table)) - 2 * bool(HISTORY_NAMES.search(table))
        scores[table] = by_name + sum(_WEIGHTS.get(role, 0) for role in roles)
    # Accept a score just below the threshold if no table does better.
    least = min(_LEAST_SCORE, max([_LEAST_SCORE - 1, *scores.values()]))
    return sorted((table for table in scores if scores[table] >= least), key=lambda table: -scores[table])


@functools.lru_cache(maxsize=4096)
def _ranks(name: str, kinds: frozenset[str]) -> dict[str, int]:
    ranks: dict[str, int] = {}
    for role, (suitable, patterns) in ROLES.items():
        for rank, pattern in enumerate(patterns.split() if kinds & set(suitable.split()) else ()):
            if re.fullmatch(pattern, plain(name)):
                ranks.setdefault(role, rank)
    return ranks
