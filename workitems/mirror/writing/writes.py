"""The one path by which an action, a batch or a reconcile changes the team's table (docs/internals/mirror.md).

The action runs unchanged on the mirror, while its row is locked in the team's table. Its change is then repeated there.
An intent is committed, then the team's transaction, and last the action's own, which holds the audit entry.
"""

import contextlib
import json
import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import django.db
import psycopg
from django.db import transaction

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import execute, fetch_row
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.mirror.store.conversion import as_read_row
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.connection import CannotWatch, cause_of
from fencewatch.workitems.mirror.table.rows import Row
from fencewatch.workitems.mirror.table.server import Server, identify
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.writing.changes import TableRefused, foreseen
from fencewatch.workitems.mirror.writing.session import BUSY, Session
from fencewatch.workitems.mirror.writing.transaction import Transaction

log = logging.getLogger(__name__)

# How often one step may run. Each rerun is caused by another item, and a step of a batch has up to 25 items.
MOST_RUNS = 60


class Unconfirmed(FencewatchError):
    """The answer to a commit in the team's table was lost. The keeper finds out the result, and audits it."""


class Unreachable(FencewatchError):
    """The team's table takes no change now. Nothing was done."""


class Asked(NamedTuple):
    """An action on an item that waits for a second approver."""

    item: bytes
    verb: str
    inputs: Mapping[str, Any]


def write_through[Result](
    step: Callable[[], Result],
    *,
    using: str,
    item: bytes | Callable[[], bytes | None] | None = None,
    revision: int | None = None,
    can_wait: bool = False,
    asks: Callable[[Result], Sequence[Asked]] = lambda _: (),
    session: Session | None = None,
) -> Result:
    """Run `step` on the connection `using`, and repeat its change of one item in the attached table, if there is one.

    `step` may be rolled back and run again, so it must have no effect outside that connection. It learns of obstacles
    in the team's table from `fencewatch.refusal`. `item` is the digest of the step's item, if known, or a function that
    finds it in the step's transaction. If that item no longer has the `revision` that the user saw, the step finds it
    changed. `asks` returns the actions for which the step has requested a second approver. Their writes are tried and
    rolled back, so that the requester learns of a refusal. Consecutive calls may share a `session`. Raises Unconfirmed,
    and with `can_wait`, Unreachable.
    """
    if not options.ATTACHED_URL:
        return step()
    with transaction.atomic(using=using), contextlib.ExitStack() as stack:
        write = _Write(session or stack.enter_context(contextlib.closing(Session())), can_wait=can_wait)
        stack.callback(write.release)
        if digest := item() if callable(item) else item:
            write.lock(digest, revision=revision)
        for _ in range(MOST_RUNS):
            with transaction.atomic(using=using):
                execute(
                    "SELECT set_config('fencewatch.obstacles', %s, true)", [json.dumps(write.obstacles)], using=using
                )
                result = step()
                unsent = fetch_row("SELECT change, signature FROM fencewatch.unsent_change()", using=using)
                if unsent is not None and write.send(*unsent):
                    execute(
                        "SELECT fencewatch.close_intent(), set_config('fencewatch.obstacles', '', true)", using=using
                    )
                    return result
                if unsent is None and write.would_take(asks(result)):
                    execute("SELECT set_config('fencewatch.obstacles', '', true)", using=using)
                    return result
                transaction.set_rollback(True, using=using)
            if unsent is not None:
                write.lock(bytes.fromhex(json.loads(unsent[0])["entry"]["op_digest"].removeprefix("\\x")))
    raise Unreachable("the row changed again and again.")


@dataclass(frozen=True, kw_only=True)
class _Held:
    """A row that is locked in the team's table, and whose item is up to date with it."""

    item: bytes
    item_id: int
    theirs: Transaction
    table: Table
    server: Server
    row: Row


