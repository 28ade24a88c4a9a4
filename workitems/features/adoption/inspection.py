"""Read-only queries about an existing work table, and the checks that it must pass before it can be adopted."""

import json
import re
from collections.abc import Iterable
from typing import Any

import psycopg
from psycopg.sql import Literal

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import drift, execute_script, install, placeholder, sql
from fencewatch.workitems.errors import FencewatchError

# The columns that a table needs, and their types.
COLUMNS = {
    "tenant_id": "text",
    "operation_id": "text",
    "payload_hash": "bytea",
    "payload_ref": "text",
    "state": "text",
    "fence": "bigint",
    "lease_owner": "text",
    "lease_expires_at": "timestamp with time zone",
    "attempts": "integer",
    "max_attempts": "integer",
    "outcome_code": "text",
    "updated_at": "timestamp with time zone",
}
MAY_BE_NULL = ("lease_owner", "lease_expires_at", "outcome_code")
# Conditions for rows that an adoption cannot correct, because an item's identity and payload are immutable.
ROWS = {
    "tenant_id is not 1 to 100 characters": (
        "char_length(tenant_id) NOT BETWEEN 1 AND 100 OR octet_length(tenant_id) > 128"
    ),
    "operation_id is not 1 to 1,000 characters of 2,500 bytes at most": (
        "char_length(operation_id) NOT BETWEEN 1 AND 1000 OR octet_length(operation_id) > 2500"
    ),
    "payload_hash is not 1 to 64 bytes": "octet_length(payload_hash) NOT BETWEEN 1 AND 64",
    "payload_ref is not 1 to 2,000 characters, or has more than 2,550 bytes": (
        "char_length(payload_ref) NOT BETWEEN 1 AND 2000 OR octet_length(payload_ref) > 2550"
    ),
    "state is none of the six": (
        "state NOT IN ('queued', 'claimed', 'succeeded', 'failed_terminal', 'unknown', 'quarantined')"
    ),
    "fence is above 2^61, where the server's timeline cannot be read from it": "fence > 2305843009213693952",
}
_BAD_ROWS = "%s rows, whose %s: find them by `SELECT * FROM work_item WHERE %s`, then correct or remove them."
_PARKED = (
    "b.state = 'claimed' AND (b.lease_expires_at IS NULL OR b.fence < 0)"
    " OR b.state = 'queued' AND greatest(b.attempts, 0) >= greatest(b.max_attempts, 1)"
)
_HELD = f"b.state = 'claimed' AND NOT ({_PARKED})"
# The twelve columns of a row `b`, as the trigger of adopting.sql will leave them.
CORRECTED = f"""b.tenant_id, b.operation_id, b.payload_hash, b.payload_ref,
    CASE WHEN {_PARKED} THEN 'unknown' ELSE b.state END AS state,
    greatest(b.fence, 0) AS fence,
    CASE WHEN {_HELD} THEN left(coalesce(nullif(b.lease_owner, ''), '?'), 200) END AS lease_owner,
    CASE WHEN {_HELD} THEN least(b.lease_expires_at, clock_timestamp() + interval '24 hours') END AS lease_expires_at,
    greatest(b.attempts, ({_HELD})::int) AS attempts,
    greatest(b.max_attempts, 1) AS max_attempts,
    left(nullif(b.outcome_code, ''), 100) AS outcome_code,
    CASE WHEN b.updated_at BETWEEN '2000-01-01 00:00Z' AND clock_timestamp() THEN b.updated_at
         ELSE clock_timestamp() END AS updated_at"""


def literal(text: str) -> str:
    """Quote a string as an SQL literal."""
    return Literal(text).as_string()


def quoted(name: str) -> str:
    """Quote a name as an SQL identifier."""
    return '"' + name.replace('"', '""') + '"'


class CannotAdopt(FencewatchError):
    """An adoption or undo cannot start or continue. The message gives the fix; the failed step changed nothing."""


def names_of_ours(kind: str) -> dict[str, str]:
    """Return the expected definitions of Fencewatch's database objects of one kind, such as `index`, keyed by name."""
    objects = drift.manifest().objects
    return {name.removeprefix(f"{kind} "): text for name, text in objects.items() if name.startswith(f"{kind} ")}


def added_columns() -> list[str]:
    """Return the names of the columns that an adoption adds to an existing work table."""
    ours = [name.removeprefix("work_item.") for name in names_of_ours("column") if name.startswith("work_item.")]
    return [name for name in ours if name not in COLUMNS]


def hidden(name: str) -> str:
    """Return the name that a column has after adoption: a column that the user added gets the prefix `own_`.

    The prefix avoids clashes with Fencewatch's present or future columns and PL/pgSQL variables. The user's programs
    still see the old name, through the view public.work_item.
    """
    return f"own_{name}" if name not in COLUMNS and re.fullmatch("(?!own_)[a-z][a-z0-9_]{0,58}", name) else name


