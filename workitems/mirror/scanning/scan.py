"""The state of one scan of the team's table, and the query that counts and lists the rows of its next slice."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from fencewatch.workitems.mirror.scanning.stamps import Stamped
from fencewatch.workitems.mirror.table.profile import DEAD
from fencewatch.workitems.mirror.table.rows import MOST_TENANT_BYTES, has_identity
from fencewatch.workitems.mirror.table.table import Table

OLD_SECONDS = 7 * 24 * 3600  # a row that died this long before the table was first read is only counted
OVERDUE_SECONDS = 300  # as in fencewatch.take_scan
# Dead rows that have no timestamp and predate the first scan. They may all be old, so either all or none are listed.
UNDATED = "undated"
_FLAW = """
CASE WHEN state IS NULL THEN 'unmapped'
     WHEN has_key IS NOT TRUE THEN 'no_key'
     ELSE coalesce(flaw, '') END
"""
_IS_UTF8 = r"'^([\x01-\x7f]|[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3})*$'"
# The first condition finds the rows. The second tells partitions apart, and IS TRUE keeps it from becoming a join.
_NOT_PASSED = """t.ctid = ANY (ARRAY(SELECT unnest(m.places) FROM fencewatch_met m))
    AND ((t.tableoid, t.ctid) IN (SELECT m.part, unnest(m.places) FROM fencewatch_met m)) IS TRUE"""
# A stamp identifies one version of a row, as `version` does, but is much cheaper to compute.
_STAMP = "hashtextextended(state || tenant_id || xid::text, hashtidextended(place, part::bigint))"
_NEXT_XID = "pg_snapshot_xmax(pg_current_snapshot())::text::bigint"


class Group(NamedTuple):
    """The key by which the table's rows are grouped for counting."""

    tenant_id: str | None
    state: str  # the table's own value if `flaw` is "unmapped", which means that Fencewatch does not know the state
    flaw: str  # how the rows are malformed, such as "no_lease"; empty if they are not


class FirstRead(NamedTuple):
    """When the table was first read: in Unix seconds, and by the next transaction id of its server."""

    at: float = 0.0
    xid: int = 0


class Ranked(NamedTuple):
    """A row that competes for a place in a limited list."""

    rank: float  # the lowest come first
    version: int  # it breaks ties in the same way in each scan
    key: list[str]
    ctid: str


class Known(NamedTuple):
    """The last scan's findings, with which the next scan passes over unchanged stuck rows and unlisted dead rows."""

    basis: tuple[object, ...]
    oldest_xid: int
    listed_dead: set[str] | None  # the ctids of the listed dead rows; None if all dead rows are to be read
    versions: Stamped


@dataclass(kw_only=True)
class Scan:
    """The counts and the progress of one scan of the table."""

    table: Table
    first_read: FirstRead = field(default_factory=FirstRead)
    decided: int = 0  # dead rows whose items have ended
    mirrored: set[int] = field(default_factory=set)  # the versions that need no key, because the mirror has them
    known: Known | None = None
    versions: Stamped = field(default_factory=Stamped)
    stuck: int = 0  # claimed, unknown and quarantined rows so far
    passed_dead: int = 0
    pages: int = 0  # of the table, or of its largest partition
    files: str = ""  # the table's file nodes. A rewrite changes them, and every row's ctid
    oldest_xid: int = 0  # the oldest transaction that was running when the scan began
    newest: float = 0.0  # the latest updated_at
    has_index: bool = True
    share: float | None = 0.0  # the fraction of the table scanned so far, or None if unknown
    counts: dict[Group, tuple[int, float | None]] = field(default_factory=dict)  # row count and oldest updated_at
    firsts: dict[str, list[Ranked]] = field(default_factory=dict)  # the rows to list, for each state with a limit
    cut: set[str] = field(default_factory=set)  # the states of which rows are left out, or may be

    @property
    def basis(self) -> tuple[object, ...]:
        """All that must stay the same for the next scan to rely on this one."""
        return self.table.profile, self.first_read, self.files

    @property
    def dead(self) -> int:
        """The number of dead rows so far."""
        return sum(items for group, (items, _) in self.counts.items() if (group.state, group.flaw) == (DEAD, ""))


