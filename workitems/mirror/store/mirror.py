"""Fencewatch's side of the mirror: thin wrappers for the functions of the SQL files beside this one."""

import contextlib
import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import psycopg
from django.db import connections

from fencewatch.workitems.db.statements import array_text
from fencewatch.workitems.mirror.scanning.finished import ALL_TENANTS, Count
from fencewatch.workitems.mirror.scanning.limits import Listing, Pair, Prefixes
from fencewatch.workitems.mirror.scanning.scan import Scan
from fencewatch.workitems.mirror.scanning.search import Match
from fencewatch.workitems.mirror.scanning.unreadable import Unreadable
from fencewatch.workitems.mirror.store.conversion import as_gone, as_read_row, as_unreadable, moment
from fencewatch.workitems.mirror.table.profile import Description, from_stored
from fencewatch.workitems.mirror.table.rows import Item, Key, Row
from fencewatch.workitems.mirror.table.server import Server
from fencewatch.workitems.mirror.table.table import Table


class Found(NamedTuple):
    """An item that was sought by its digest."""

    digest: bytes
    revision: int
    item: Item


class Mirror:
    """The mirror in Fencewatch's database, on an autocommit connection of the keeper's role."""

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection = connection
        self._described = "{}"  # the JSON of the description that was last loaded

    @classmethod
    @contextlib.contextmanager
    def connected(cls) -> Iterator[Mirror]:
        """Open the mirror on a new connection, which is outside every transaction of the caller."""
        wrapper = connections["keeper"].copy()
        with contextlib.closing(wrapper):
            wrapper.ensure_connection()
            yield cls(wrapper.connection)

    def call(self, statement: str, *values: Any) -> list[Any]:
        """Run a statement, and return its rows."""
        return psycopg.Cursor(self._connection).execute(statement.encode(), values, binary=True).fetchall()

    def transaction(self) -> contextlib.AbstractContextManager[object]:
        """Return a block whose calls commit together."""
        return self._connection.transaction()

    def clock(self) -> float:
        """Return the time in Fencewatch's database, in Unix seconds."""
        return float(self.call("SELECT date_part('epoch', clock_timestamp())")[0][0])

    def description(self) -> Description:
        """Return the stored profile or mapping."""
        ((self._described,),) = self.call("SELECT fencewatch.mirror_names()::text")
        return from_stored(json.loads(self._described))

    def listing(self) -> Listing:
        """Return what a scan needs to decide which rows it lists. Call it after `take_server`."""
        ((found,),) = self.call("SELECT fencewatch.listing()::text")
        first_read_at, job_types, prefixes, counts, brought_in = json.loads(found)
        listed: defaultdict[str, dict[Pair, int]] = defaultdict(dict)
        for kind, tenant_id, job_type, items in counts:
            listed[kind][tenant_id, job_type] = items
        return Listing(
            first_read_at=first_read_at,
            job_types=job_types,
            prefixes=[Prefixes(*one) for one in prefixes],
            listed=listed,
            brought_in={(tenant_id, job_type) for tenant_id, job_type in brought_in},
        )

    def find_items(self, rows: Sequence[tuple[str, Key]]) -> list[int]:
        """Given the tenants and keys of rows, return the positions of those that have an open item."""
        given = json.dumps([{"n": n, "tenant_id": tenant_id, "key": key} for n, (tenant_id, key) in enumerate(rows)])
        return [n for (n,) in self.call("SELECT * FROM fencewatch.rows_with_items(%s::jsonb)", given)]

    def end_listing(self, *, has_postponed: bool) -> None:
        """Follow up a complete scan. `has_postponed` says that it has left dead rows to the next one."""
        self.call("SELECT fencewatch.end_listing(%s)", has_postponed)

    def take_unreadable(self, table: Table, rows: Collection[Unreadable]) -> list[tuple[str, str, int]]:
        """Store that these rows cannot be read, and that all others can. Return their numbers by tenant and job type."""
        given = json.dumps([as_unreadable(table, row) for row in rows])
        return self.call("SELECT * FROM fencewatch.take_unreadable(%s::jsonb, %s::jsonb)", given, self._described)

    def item(self, item_id: int) -> Item:
        """Return what is needed to find an item's row."""
        return Item(*self.call("SELECT * FROM fencewatch.mirrored_item(%s)", item_id)[0])

    def find(self, digests: Sequence[bytes]) -> tuple[list[Found], Description] | None:
        """Return the items with these digests, and the `description` to which their keys belong. None if there is none."""
        found = self.call(
            "SELECT CASE WHEN row_number() OVER () = 1 THEN fencewatch.mirror_names()::text END, d, k.revision, i.*"
            " FROM unnest(%s::bytea[]) d, fencewatch.mirrored_key(d) k, fencewatch.mirrored_item(k.item_id) i",
            list(digests),
        )
        if not found:
            return None
        self._described = found[0][0]
        items = [Found(digest, revision, Item(*item)) for _, digest, revision, *item in found]
        return items, from_stored(json.loads(self._described))

    def revisions(self, digests: Sequence[bytes]) -> dict[bytes, int | None]:
        """Return the revisions of the items with these digests."""
        return dict(self.call("SELECT d, fencewatch.revision_of(d) FROM unnest(%s::bytea[]) d", list(digests)))

    def versions(self) -> set[int]:
        """Return the versions of the open items. Rows that share an identity are left out."""
        return set(self.call("SELECT fencewatch.mirrored_versions()")[0][0])

    def missed(self, versions: Collection[int], *, since: float, until: float) -> list[Item]:
        """Return the open items that have one of these versions, share an identity, or stall in this period."""
        statement = "SELECT * FROM fencewatch.missed_items(%s::bigint[], to_timestamp(%s), to_timestamp(%s))"
        found = self.call(statement, array_text(list(versions)), since, until)
        return [Item(*row) for row in found]

    def to_relabel(self, *, most: int) -> list[Item]:
        """Return items whose rows must be read again for their labels (labels.sql)."""
        return [Item(*row) for row in self.call("SELECT * FROM fencewatch.items_to_relabel(%s::int)", most)]

    def close_tombstones(self, versions: Collection[int], *, unseen: Collection[str]) -> None:
        """Stop expecting the rows that have these versions and whose items were removed (tombstones.sql).

        `unseen` has the states in which rows may exist that the scan has not listed.
        """
        statement = "SELECT fencewatch.close_tombstones(%s::bigint[], %s::text[])"
        self.call(statement, array_text(list(versions)), array_text(sorted(unseen)))

    def take_server(self, server: Server) -> None:
        """Store the identity of the team's server. If it is another server, or was restored, suspend all actions."""
        statement = "SELECT fencewatch.take_server(%s::jsonb, %s, to_timestamp(%s))"
        self.call(statement, json.dumps(server.identity), server.next_xid, server.read_at)

    def take_rows(
        self,
        table: Table,
        rows: Sequence[Row],
        *,
        expected: Iterable[Item],
        read_at: float,
        skew: float,
        awaited: bytes | None = None,
    ) -> None:
        """Store rows that were read after `read_at`. An item in `expected` that has no row among them is gone.

        With `awaited`, wait for that item's lock. Nothing is stored if the profile has changed since `description`.
        """
        read, found = [as_read_row(table, row, skew=skew) for row in rows if row.state], defaultdict(list)
        for row in rows:
            found[row.operation_id].append(row)
        for item in expected:
            own = list(filter(item.is_of, found[item.operation_id]))
            if not any(row.state for row in own):
                read.append(as_gone(table, item, is_deleted=not own))
        statement = "SELECT fencewatch.take_described_rows(%s::jsonb, to_timestamp(%s), %s::bytea, %s::jsonb)"
        self.call(statement, json.dumps(read), read_at, awaited, self._described)

    def drop_passed(self, items: Collection[Item]) -> None:
        """Remove these items, and finished ones, unless they have ever needed an operator."""
        columns = [array_text([getattr(item, part) for item in items]) for part in ("tenant_id", "item_operation")]
        self.call("SELECT fencewatch.drop_passed(%s::text[], %s::text[], clock_timestamp())", *columns)

    def take_scan(
        self, scan: Scan, server: Server, *, began_at: float, is_complete: bool, doubts: Sequence[str] = ()
    ) -> None:
        """Store a scan's status and counts. Pages will judge leases as of the time at which `server` was read."""
        table = scan.table
        status = {
            "table_name": table.name,
            "absent": table.absent,
            "hides_rows": table.relation.hides_rows,
            "read_only": table.read_only,
            "has_index": scan.has_index,
            "index_statement": table.index,
            "scanned_at": moment(server.replayed_at),
            "lag_seconds": server.read_at - server.replayed_at,
            "took_seconds": self.clock() - began_at,
            "share": scan.share,
            "is_complete": is_complete,
            "doubts": list(doubts) if server.knows_lag else [*doubts, "lag_unknown"],
        }
        counts = [
            group._asdict() | {"items": items, "oldest_at": moment(oldest, server.skew)}
            for group, (items, oldest) in scan.counts.items()
            if group.flaw or group.state in scan.cut
        ]
        statement = "SELECT fencewatch.take_scan(%s::jsonb, %s::jsonb, %s::text[])"
        with self.transaction():
            self.call(statement, json.dumps(status), json.dumps(counts), array_text(sorted(scan.cut)))
            if is_complete:
                self._take_waiting(scan, server)

    def _take_waiting(self, scan: Scan, server: Server) -> None:
        counts = [
            {"tenant_id": of_tenant, "job_type": job_type, "items": items, "since": moment(since, server.skew)}
            for (tenant_id, job_type), (items, since) in scan.waiting.items()
            for of_tenant in (tenant_id, ALL_TENANTS)
        ]
        statement = "SELECT fencewatch.take_waiting(%s::jsonb, %s::timestamptz)"
        self.call(statement, json.dumps(counts), moment(server.replayed_at))

    def counted_tenants(self, *, most: int) -> list[str]:
        """Return the ids of the tenants whose finished jobs get numbers of their own."""
        return [tenant_id for (tenant_id,) in self.call("SELECT * FROM fencewatch.counted_tenants(%s::int)", most)]

    def take_count(self, count: Count) -> None:
        """Store a count of the finished jobs that has read the whole table."""
        buckets = [(*series, bucket, *numbers) for (series, bucket), numbers in count.buckets.items()]
        series = [{"tenant_id": of, "job_type": name, **vars(seen)} for (of, name), seen in count.seen.items()]
        given = map(json.dumps, (buckets, series, [step._asdict() for step in count.steps]))
        statement = "SELECT fencewatch.take_count(%s::jsonb, %s::jsonb, %s::jsonb, to_timestamp(%s), %s)"
        self.call(statement, *given, count.until, count.basis)

    def take_count_fault(self, cause: str) -> None:
        """Store why the finished jobs cannot be counted, for the dashboard."""
        self.call("SELECT fencewatch.take_count_fault(%s)", cause)

    def take_fault(self, cause: str, *, stops_actions: bool) -> None:
        """Store why the last scan failed, for the dashboard. The items stay as they are."""
        self.call("SELECT fencewatch.take_fault(%s, %s)", cause, stops_actions)

    def take_search_turn(self, seconds: float, *, credit: float) -> float:
        """Take `seconds` of the searches' budget and return 0, or return how long to wait (hits.sql)."""
        return float(self.call("SELECT fencewatch.take_search_turn(%s::float8, %s::float8)", seconds, credit)[0][0])

    def end_search_turn(self, seconds: float) -> float:
        """Take or give back `seconds` more, and return how long the next stretch must wait."""
        return float(self.call("SELECT fencewatch.end_search_turn(%s::float8)", seconds)[0][0])

    def tenant_ids(self, digests: Sequence[bytes]) -> dict[bytes, str]:
        """Return the ids of tenants by their digests."""
        return dict(self.call("SELECT * FROM fencewatch.tenant_ids(%s::bytea[])", list(digests)))

    def name_matches[One: Match | Row](self, table: Table, rows: Sequence[One]) -> list[tuple[One, bytes, bytes, str]]:
        """Return each row with its digest, its tenant's digest and its job type. Erased ones are left out."""
        given = [
            {"tenant_id": row.tenant_id, "operation_id": row.operation_id, "item_operation": row.operation_id}
            | {"job_type": row.job_type, "state": "", "is_shared": False, "row_key": None if table.mapped else row.key}
            for row in rows
        ]
        named = self.call("SELECT * FROM fencewatch.name_rows(%s::jsonb)", json.dumps(given)) if rows else []
        return [(rows[n - 1], digest, tenant, job_type) for n, digest, tenant, job_type in named]

    def keep_opened(self, digests: Sequence[bytes]) -> list[bytes]:
        """Keep these items for a while, and return the digests of those that exist."""
        return [one for (one,) in self.call("SELECT * FROM fencewatch.keep_opened(%s::bytea[])", list(digests))]
