"""The state of one scan of the team's table, and the query that counts and lists the rows of its next slice."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from fencewatch.workitems.db.statements import array_text
from fencewatch.workitems.mirror.scanning.limits import MOST_JOB_TYPES, OLD_SECONDS, Groups, Listing, Pair, Prefixes
from fencewatch.workitems.mirror.scanning.stamps import Stamped
from fencewatch.workitems.mirror.table.rows import MOST_TENANT_BYTES, Key, has_identity
from fencewatch.workitems.mirror.table.sql_text import literal
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.table.walk import written_since
from fencewatch.workitems.states import State

OVERDUE_SECONDS = 300  # as in fencewatch.take_scan
HELD_BACK_SECONDS = 15 * 60
_NOW = "(SELECT date_part('epoch', now()))"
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
# Of these states, only the rows with the lowest ranks are listed. Rows without a time go by their xmin.
RANKS = {
    State.QUEUED.value: "greatest(updated_at, due_at), CASE sign WHEN 'due' THEN xid::text::bigint ELSE 1e12 END",
    State.FAILED_TERMINAL.value: "-updated_at, -xid::text::bigint",
}


class Group(NamedTuple):
    """The key by which the table's rows are grouped for counting."""

    tenant_id: str | None
    state: str  # the table's own value if `flaw` is "unmapped", which means that Fencewatch does not know the state
    flaw: str  # how the rows are malformed, such as "no_lease"; empty if they are not
    job_type: str | None = None  # only for the flaws that pages show by job type


class Ranked(NamedTuple):
    """A row that competes for a place in a limited list."""

    rank: float  # the lowest come first
    version: int  # it breaks ties in the same way in each scan
    key: list[str]


class Known(NamedTuple):
    """The last scan's findings, with which the next scan passes over unchanged stuck, dead and retrying rows."""

    basis: tuple[object, ...]
    oldest_xid: int
    stamps: Stamped
    groups: Groups
    tracked: int
    wanted: Sequence[int] = ()  # the stamps of rows that are read although they are unchanged


@dataclass(kw_only=True)
class Scan:
    """The counts and the progress of one scan of the table."""

    table: Table
    listing: Listing = field(default_factory=Listing)
    mirrored: set[int] = field(default_factory=set)  # the versions that need no key, because the mirror has them
    # Mirror.find_items, with which the scan tells a changed row from a new one. The default suits an empty mirror.
    find_items: Callable[[Sequence[tuple[str, Key]]], Collection[int]] = lambda _: ()
    known: Known | None = None
    stamps: Stamped = field(default_factory=Stamped)
    tracked: int = 0  # stuck, dead and retrying rows so far
    pages: int = 0  # of the table, or of its largest partition
    files: str = ""  # the table's file nodes. A rewrite changes them, and every row's ctid
    oldest_xid: int = 0  # the oldest transaction that was running when the scan began
    newest: float = 0.0  # the latest updated_at
    has_index: bool = True
    share: float | None = 0.0  # the fraction of the table scanned so far, or None if unknown
    counts: dict[Group, tuple[int, float | None]] = field(default_factory=dict)  # row count and oldest updated_at
    waiting: dict[Pair, tuple[int, float | None]] = field(default_factory=dict)  # due rows, and since when
    firsts: dict[str, list[Ranked]] = field(default_factory=dict)  # the rows to list, for each state of RANKS
    cut: set[str] = field(default_factory=set)  # the states of which rows are left out, or may be

    @property
    def basis(self) -> tuple[object, ...]:
        """All that must stay the same for the next scan to rely on this one."""
        listing = self.listing
        has_room = len(listing.job_types) < MOST_JOB_TYPES
        return self.table.profile, self.files, listing.first_read_at, listing.prefixes, has_room

    def count(self, group: Group, rows: int, oldest: float | None) -> None:
        """Add rows to `counts`."""
        _add(self.counts, group, rows, oldest)

    def count_waiting(self, pair: Pair, rows: int, since: float | None) -> None:
        """Add rows to `waiting`."""
        _add(self.waiting, pair, rows, since)


def _add[Of](counts: dict[Of, tuple[int, float | None]], key: Of, rows: int, oldest: float | None) -> None:
    before, earlier = counts.get(key, (0, None))
    counts[key] = (before + rows, min((one for one in (oldest, earlier) if one is not None), default=None))