def slice_query(scan: Scan, rest: str, limits: Mapping[str, int], *, last_of: int | None, known: Known | None) -> str:
    """Return the query that counts and lists the unfinished rows in the slice that `rest` selects.

    With `last_of`, it also returns the key of the row with that number. With `known`, it returns only the stamps
    of the stuck rows that it passes over.
    """
    table, value = scan.table, scan.table.values
    key = {f"key_{n}": f"t.{column.quoted}::text" for n, column in enumerate(table.key)}
    whole, found_by = ", ".join(key), list(key)[: len(table.found_by)]
    last = f"CASE WHEN row_number() OVER () = {last_of} THEN ARRAY[{whole}] END" if last_of else "NULL::text[]"
    has_key = f"{has_identity('tenant_id', 'operation_id')} AND num_nulls({whole}) = 0"
    if table.relation.encoding == "SQL_ASCII":  # with a byte replaced, a key would not find its row
        has_key += f" AND concat_ws(' ', tenant_id, operation_id, {whole}) ~ {_IS_UTF8}"
    read = {name: value[name] for name in ("tenant_id", "operation_id", "state", "own_state", "updated_at", "version")}
    read |= (
        {"xid": "NULL::xid", "place": "''::text"}
        if table.is_view
        else {"xid": "t.xmin", "place": "t.ctid", "part": "t.tableoid"}
    )
    stamp = "0::bigint" if table.is_view else _STAMP
    chosen, met, passed = f"({table.unfinished}) {rest}", "", ""
    if known:
        met = _met(table, known, f"{_named(key)} FROM {table.name} t WHERE {chosen}", last)
        chosen = _NOT_PASSED
        passed = "UNION ALL SELECT tenant_id, '', state, true, '', passed, NULL, NULL FROM fencewatch_met"
        passed += " WHERE state IS NOT NULL"
    return f"""
WITH {met} slice AS MATERIALIZED (
    SELECT tenant_id, state, own_state, updated_at, version, sign, xid, place, {", ".join(found_by)}, {last} AS last,
           {has_key} AS has_key, {stamp} AS stamp,
           CASE WHEN sign <> 'due' THEN sign
                WHEN sign = 'due' AND updated_at < (SELECT date_part('epoch', now()) - {OVERDUE_SECONDS})
                THEN 'overdue' END AS flaw
      FROM (SELECT {_named(read | key)}, {_sign(table)} AS sign FROM {table.name} t WHERE {chosen} OFFSET 0) r)
SELECT (SELECT json_agg(json_build_array(CASE WHEN octet_length(tenant_id) <= {MOST_TENANT_BYTES} THEN tenant_id END,
                                         coalesce(state, left(own_state, 60), 'NULL'), {_FLAW}, items, oldest, newest))
          FROM (SELECT tenant_id, own_state, state, has_key, flaw, count(*) AS items, min(updated_at) AS oldest,
                       max(updated_at) AS newest
                  FROM slice GROUP BY 1, 2, 3, 4, 5 {passed}) c),
       (SELECT json_agg(json_build_array(kind, rank, version, ARRAY[{", ".join(found_by)}], place))
          FROM ({" UNION ALL ".join(_firsts(scan, limits))}) f),
       (SELECT last FROM {"fencewatch_met" if met else "slice"} WHERE last IS NOT NULL),
       {"(SELECT sum(passed)::bigint FROM fencewatch_met WHERE state = 'dead')" if met else "0"},
       {"(SELECT string_agg(stamps, '') FROM fencewatch_met)" if met else "NULL::bytea"},
       string_agg(int8send(stamp), ''), array_agg(version), {", ".join(f"array_agg({name})" for name in found_by)}
  FROM slice
 WHERE state IN ('claimed', 'unknown', 'quarantined') AND has_key
"""


