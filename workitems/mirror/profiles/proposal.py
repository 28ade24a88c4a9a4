"""Proposes a mapping for a table whose columns or states have other usual names. Nothing ever acts on a proposal."""

import contextlib
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import psycopg

from fencewatch.workitems.mirror.table.catalog import Column, Relation, find
from fencewatch.workitems.mirror.table.connection import CannotWatch, Reads
from fencewatch.workitems.mirror.table.mapping import fits
from fencewatch.workitems.mirror.table.names import COLUMNS, REQUIRED, USUAL_TABLE, Names
from fencewatch.workitems.mirror.table.table import Table, inspect

# Compared without case and separators, the likeliest first.
_COLUMNS = {
    "tenant_id": "tenant org_id organization_id organisation_id account_id workspace_id team_id",
    "operation_id": "idempotency_key op_id operation_key dedupe_key job_id task_id id",
    "state": "status",
    "lease_expires_at": "locked_until lease_until leased_until lease_expiry lock_expires_at lease_expires visible_at",
    "updated_at": "modified_at changed_at last_modified updated modified updated_on",
    "fence": "fencing_token fence_token epoch lease_epoch generation",
    "attempts": "attempt attempt_count tries",
    "max_attempts": "max_tries attempt_limit",
    "lease_owner": "locked_by leased_by claimed_by worker_id worker",
    "outcome_code": "result_code",
    "payload_hash": "payload_digest payload_sha256",
    "payload_ref": "payload_reference payload_url",
    "job_type": "",
}
_STATES = {
    "queued": "pending todo new ready waiting available enqueued",
    "claimed": "running processing in_progress doing leased locked started active",
    "succeeded": "done completed complete success successful finished",
    "failed_terminal": "failed dead failure discarded",
    "unknown": "needs_review in_doubt ambiguous uncertain",
    "quarantined": "invalid poison poisoned",
}
_TABLES = """
SELECT c.oid::regclass::text, ARRAY(SELECT a.attname::text FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition AND n.nspname !~ '^(pg_|information_schema$|fencewatch$)'
 LIMIT 5000
"""
# The texts in the column's default and in its CHECK constraints.
_DECLARED = """
SELECT pg_get_constraintdef(k.oid) FROM pg_constraint k JOIN pg_attribute a ON a.attrelid = k.conrelid
 WHERE k.conrelid = $1::bigint::oid AND a.attname = $2 AND k.contype = 'c' AND k.conkey = ARRAY[a.attnum]
 UNION ALL
SELECT pg_get_expr(d.adbin, d.adrelid) FROM pg_attrdef d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.adrelid, d.adnum)
 WHERE d.adrelid = $1::bigint::oid AND a.attname = $2
"""
_IS_UTC = "SELECT '2030-01-01'::timestamptz = '2030-01-01Z' AND '2030-07-01'::timestamptz = '2030-07-01Z'"
_SAMPLE_ROWS = 20_000


class NeedsMapping(CannotWatch):
    """The table has other names than the mapping. `proposed` is a mapping for a person to check."""

    def __init__(self, cause: str, proposed: Names) -> None:
        super().__init__(cause)
        self.proposed = proposed


def check(source: Reads, names: Names, *, acts: bool) -> Table:
    """Inspect the table as `inspect` does. A refusal is a NeedsMapping if other usual names would fit.

    With `acts`, it also refuses a table in which an optional column or a state seems to have another name, because an
    action would then write the wrong value, or leave one out. Raises CannotWatch or psycopg.Error.
    """
    try:
        table = inspect(source, names)
    except CannotWatch as refusal:
        if proposed := _propose(source, names):
            raise NeedsMapping(str(refusal), proposed) from None
        raise
    proposed = _propose(source, names)
    if acts and proposed and replace(proposed, time_zone="") == names:
        ((zone,),) = source.read("SHOW TimeZone")
        raise NeedsMapping(
            f"the column {_without_zone(table)[0]} has no time zone. Most frameworks store UTC. If your workers store the"
            f" session's time, as now() does, write --time-zone {zone} instead.",
            proposed,
        )
    if proposed and (acts or "succeeded" in set(proposed.states.values()) - set(names.states.values())):
        others = [name for usual, name in proposed.columns.items() if usual not in names.columns]
        others += [name for name in proposed.states if name not in names.states]
        raise NeedsMapping(
            f"{table.name} has names that are not mapped: {', '.join(others)}. To leave a column out, write"
            " --column NAME= with nothing after it.",
            proposed,
        )
    return table