def slice_query(scan: Scan, chosen: str, limits: Mapping[str, int], *, last_of: int | None, known: Known | None) -> str:
    """Return the query that counts and lists the rows that `chosen` selects. That is the SQL after WHERE.

    With `last_of`, it also returns the key of the row with that number. With `known`, it returns only the stamps
    of the rows that it passes over.
    """
    table, value = scan.table, scan.table.values
    key = {f"key_{n}": f"t.{column.quoted}::text" for n, column in enumerate(table.key)}
    whole, found_by = ", ".join(key), list(key)[: len(table.found_by)]
    last = f"CASE WHEN row_number() OVER () = {last_of} THEN ARRAY[{whole}] END" if last_of else "NULL::text[]"
    has_key = f"{has_identity('tenant_id', 'operation_id')} AND num_nulls({whole}) = 0"
    if table.relation.encoding == "SQL_ASCII":  # with a byte replaced, a key would not find its row
        has_key += f" AND concat_ws(' ', tenant_id, operation_id, {whole}) ~ {_IS_UTF8}"
    names = ("tenant_id", "operation_id", "state", "own_state", "updated_at", "due_at", "version")
    read = {name: value[name] for name in names}
    read |= {"job_type": job_type_of(table, scan.listing.prefixes), "was_tried": table.was_tried, "sign": _sign(table)}
    read |= {"xid": "NULL::xid"} if table.is_view else {"xid": "t.xmin", "place": "t.ctid", "part": "t.tableoid"}
    stamp = "0::bigint" if table.is_view else _STAMP
    met = passed = ""
    if known:
        met = _met(table, known, f"{_named(key)} FROM {table.name} t WHERE {chosen}", last)
        chosen = _NOT_PASSED
        passed = "UNION ALL SELECT tenant_id, '', state, true, '', NULL, passed, NULL, NULL FROM fencewatch_met"
        passed += " WHERE state IS NOT NULL"
    return f"""
WITH {met} slice AS MATERIALIZED (
    SELECT tenant_id, job_type, state, own_state, updated_at, due_at, version, sign, xid, {", ".join(found_by)},
           {last} AS last, {has_key} AS has_key, {stamp} AS stamp, {_flaw_of_sign()} AS flaw,
           CASE WHEN state = 'dead' THEN state WHEN state = 'queued' AND was_tried THEN 'retrying' END AS limited
      FROM (SELECT {_named(read | key)} FROM {table.name} t WHERE {chosen} OFFSET 0) r)
SELECT (SELECT json_agg(json_build_array(CASE WHEN octet_length(tenant_id) <= {MOST_TENANT_BYTES} THEN tenant_id END,
                                         coalesce(state, left(own_state, 60), 'NULL'), {_FLAW}, job_type, items,
                                         oldest, newest))
          FROM (SELECT tenant_id, own_state, state, has_key, flaw,
                       CASE flaw WHEN 'held_back' THEN coalesce(job_type, '') END AS job_type, count(*) AS items,
                       min(CASE flaw WHEN 'held_back' THEN greatest(updated_at, due_at) ELSE updated_at END) AS oldest,
                       max(updated_at) AS newest
                  FROM slice GROUP BY 1, 2, 3, 4, 5, 6 {passed}) c),
       (SELECT json_agg(json_build_array(state, rank, version, ARRAY[{", ".join(found_by)}]))
          FROM ({" UNION ALL ".join(_firsts(scan, limits))}) f),
       (SELECT json_agg(json_build_array(tenant_id, job_type, items, since))
          FROM (SELECT tenant_id, job_type, count(*) AS items, min(greatest(updated_at, due_at)) AS since
                  FROM slice
                 WHERE has_key AND (sign = 'due' OR sign = 'waits' AND greatest(updated_at, due_at) <= {_NOW})
                 GROUP BY 1, 2) w),
       (SELECT last FROM {"fencewatch_met" if met else "slice"} WHERE last IS NOT NULL),
       {"(SELECT string_agg(stamps, '') FROM fencewatch_met)" if met else "NULL::bytea"},
       string_agg(int8send(stamp), ''), array_agg(version),
       json_agg(CASE WHEN limited IS NOT NULL THEN json_build_array(
           limited, tenant_id, job_type,
           (limited = 'dead' AND updated_at <= {scan.listing.first_read_at - OLD_SECONDS}) IS TRUE,
           least(greatest(updated_at, 0), 4e9)::bigint) END),
       {", ".join(f"array_agg({name})" for name in found_by)}
  FROM slice
 WHERE (state IN ('claimed', 'unknown', 'quarantined') OR limited IS NOT NULL) AND has_key
"""


