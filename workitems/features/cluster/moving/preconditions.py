"""The preconditions for moving a tenant. Each failed check raises NotMoved with the next step."""

from collections.abc import Sequence

from django.db import Error, connections

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards.install import fingerprint
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.moving.session import NotMoved, Session
from fencewatch.workitems.features.cluster.moving.tables import BY_DIGEST, BY_ID, DIGEST, ID, MOVED, Table
from fencewatch.workitems.features.cluster.sharding import metadata_sync

CLOCKS_DIFFER_SECONDS = 5
RESEND_PERIOD = "SELECT FROM epoch WHERE resend_until > clock_timestamp()"
_SYNC = "Run `fencewatch database sync`."
# The target must have each row that the source has.
_MUST_MATCH = {
    "the tenant": f"SELECT tenant_digest FROM tenant WHERE {BY_ID}",
    "job types": "SELECT name, fingerprint, system FROM job_type",
    "pauses of job types": "SELECT unnest(held_types()) EXCEPT ALL SELECT job_type FROM rate_limit WHERE until > now()",
    "idempotency keys": "SELECT namespace, unnest(for_types), for_all_types FROM key_namespace"
    " UNION ALL SELECT namespace, '', true FROM key_namespace WHERE for_all_types",
    "rules of retention": "SELECT array_agg((kind, job_type, state, keep_days, source, is_upgraded)::text"
    " ORDER BY kind, job_type, state)::text FROM retention_rule"
    " UNION ALL SELECT (kind, job_type, state, days)::text FROM former_period WHERE ends_at > clock_timestamp()",
}
_OBSTACLES = {
    (
        "the tenant's database was restored, and its resend period runs. In another one, an operation that is sent"
        " again would run twice. Wait for its end, or end it with `fencewatch restored --end-resend`."
    ): RESEND_PERIOD,
    "an erasure in this tenant has not ended. Wait for its end, or cancel it.": (
        f"SELECT FROM erasure WHERE {BY_DIGEST} AND stage IN ('asked', 'running')"
        f" UNION ALL SELECT FROM tenant WHERE {BY_ID} AND erased_since IS NOT NULL"
    ),
    "something was erased that the copy may still have. Try again.": (
        f"SELECT FROM erasure JOIN tenant_move USING (tenant_digest) WHERE {BY_DIGEST} AND stage = 'ended'"
        " AND ended_at > began_at"
    ),
    "a foreign key refers to fencewatch.work_item, whose rows would leave. Drop it first.": (
        "SELECT FROM pg_constraint WHERE confrelid = 'work_item'::regclass"
    ),
    "a batch with items of this tenant has not ended. Wait for its end, or cancel it.": (
        f"SELECT FROM batch WHERE tenants @> ARRAY[{DIGEST}] AND stage NOT IN ('preview', 'ended')"
    ),
}
_OPEN_BETWEEN = f"""
SELECT true FROM work_item, tstzrange(%s, %s) gap
 WHERE {BY_ID} AND job_type = %s AND state NOT IN ('succeeded', 'failed_terminal')
   AND (gap @> enqueued_at OR gap @> updated_at)
 LIMIT 1
"""
# The cascading foreign keys among these tables, each with its join condition.
_CASCADES = """
SELECT k.conrelid::regclass::text, k.confrelid::regclass::text,
       (SELECT string_agg('c.' || quote_ident(c.attname) || ' = p.' || quote_ident(p.attname), ' AND ')
          FROM unnest(k.conkey, k.confkey) pair (child, parent)
          JOIN pg_attribute c ON c.attrelid = k.conrelid AND c.attnum = pair.child
          JOIN pg_attribute p ON p.attrelid = k.confrelid AND p.attnum = pair.parent)
  FROM pg_constraint k
 WHERE k.confdeltype IN ('c', 'n', 'd') AND ARRAY[k.conrelid, k.confrelid]::regclass[] <@ %s::regclass[]
"""
_TABLE = """
SELECT c.oid::regclass::text, row_security_active(c.oid),
       has_schema_privilege(n.oid, 'USAGE')
       AND (SELECT bool_and(has_table_privilege(c.oid, may)) FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) may),
       quote_ident(n.nspname), quote_ident(a.attname), format_type(a.atttypid, -1)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid
 WHERE n.nspname || '.' || c.relname || ':' || a.attname = %s AND c.relkind IN ('r', 'p') AND n.nspname <> 'fencewatch'
"""


def require_not_suspended(side: Session) -> None:
    """Raise NotMoved if the shard is suspended as a restored or copied database, or cannot be asked."""
    try:
        with shards.on_shard(side.name):
            own = connections["owner"]
            if own.connection is not None and not own.is_usable():  # it is idle during the whole copy
                own.close()
            is_suspended = metadata_sync.state(with_news=False).is_suspended
    except Error as error:  # the only step of a move that uses Django's connection
        raise NotMoved(
            f"{side.name} could not be asked whether it is suspended ({type(error).__name__})."
            " Run `fencewatch doctor`, and then the same command again."
        ) from None
    if is_suspended:
        raise NotMoved(f"{side.name} is suspended, and takes part in no move. `fencewatch doctor` says why.")