def _met(table: Table, known: Known, keys_of_slice: str, last: str) -> str:
    """Return a WITH query that counts the slice's rows that need no reading, and collects the ctids of the others.

    `state` is null for those others. A claim with a live lease is always read, because the lease may be in another
    table.
    """
    places = ",".join(f'"{place}"' for place in known.listed_dead or ())
    is_unlisted = "false" if known.listed_dead is None else f"(t.ctid = ANY ('{{{places}}}'::tid[])) IS FALSE"
    # The age of a very old, frozen row may be negative.
    state = f"""
CASE WHEN age(t.xmin) NOT BETWEEN 0 AND (SELECT age('{known.oldest_xid % 2**32}'::xid)) THEN
CASE ({table.profile.state})::text
     WHEN 'unknown' THEN 'unknown'
     WHEN 'quarantined' THEN 'quarantined'
     WHEN 'claimed' THEN CASE WHEN ({table.profile.read.get("lease_expires_at", "NULL")}) < now() THEN 'claimed' END
     WHEN 'dead' THEN CASE WHEN {is_unlisted} THEN 'dead' END
END END"""
    return f"""fencewatch_met AS MATERIALIZED (
    SELECT tenant_id, part, state, count(*) AS passed, max(last) AS last,
           array_agg(place) FILTER (WHERE state IS NULL) AS places,
           string_agg(int8send(coalesce({_STAMP}, 0)), '') FILTER (WHERE state <> 'dead') AS stamps
      FROM (SELECT tenant_id, part, state, place, xid, {last} AS last
              FROM (SELECT {table.values["tenant_id"]} AS tenant_id, t.tableoid AS part, {state} AS state,
                           t.ctid AS place, t.xmin AS xid, {keys_of_slice} OFFSET 0) r) n
     GROUP BY 1, 2, 3),"""


def _named(values: Mapping[str, str]) -> str:
    return ", ".join(f"{sql} AS {name}" for name, sql in values.items())


def _firsts(scan: Scan, limits: Mapping[str, int]) -> Iterator[str]:
    """Yield a query for the slice's first rows of each kind with a limit. Rows without a time go by their xmin."""
    at, xid = scan.first_read
    since = f"((xid::text::bigint - {xid}) & 4294967295)"  # transactions since the first reading; xmin has 32 bits
    is_new = f"{since} < (SELECT {_NEXT_XID} - {xid})"
    kinds = {
        "queued": ("state = 'queued'", "updated_at, CASE sign WHEN 'due' THEN xid::text::bigint ELSE 1e12 END"),
        "failed_terminal": ("state = 'failed_terminal'", "-updated_at, -xid::text::bigint"),
    }
    if not scan.table.mapped:
        is_recent = f"coalesce(updated_at > {at - OLD_SECONDS}, {is_new})"
        kinds[DEAD] = (f"state = 'dead' AND {is_recent}", f"-updated_at, -{since}")
        kinds[UNDATED] = (f"state = 'dead' AND updated_at IS NULL AND ({is_new}) IS NOT TRUE", "0")
    for kind, (condition, ranks) in kinds.items():
        rank, limit, found = f"coalesce({ranks}, 0)::float8", limits[kind], scan.firsts.get(kind, [])
        within = f"AND ({rank}, version) < ('{found[-1].rank}', {found[-1].version})" if len(found) == limit else ""
        yield (
            f"(SELECT '{kind}' AS kind, {rank} AS rank, * FROM slice WHERE {condition} AND has_key {within}"
            f" ORDER BY rank, version LIMIT {limit})"
        )


def _sign(table: Table) -> str:
    """Return the SQL for what is notable about a row in its state: that it is due, or a flaw."""
    value = table.values
    return f"""
CASE ({table.profile.state})::text
     WHEN 'claimed' THEN CASE WHEN {value["lease_expires_at"]} IS NULL THEN 'no_lease' END
     WHEN 'queued' THEN CASE WHEN {value["is_claimable"]} THEN 'due'
                             WHEN {value["attempts"]} >= {value["max_attempts"]} THEN 'no_attempts' END
     WHEN 'failed_terminal' THEN CASE WHEN {table.mapped.may_be_dead if table.mapped else "false"} THEN 'maybe_dead' END
END"""