def _met(table: Table, known: Known, keys_of_slice: str, last: str) -> str:
    """Return a WITH query that counts the slice's rows that need no reading, and collects the ctids of the others.

    `state` is null for those others. A claim with a live lease is always read, because the lease may be in another
    table. So is a retrying row that is due, because other rows may hold it back.
    """
    read = table.profile.read
    state = f"""
CASE WHEN NOT {written_since(known.oldest_xid)} THEN
CASE ({table.profile.state})::text
     WHEN 'dead' THEN 'dead'
     WHEN 'unknown' THEN 'unknown'
     WHEN 'quarantined' THEN 'quarantined'
     WHEN 'claimed' THEN CASE WHEN ({read.get("lease_expires_at", "NULL")}) < now() THEN 'claimed' END
     WHEN 'queued' THEN CASE WHEN ({read.get("due_at", "NULL")}) > now() AND {table.was_tried} THEN 'queued' END
END END"""
    unless_wanted = "state"
    if known.wanted:  # PostgreSQL hashes a constant array for = ANY, whatever its work_mem
        is_wanted = f"coalesce({_STAMP}, 0) = ANY ('{array_text(known.wanted)}'::bigint[])"
        unless_wanted = f"CASE WHEN {is_wanted} THEN NULL ELSE state END"
    return f"""fencewatch_met AS MATERIALIZED (
    SELECT tenant_id, part, state, count(*) AS passed, max(last) AS last,
           array_agg(place) FILTER (WHERE state IS NULL) AS places,
           string_agg(int8send(coalesce({_STAMP}, 0)), '') FILTER (WHERE state IS NOT NULL) AS stamps
      FROM (SELECT tenant_id, part, {unless_wanted} AS state, place, xid, {last} AS last
              FROM (SELECT {table.values["tenant_id"]} AS tenant_id, t.tableoid AS part, {state} AS state,
                           t.ctid AS place, t.xmin AS xid, {keys_of_slice} OFFSET 0) r {"OFFSET 0" if known.wanted else ""}) n
     GROUP BY 1, 2, 3),"""


def _named(values: Mapping[str, str]) -> str:
    return ", ".join(f"{sql} AS {name}" for name, sql in values.items())


def _firsts(scan: Scan, limits: Mapping[str, int]) -> Iterator[str]:
    """Yield a query for the slice's first rows of each state of RANKS."""
    for state, ranks in RANKS.items():
        rank, limit, found = f"coalesce({ranks}, 0)::float8", limits[state], scan.firsts.get(state, [])
        within = f"AND ({rank}, version) < ('{found[-1].rank}', {found[-1].version})" if len(found) == limit else ""
        yield (
            f"(SELECT {rank} AS rank, * FROM slice WHERE state = '{state}' AND limited IS NULL AND has_key {within}"
            f" ORDER BY rank, version LIMIT {limit})"
        )


def job_type_of(table: Table, prefixes: Sequence[Prefixes]) -> str:
    """Return the SQL for a row's job type, as fencewatch.type_of_read_row chooses it."""
    value = table.values
    if "job_type" in table.profile.read or not prefixes:
        return f"{value['job_type']}::text"
    arms = (
        f"WHEN starts_with({value['operation_id']}, {literal(one.of_operation)})"
        f" AND starts_with(coalesce({value['payload_ref']}::text, ''), {literal(one.of_payload_ref)})"
        f" THEN {literal(one.job_type)}"
        for one in prefixes
    )
    return f"CASE {' '.join(arms)} END"


def _sign(table: Table) -> str:
    """Return the SQL for what is notable about a row in its state: that it is due, that it waits, or a flaw."""
    value = table.values
    return f"""
CASE ({table.profile.state})::text
     WHEN 'claimed' THEN CASE WHEN {value["lease_expires_at"]} IS NULL THEN 'no_lease' END
     WHEN 'queued' THEN CASE WHEN {value["is_claimable"]} THEN 'due'
                             WHEN {value["attempts"]} >= {value["max_attempts"]} THEN 'no_attempts'
                             WHEN {"due_at" in table.profile.read} THEN 'waits' END
     WHEN 'failed_terminal' THEN CASE WHEN {table.mapped.may_be_dead if table.mapped else "false"} THEN 'maybe_dead' END
END"""


def _flaw_of_sign() -> str:
    """Return the SQL for a row's flaw. The signs `due` and `waits` are flaws only once they have lasted too long."""
    return f"""
CASE sign WHEN 'due' THEN CASE WHEN updated_at < {_NOW} - {OVERDUE_SECONDS} THEN 'overdue' END
          WHEN 'waits' THEN CASE WHEN greatest(updated_at, due_at) < {_NOW} - {HELD_BACK_SECONDS} THEN 'held_back' END
          ELSE sign END"""