def require_same_tables(source: Session, target: Session, business: Sequence[Table]) -> None:
    """Raise NotMoved if the shards differ in version, columns or clock, or the target would issue lower fences."""
    for side in (source, target):
        if side.value("SELECT fingerprint FROM installed") != fingerprint():
            raise NotMoved(f"{side.name} has another version than this command. Run `fencewatch migrate`.")
    for table in (*MOVED, *business):
        if lacking := source.columns(table.name).keys() - target.columns(table.name).keys():
            raise NotMoved(f"{table.name} lacks the column {min(lacking)} in {target.name}. Add it there.")
    before, there, after = (
        side.value("SELECT date_part('epoch', clock_timestamp())") for side in (source, target, source)
    )
    if not before - CLOCKS_DIFFER_SECONDS < there < after + CLOCKS_DIFFER_SECONDS:
        raise NotMoved(f"the clocks of {source.name} and {target.name} differ, and leases go by them. Correct them.")
    if source.value("SELECT fence_base()") > target.value("SELECT fence_base()"):
        raise NotMoved(f"fencewatch.fence_base() is lower in {target.name} than in {source.name}. Raise it there too.")


def require_no_obstacle(source: Session, target: Session) -> None:
    """Raise NotMoved if anything in _OBSTACLES prevents a tenant's move, or the two shards' settings differ."""
    for side in (source, target):
        require_not_suspended(side)
    for sentence, found in _OBSTACLES.items():
        if source.value(f"SELECT EXISTS ({found})"):
            raise NotMoved(sentence)
    for what, rows in _MUST_MATCH.items():
        if set(source.run(rows)) - set(target.run(rows)):
            raise NotMoved(f"{source.name} and {target.name} differ in {what}. {_SYNC}")
    # Whether an item is in doubt depends on whether its job type changed its target system after the enqueue.
    moved_there = dict(target.run("SELECT name, moved_at FROM job_type").fetchall())
    for name, moved_at in source.run("SELECT name, moved_at FROM job_type WHERE moved_at IS NOT NULL"):
        if (not moved_there[name] or moved_there[name] < moved_at) and source.value(
            _OPEN_BETWEEN, moved_there[name], moved_at, name
        ):
            raise NotMoved(
                f"{name} changed its system later in {source.name} than in {target.name}. Let the tenant's items"
                " from that time end first."
            )


def require_no_type_a(source: Session) -> None:
    """Raise NotMoved if the tenant has items of target type A, whose effects are rows in the source database."""
    job_type = source.value(
        "SELECT min(job_type) FROM items()"
        f" WHERE {BY_ID} AND job_type IN (SELECT name FROM job_type WHERE target = 'A')"
    )
    if job_type:
        raise NotMoved(
            f"{job_type} writes to tables in the tenant's database. Name each table whose rows go along, with the"
            " column that holds the tenant's id: --with-table SCHEMA.TABLE:COLUMN. If none has to go, say"
            " --without-tables."
        )


def business_tables(source: Session, target: Session, named: Sequence[str]) -> list[Table]:
    """Validate and return the application tables that the user named as `schema.table:column`. Raises NotMoved."""
    tables = [_table(source, one) for one in dict.fromkeys(named)]
    for one in named:
        _table(target, one)
    names = [table.name for table in tables]
    if len(set(names)) < len(names):
        raise NotMoved("a table is named with two columns. Name only the one that holds the tenant's id.")
    other = source.value(
        "SELECT conrelid::regclass::text FROM pg_constraint"
        " WHERE confrelid = ANY (%s::regclass[]) AND conrelid <> ALL (%s::regclass[]) AND conparentid = 0",
        names,
        names,
    )
    if other:
        raise NotMoved(f"{other} refers to rows that would leave. Name it with --with-table too.")
    return tables


def require_no_row_behind(source: Session, business: Sequence[Table]) -> None:
    """Raise NotMoved if deleting a moving tenant's rows from `source` would cascade to rows that do not move.

    `business` lists the application's tables that take part in the move. The caller must have locked the tenant's rows.
    """
    rows = {table.name: table.rows for table in business}
    for child, parent, refers in source.run(_CASCADES, list(rows)):
        if source.value(
            f"SELECT EXISTS (SELECT FROM {child} c JOIN {parent} p ON {refers}"
            f" WHERE p.{rows[parent]} AND (c.{rows[child]}) IS NOT TRUE)"
        ):
            raise NotMoved(
                f"rows of {child} that lack the tenant's id refer to its rows in {parent}, and would be deleted or"
                " changed. Correct them, and run the same command again."
            )


def _table(side: Session, named: str) -> Table:
    found = side.run(_TABLE, named).fetchone()
    if not found:
        raise NotMoved(f"{side.name} has no {named}. Write SCHEMA.TABLE:COLUMN, and make the table in both databases.")
    name, hides_rows, may_use, schema, column, kind = found
    if not may_use:
        owner = role_names.of("owner")
        raise NotMoved(
            f"Fencewatch may not move rows of {name}. Let its owner run in {side.name}: GRANT USAGE ON SCHEMA"
            f" {schema} TO {owner}; GRANT SELECT, INSERT, UPDATE, DELETE ON {name} TO {owner};"
        )
    if hides_rows:
        raise NotMoved(
            f"row security may hide rows of {name} in {side.name}. Move them yourself, and leave it out here."
        )
    return Table(name, (), f"{column} = {ID}::{kind}", acts="true")