def our_constraints() -> dict[str, str]:
    """Return the definitions of Fencewatch's constraints on the work table, keyed by name."""
    found = names_of_ours("constraint").items()
    return {name.removesuffix(" on work_item"): text for name, text in found if name.endswith(" on work_item")}


def stage(cursor: Any) -> str:
    """Return the work table's adoption stage: `untouched`, `begun`, `adopted`, or `own` if Fencewatch created it."""
    cursor.execute("SELECT to_regclass('fencewatch.work_item') IS NOT NULL")
    if not cursor.fetchone()[0] or placeholder.exists(cursor):
        return "untouched"
    if install.awaits_adoption(cursor):
        return "begun"
    cursor.execute("SELECT EXISTS (SELECT FROM fencewatch.adoption)")
    return "adopted" if cursor.fetchone()[0] else "own"


def checks(workers: Iterable[str], *, only_roles: bool = False) -> str:
    """Return read-only SQL that raises an error listing every reason why the work table cannot be adopted.

    The checks are SQL so that `fencewatch adopt` and the script that it prints for a DBA reject the same tables. They
    cover the database roles in `workers` and, unless `only_roles` is set, the table's definition. If those pass, every
    row is scanned too.
    """
    given = {
        "workers": list(workers),
        "only_roles": only_roles,
        "columns": COLUMNS,
        "may_be_null": MAY_BE_NULL,
        "constraints": our_constraints(),
        "relations": [name.split()[0] for kind in ("table", "index", "sequence") for name in names_of_ours(kind)],
    }
    bad_rows = ", ".join(
        f"CASE WHEN bool_or({condition}) THEN format({literal(_BAD_ROWS)}, count(*) FILTER (WHERE {condition}),"
        f" {literal(what)}, {literal(condition)}) END"
        for what, condition in ROWS.items()
    )
    parts = {
        "given": literal(json.dumps(given)),
        "obstacles": sql("features/adoption/obstacles.sql"),
        "bad_rows": bad_rows,
        "corrected": literal(CORRECTED),
    }
    return re.sub(r"\{\{(\w+)\}\}", lambda found: parts[found[1]], sql("features/adoption/checks.sql"))


def inspect(cursor: Any, *, workers: Iterable[str], only_roles: bool = False) -> None:
    """Check that the work table can be adopted, and raise CannotAdopt with every obstacle, one per line."""
    try:
        with cursor.connection.transaction():
            execute_script(cursor, checks(workers, only_roles=only_roles))
    except psycopg.errors.RaiseException as error:
        raise CannotAdopt(str(error.diag.message_primary)) from None


def require_handed_over(cursor: Any, *, workers: Iterable[str]) -> None:
    """Raise CannotAdopt unless fencewatch_owner owns the work table and all `workers` belong to fencewatch_worker."""
    cursor.execute(
        role_names.apply(
            "SELECT format('public.work_item belongs to %%s', pg_get_userbyid(relowner)) FROM pg_class"
            " WHERE oid = to_regclass('public.work_item') AND relowner <> 'fencewatch_owner'::regrole"
            " UNION ALL SELECT format('%%s is not a member of fencewatch_worker', rolname) FROM pg_roles"
            " WHERE rolname = ANY (%s) AND NOT pg_has_role(oid, 'fencewatch_worker', 'USAGE')"
        ),
        [list(workers)],
    )
    step = "add --admin-url, or have the DBA run what `fencewatch adopt --script` prints."
    if why := [f"{what}: {step}" for (what,) in cursor.fetchall()]:
        raise CannotAdopt("\n".join(why))


def readers(cursor: Any, *, workers: Iterable[str]) -> tuple[str, ...]:
    """Return the roles with privileges on public.work_item, other than Fencewatch's own and those in `workers`."""
    cursor.execute(
        "SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE pg_get_userbyid(a.grantee) END"
        "  FROM (SELECT relacl AS acl FROM pg_class WHERE oid = 'public.work_item'::regclass"
        "        UNION ALL SELECT attacl FROM pg_attribute"
        "                   WHERE attrelid = 'public.work_item'::regclass AND NOT attisdropped) given,"
        "       aclexplode(given.acl) a"
        " ORDER BY 1"
    )
    named = set(workers)
    return tuple(
        role for (role,) in cursor.fetchall() if role not in named and not role.startswith(f"{role_names.prefix()}_")
    )


def columns(cursor: Any) -> list[str]:
    """Return the column names of public.work_item, in order."""
    cursor.execute(
        "SELECT attname FROM pg_attribute"
        " WHERE attrelid = 'public.work_item'::regclass AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
    )
    return [name for (name,) in cursor.fetchall()]
