"""Fencewatch's side of the mirror: thin wrappers for the functions of sync.sql and restores.sql."""

import base64
import contextlib
import datetime
import json
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import psycopg
from django.db import connections

from fencewatch.workitems.db.statements import array_text
from fencewatch.workitems.features.mirror.names import Names
from fencewatch.workitems.features.mirror.reader import Scan
from fencewatch.workitems.features.mirror.rows import Key, Row
from fencewatch.workitems.features.mirror.server import Server
from fencewatch.workitems.states import State

_MOST_ATTEMPTS = 1_000_000_000
_MOST_REFERENCE_BYTES = 2_500  # an index holds it
_EARLIEST, _LATEST = 946_684_800.0, 221_845_219_200.0  # the years from 2000 to 8999, as in Fencewatch's work table


class Missed(NamedTuple):
    """An open item whose version a scan has not met."""

    tenant_id: str
    operation_id: str  # in the team's table
    item_operation: str
    state: str
    is_kept: bool


class Mirror:
    """The mirror in Fencewatch's database, on an autocommit connection of the keeper's role."""

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection = connection

    @classmethod
    @contextlib.contextmanager
    def connected(cls) -> Iterator["Mirror"]:
        """Open the mirror on a new connection, which is outside every transaction of the caller."""
        wrapper = connections["keeper"].copy()
        with contextlib.closing(wrapper):
            wrapper.ensure_connection()
            yield cls(wrapper.connection)

    def call(self, statement: str, *values: Any) -> list[Any]:
        """Run a statement, and return its rows."""
        return psycopg.Cursor(self._connection).execute(statement.encode(), values, binary=True).fetchall()

    def clock(self) -> float:
        """Return the time in Fencewatch's database, in Unix seconds."""
        return float(self.call("SELECT date_part('epoch', clock_timestamp())")[0][0])

    def names(self) -> Names:
        """Return the stored mapping."""
        return Names.from_stored(json.loads(self.call("SELECT fencewatch.mirror_names()::text")[0][0]))

    def versions(self) -> set[int]:
        """Return the versions of the open items. Rows that share an identity are left out."""
        return set(self.call("SELECT fencewatch.mirrored_versions()")[0][0])

    def missed(self, versions: Collection[int], *, since: float, until: float) -> list[Missed]:
        """Return the open items that have one of these versions, share an identity, or stall in this period."""
        statement = "SELECT * FROM fencewatch.missed_rows(%s::bigint[], to_timestamp(%s), to_timestamp(%s))"
        found = self.call(statement, array_text(list(versions)), since, until)
        return [Missed(*row) for row in found]

    def take_server(self, server: Server) -> None:
        """Store the team's server. If it is another one, or has gone back, this suspends all actions."""
        statement = "SELECT fencewatch.take_server(%s::jsonb, %s, to_timestamp(%s))"
        self.call(statement, json.dumps(server.identity), server.next_xid, server.read_at)

    def take_rows(
        self, rows: Sequence[Row], *, expected: Iterable[Key], read_at: float, skew: float, awaited: bytes | None = None
    ) -> None:
        """Store rows that were read after `read_at`. An item in `expected` that has no row among them is gone.

        With `awaited`, wait for that item's lock.
        """
        found = {row.item_key: _stored(row, skew=skew) for row in rows if row.state}
        gone = [
            {"tenant_id": tenant, "item_operation": operation, "state": "gone", "is_shared": False}
            for tenant, operation in set(expected) - found.keys()
        ]
        statement = "SELECT fencewatch.take_read_rows(%s::jsonb, to_timestamp(%s), %s::bytea)"
        self.call(statement, json.dumps([*found.values(), *gone]), read_at, awaited)

    def drop_passed(self, keys: Collection[Key]) -> None:
        """Remove these items, and finished ones, unless they have ever needed an operator."""
        columns = [array_text([key[part] for key in keys]) for part in (0, 1)]
        self.call("SELECT fencewatch.drop_passed(%s::text[], %s::text[], clock_timestamp())", *columns)

    def take_scan(self, scan: Scan, server: Server, *, began_at: float, is_complete: bool) -> None:
        """Store the status and the counts of a scan. Pages will judge leases as of the time at which `server` was read."""
        table = scan.table
        status = {
            "table_name": table.name,
            "absent": table.absent,
            "hides_rows": table.relation.hides_rows,
            "read_only": table.read_only,
            "has_index": scan.has_index,
            "index_statement": table.index,
            "scanned_at": _moment(server.replayed_at),
            "lag_seconds": server.read_at - server.replayed_at,
            "took_seconds": self.clock() - began_at,
            "share": scan.share,
            "is_complete": is_complete,
        }
        counts = [
            group._asdict() | {"items": items, "oldest_at": _moment(oldest, server.skew)}
            for group, (items, oldest) in scan.counts.items()
            if group.flaw or group.state in scan.cut
        ]
        statement = "SELECT fencewatch.take_scan(%s::jsonb, %s::jsonb, %s::text[])"
        self.call(statement, json.dumps(status), json.dumps(counts), array_text(sorted(scan.cut)))

    def take_fault(self, cause: str, *, stops_actions: bool) -> None:
        """Store why the last scan failed, for the dashboard. The items stay as they are."""
        self.call("SELECT fencewatch.take_fault(%s, %s)", cause, stops_actions)


def _stored(row: Row, *, skew: float) -> dict[str, Any]:
    """Return a row as the SQL type fencewatch.read_row, with placeholders for the columns that its table lacks."""
    is_claimed = row.state == State.CLAIMED
    counters = [number for number in (row.attempts, row.fence) if number is not None]
    return row._asdict() | {
        "item_operation": row.item_key[1],
        "fence": row.fence or 0,
        "attempts": max(min(row.attempts or 0, _MOST_ATTEMPTS), int(is_claimed)),
        "max_attempts": max(min(row.max_attempts or 0, _MOST_ATTEMPTS), 0),
        "lease_owner": row.lease_owner or ("?" if is_claimed else None),
        "lease_expires_at": _moment(row.lease_expires_at, skew),
        "updated_at": _moment(row.updated_at, skew),
        "outcome_code": row.outcome_code or None,
        "payload_hash": f"\\x{_hash(row.payload_hash).hex()}",
        "payload_ref": (row.payload_ref or "").encode()[:_MOST_REFERENCE_BYTES].decode(errors="ignore"),
        "was_claimed": is_claimed or row.state == State.UNKNOWN or max(counters, default=1) > 0,
    }


def _moment(seconds: float | None, skew: float = 0.0) -> str | None:
    if seconds is None:
        return None
    return datetime.datetime.fromtimestamp(min(max(seconds + skew, _EARLIEST), _LATEST), datetime.UTC).isoformat()


def _hash(text: str | None) -> bytes:
    """Decode a payload hash from hex or base64, ignoring a prefix such as `sha256:`. Other text is encoded as UTF-8."""
    digits = (text or "").rpartition(":")[2]
    with contextlib.suppress(ValueError):
        return bytes.fromhex(digits)
    with contextlib.suppress(ValueError):
        return base64.b64decode(digits, validate=True)
    return (text or "").encode()