class _Write:
    """The row that one step has locked, and the obstacles to changing the step's items."""

    def __init__(self, session: Session, *, can_wait: bool) -> None:
        self.obstacles: dict[int, str] = {}  # refusal codes, by item id
        self._revisions: dict[bytes, int] = {}  # by item, the revision that the decision is based on
        self._session, self._can_wait = session, can_wait
        self._held: _Held | None = None

    @property
    def _mirror(self) -> Mirror:
        return self._session.mirror

    def lock(self, item: bytes, *, revision: int | None = None) -> None:
        """Lock the item's row and bring the mirror up to date with it, or note why that is not possible."""
        self.release()
        found = self._mirror.find(item)
        if not found or found[0].item_id in self.obstacles:
            return
        known, revision_now, described = found
        item_id = known.item_id
        self._revisions.setdefault(item, revision_now if revision is None else revision)
        try:
            theirs, table = self._session.lock(known, described)
            server = identify(theirs, table, our_clock=self._mirror.clock)  # behind a pooler, it may be another one now
            self._mirror.take_server(server)
            rows = theirs.locked_rows(table, key) if (key := known.key_in(table)) else []
            self._mirror.take_rows(
                table, rows, expected=[known], read_at=server.read_at, skew=server.skew, awaited=item
            )
            if not self._has_moved(item_id, item) and len(rows) == 1 and known.is_of(rows[0]):
                self._held = _Held(item=item, item_id=item_id, theirs=theirs, table=table, server=server, row=rows[0])
        except psycopg.DataError as error:
            cause = f"a value of its row causes the error {type(error).__name__}"
            self._fail(item_id, item, TableRefused(cause, because="row_unreadable"))
        except (psycopg.Error, CannotWatch, TableRefused) as error:
            self._fail(item_id, item, error)

    def send(self, change: str, signature: bytes) -> bool:
        """Commit the mirror's change in the team's table. Return False, with nothing sent, to rerun the step."""
        parts: dict[str, Any] = json.loads(change)
        held = self._held
        if not held or (held.item_id, held.row.version) != (parts["item"]["item_id"], parts["version"]):
            return False
        state_before, fence_before = parts["entry"]["state_before"], parts["entry"]["fence_before"]
        if held.table.mapped and (held.row.state, held.row.fence or 0) != (state_before, fence_before):
            self.obstacles[held.item_id] = "changed_meanwhile"
            return False
        try:
            if self._has_moved(held.item_id, held.item):  # the step has locked the item by now
                return False
            xid, after = held.theirs.update(held.table, held.row, parts["item"] | {"state_before": state_before})
        except (psycopg.Error, TableRefused) as error:
            self._fail(held.item_id, held.item, error)
            return False
        server = json.dumps({"identity": held.server.identity, "run": held.server.run})
        written = as_read_row(held.table, after, skew=held.server.skew)
        if not (held.table.mapped and "outcome_code" in held.table.mapped.columns):
            written["outcome_code"] = parts["item"]["outcome_code"]
        try:
            statement = "SELECT fencewatch.open_row_intent(%s, %s, %s::xid8, %s::jsonb, %s::jsonb)"
            self._mirror.call(statement, change, signature, xid, server, json.dumps(written))
        except psycopg.Error as error:  # if the intent is stored all the same, the keeper finds that nothing was sent
            raise django.db.OperationalError(cause_of(error)) from error
        try:
            held.theirs.commit()
        except psycopg.Error as error:
            raise Unconfirmed(f"the answer to a commit was lost: {cause_of(error)}.") from None
        return True

    def would_take(self, asked: Sequence[Asked]) -> bool:
        """Dry-run the writes of requested actions. Return False if the table refuses all: the step must run again."""
        return not asked or any(map(self._rehearse, asked))

    def _rehearse(self, asked: Asked) -> bool:
        if not self._held or self._held.item != asked.item:
            self.lock(asked.item)
        held = self._held
        if not held:
            return True
        try:
            held.theirs.rehearse(held.table, held.row, foreseen(held.row, asked.verb, asked.inputs))
        except (psycopg.Error, TableRefused) as error:
            self._fail(held.item_id, held.item, error)
            return False
        self.release()
        return True

    def _has_moved(self, item_id: int, item: bytes) -> bool:
        if self._mirror.call("SELECT fencewatch.revision_of(%s)", item) != [(self._revisions[item],)]:
            self.obstacles[item_id] = "changed_meanwhile"
        return item_id in self.obstacles

    def _fail(self, item_id: int, item: bytes, error: Exception) -> None:
        self.release()
        because, cause = _obstacle(error)
        if self._can_wait and because in ("unreachable", "read_only"):
            raise Unreachable(f"the attached table takes no change: {cause}.") from None
        log.log(
            logging.INFO if because in ("locked", "changed_meanwhile") else logging.ERROR,
            "%s was not changed: %s",
            show(item),
            cause,
        )
        self.obstacles[item_id] = because
        with contextlib.suppress(psycopg.Error):  # the action is refused even if these notes cannot be stored
            self._mirror.call("SELECT fencewatch.note_failed_write(%s)", item_id)
            if because == "identity_shared":
                self._mirror.call("SELECT fencewatch.note_shared_identity(%s)", item_id)
            if isinstance(error, CannotWatch):
                self._mirror.call("SELECT fencewatch.take_read_only(%s)", cause)

    def release(self) -> None:
        """Give up the row's lock, and any change that is not committed."""
        self._session.unlock()
        self._held = None


def _obstacle(error: Exception) -> tuple[str, str]:
    """Return the refusal code and the cause of an error. A server message that may quote a row is left out."""
    if not isinstance(error, psycopg.Error):
        return error.because if isinstance(error, TableRefused) else "read_only", cause_of(error)
    if isinstance(error, BUSY):
        return "locked", "its row is locked"
    if isinstance(error, psycopg.errors.ReadOnlySqlTransaction):
        return "read_only", cause_of(error)
    if error.sqlstate is None or error.diag.severity_nonlocalized != "ERROR":  # it is about the connection
        return "unreachable", cause_of(error)
    if isinstance(error, psycopg.ProgrammingError) and error.diag.source_function != "exec_stmt_raise":
        return "table_refused", cause_of(error)  # it is about a name or a privilege
    name = error.diag.constraint_name or error.diag.column_name
    return "table_refused", f"the table answered {type(error).__name__}{f' ({name})' if name else ''}"