def is_advisable(source: Reads, names: Names, proposed: Names, *, acts: bool, is_begun: bool) -> bool:
    """Return whether the mapping `proposed` for `names` is better advice than a profile.

    Unless the user has begun a mapping, the table must have a fence, a state for unknown and no state that is left out.
    """
    if replace(proposed, time_zone=names.time_zone) == names:
        return True
    mapped = inspect(source, proposed).mapped
    if mapped is None or (mapped.harm and (acts or not is_begun)):
        return False
    values = _values(source, mapped.relation, mapped.columns["state"])
    has_usual_states = all(yours.lower() == usual for yours, usual in proposed.states.items())
    has_unknown = "unknown" in (*values, *proposed.states.values()) or (has_usual_states and "unknown" in mapped.states)
    if is_begun:  # without a state for doubt, a failed row may have acted, and a mapping would call it final
        return has_unknown or all(
            usual != "failed_terminal" or yours in names.states for yours, usual in proposed.states.items()
        )
    return has_unknown and set(values) <= mapped.states.keys()


def _propose(source: Reads, names: Names) -> Names | None:
    """Return `names` with the look-alikes of what it lacks, if there are any and the table is then accepted."""
    try:
        proposed = names
        relation = find(source, names.table, time_zone=names.time_zone)
        if relation is None and names.table == USUAL_TABLE:
            proposed = replace(names, table=_likeliest_table(source) or names.table)
            relation = find(source, proposed.table)
        if relation is None or not relation.may_read:
            return None
        proposed = replace(proposed, columns={**_columns(relation, names.columns), **names.columns})
        if state := relation.columns.get(proposed.columns.get("state", "state")):
            proposed = replace(proposed, states={**names.states, **_states(_values(source, relation, state), names)})
        if _without_zone(inspect(source, proposed)) and not names.time_zone and source.read(_IS_UTC) != [(True,)]:
            proposed = replace(proposed, time_zone="UTC")
    except CannotWatch:
        return None
    return None if proposed == names else proposed


def _without_zone(table: Table) -> list[str]:
    return table.without_zone(" ".join(table.profile.read.values()))


def _likeliest_table(source: Reads) -> str | None:
    scores = {}
    for table, columns in source.read(_TABLES):
        found = {usual for usual in COLUMNS if _alike(usual, _COLUMNS[usual], columns)}
        if found >= set(REQUIRED):
            scores[table] = len(found)
    best: list[str] = [table for table, score in scores.items() if score == max(scores.values())]
    return best[0] if len(best) == 1 else None


def _columns(relation: Relation, given: Mapping[str, str]) -> dict[str, str]:
    lacking = [usual for usual in COLUMNS if usual not in given and usual not in relation.columns]
    free = [column for column in relation.columns.values() if column.name not in (*COLUMNS, *given.values())]
    found = {usual: _alike(usual, _COLUMNS[usual], [one.name for one in free if fits(usual, one)]) for usual in lacking}
    return {usual: names[0] for usual, names in found.items() if names}


def _states(values: Sequence[str], names: Names) -> dict[str, str]:
    free = [value for value in values if value not in names.states]
    lacking = [usual for usual in _STATES if usual not in names.states.values() and usual not in free]
    return {yours: usual for usual in lacking for yours in _alike(usual, _STATES[usual], free)}


def _values(source: Reads, relation: Relation, state: Column) -> Sequence[str]:
    """Return the values that the state column has or may have, as far as its definition and a sample tell."""
    if state.labels:
        return state.labels
    texts = [text for (text,) in source.read(_DECLARED, [relation.oid, state.name])]
    values = [found.replace("''", "'") for text in texts for found in re.findall(r"'((?:[^']|'')*)'", text)]
    sample = f"SELECT {state.quoted}::text AS value FROM {relation.name} LIMIT {_SAMPLE_ROWS}"
    with contextlib.suppress(psycopg.errors.QueryCanceled):
        values += [
            one for (one,) in source.read(f"SELECT DISTINCT value FROM ({sample}) s WHERE value <> '' LIMIT 100")
        ]
    return list(dict.fromkeys(values))


def _alike(usual: str, others: str, present: Iterable[str]) -> list[str]:
    """Return those of `present` that spell `usual` or one of `others`, the likeliest first."""
    wanted = [_plain(name) for name in (usual, *others.split())]
    return sorted((name for name in present if _plain(name) in wanted), key=lambda name: wanted.index(_plain(name)))


def _plain(name: str) -> str:
    return re.sub(r"[\W_]", "", name).lower()
