"""Reads the error and the payload of a row of the team's table, for a reveal. Neither is stored or logged."""

import contextlib
from collections.abc import Iterator
from typing import Any, NamedTuple

import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.mirror.store.conversion import hash_bytes
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.connection import CannotWatch, parse_url
from fencewatch.workitems.mirror.table.rows import look_up
from fencewatch.workitems.mirror.table.server import identify
from fencewatch.workitems.mirror.table.table import inspect
from fencewatch.workitems.mirror.writing.transaction import Transaction
from fencewatch.workitems.operations.reveals import RevealedItem

CHANGED = "The item has just changed. Reveal it again."
GONE = "Its row is gone, or no longer has this tenant and id."
# An SQL_ASCII database stores any bytes, and refuses to convert those that are not UTF-8.
_ENCODING = "CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END"


class NotRead(Exception):
    """A value cannot be shown. The message is a sentence for the user, and quotes no row."""

    def __init__(self, why: str, *, is_unreachable: bool = False) -> None:
        super().__init__(why)
        self.is_unreachable = is_unreachable


class Text(NamedTuple):
    """The first bytes of a value, and the size of all of it if that is known."""

    start: bytes | None
    size: int | None
    warning: str = ""


class Connections(contextlib.ExitStack):
    """The connections with which the reveals of one request read their rows. They open when the first needs them."""

    _opened: tuple[Transaction, Mirror] | NotRead | None = None

    def get(self) -> tuple[Transaction, Mirror]:
        """Return both connections. If they could not be opened, raise that NotRead again without another attempt."""
        if self._opened is None:
            try:
                if not options.ATTACHED_URL:
                    raise NotRead("This server lacks FENCEWATCH_ATTACHED_DATABASE_URL.", is_unreachable=True)
                with _without_quotes():
                    theirs = self.enter_context(contextlib.closing(Transaction(parse_url(options.ATTACHED_URL))))
                    self._opened = theirs, self.enter_context(Mirror.connected())
            except NotRead as error:
                self._opened = error
        if isinstance(self._opened, NotRead):
            raise self._opened
        return self._opened


class RowTexts:
    """An item's row, read without a lock. Each method raises NotRead."""

    def __init__(self, theirs: Transaction, mirror: Mirror, item_id: int) -> None:
        self._theirs, self._mirror = theirs, mirror
        self._table = inspect(theirs, mirror.description())
        self._known = mirror.item(item_id)
        self._key = self._known.key_in(self._table)

    @classmethod
    @contextlib.contextmanager
    def of(cls, item: RevealedItem, connections: Connections) -> Iterator[RowTexts]:
        """Bring the item up to date with its row, so that a decision is about what is shown."""
        theirs, mirror = connections.get()
        try:
            with _without_quotes():
                row = cls(theirs, mirror, item.item_id)
                row._update_item(item.op_digest)
                yield row
        finally:  # no transaction stays open in the team's database while a payload is fetched from elsewhere
            theirs.roll_back()
            theirs.begin()

    @property
    def has_tenants(self) -> bool:
        """False if all rows of the table belong to one tenant."""
        return "tenant_id" in self._table.profile.read

    def read(self, field: str, item: RevealedItem, *, limit: int) -> Text:
        """Return up to `limit` + 1 bytes of the `error` or the `payload`. The team's server truncates the value."""
        read, value = self._table.profile.read, self._table.values
        if field == "error":
            return Text(*self._select(self._cut(read.get("error") or read.get("outcome_code", "NULL"), limit)))
        columns = f"{self._cut(read.get('payload', 'NULL'), limit)}, {value['payload_hash']}, {value['payload']}"
        start, size, their_hash, digest = self._select(columns)
        if start is not None and (hash_bytes(their_hash), digest) != (item.payload_hash, item.payload_digest):
            raise NotRead(CHANGED)
        return Text(start, size)

    def _update_item(self, op_digest: bytes) -> None:
        table, mirror = self._table, self._mirror
        self._select("true")
        server = identify(self._theirs, table, our_clock=mirror.clock)
        mirror.take_server(server)
        read_at = mirror.clock()
        rows = look_up(self._theirs, table, [self._key] if self._key else [])
        mirror.take_rows(table, rows, expected=[self._known], read_at=read_at, skew=server.skew, awaited=op_digest)

    def _cut(self, sql: str, limit: int) -> str:
        """Return the SQL for the start of a value, as bytes, and for its size."""
        of_type = f"SELECT pg_typeof((SELECT ({sql}) FROM {self._table.name} t WHERE false)) = 'bytea'::regtype"
        with _without_quotes():
            ((is_bytes,),) = self._theirs.read(of_type, (), self._table.settings)
        whole = f"({sql})" if is_bytes else f"({sql})::text"
        start = whole if is_bytes else f"convert_to(substr({whole}, 1, {limit + 1}), {_ENCODING})"
        return f"substr({start}, 1, {limit + 1}), octet_length({whole})"

    def _select(self, columns: str) -> Any:
        """Read the one row that has the item's key, tenant and operation id."""
        table, known = self._table, self._known
        if self._key is None:
            raise NotRead(GONE)
        same = [f'{table.values[name]} COLLATE "C" = ${n}' for n, name in enumerate(("tenant_id", "operation_id"), 1)]
        same += [f"t.{one.quoted} = ${n}::text::{one.type}" for n, one in enumerate(table.found_by, start=3)]
        statement = f"SELECT {columns} FROM {table.name} t WHERE {' AND '.join(same)} LIMIT 2"
        with _without_quotes():
            rows = self._theirs.read(statement, [known.tenant_id, known.operation_id, *self._key], table.settings)
        if len(rows) > 1:
            raise NotRead("Several rows have its tenant and id.")
        if not rows or known.item_operation.startswith(f"{known.operation_id} (row "):
            raise NotRead(GONE)
        return rows[0]


@contextlib.contextmanager
def _without_quotes() -> Iterator[None]:
    """Turn an error into NotRead, without the server's message, which may quote the value."""
    try:
        yield
    except CannotWatch:
        raise NotRead("The table cannot be read as it was attached.", is_unreachable=True) from None
    except psycopg.Error as error:
        why = f"Its row was not read ({type(error).__name__})." if error.sqlstate else "Your database does not answer."
        raise NotRead(why, is_unreachable=True) from None
