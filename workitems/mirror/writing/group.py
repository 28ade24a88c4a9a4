"""The rows that one step has locked in the team's table, and the obstacles to changing their items."""

import contextlib
import json
import logging
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import django.db
import psycopg
from psycopg.errors import LockNotAvailable, QueryCanceled

from fencewatch.workitems.db.statements import array_text
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.mirror.store.conversion import as_read_row
from fencewatch.workitems.mirror.table.connection import CannotWatch, cause_of
from fencewatch.workitems.mirror.table.profile import Description
from fencewatch.workitems.mirror.table.rows import Item, Row
from fencewatch.workitems.mirror.table.server import Server, identify
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.writing.changes import TableRefused, foreseen
from fencewatch.workitems.mirror.writing.session import Session
from fencewatch.workitems.mirror.writing.transaction import BUSY, Transaction
from fencewatch.workitems.mirror.writing.updates import Change, GroupTooLarge, Updated, update_rows

log = logging.getLogger(__name__)

_OPEN_INTENT = """
SELECT count(fencewatch.open_row_intent(c.change, c.signature, %s::xid8, %s::jsonb, c.written::jsonb))
  FROM unnest(%s::text[], %s::bytea[], %s::text[]) c (change, signature, written)
"""
_OF_WRITE = ("state", "fence", "outcome_code", "max_attempts", "closed", "state_before")  # all that a row's write uses


class Unconfirmed(FencewatchError):
    """The answer to a commit in the team's table was lost. The keeper finds out the result, and audits it."""


class Unreachable(FencewatchError):
    """The team's table takes no change now. Nothing was done."""


class Asked(NamedTuple):
    """An action on an item that waits for a second approver."""

    item: bytes
    verb: str
    inputs: Mapping[str, Any]


class Unsent:
    """A change of the mirror that the team's table lacks, as `fencewatch.unsent_change` describes and signs it."""

    def __init__(self, text: str, signature: bytes) -> None:
        self.text, self.signature = text, signature
        parts = json.loads(text)
        entry = parts["entry"]
        self.digest = bytes.fromhex(entry["op_digest"].removeprefix("\\x"))
        self.item_id: int = parts["item"]["item_id"]
        self.version, self.revision = parts["version"], parts["revision"]
        self.before = (entry["state_before"], entry["fence_before"])
        after = parts["item"] | {"state_before": entry["state_before"]}
        self.item = {name: after[name] for name in _OF_WRITE}


@dataclass(kw_only=True)
class _Held:
    """An open transaction in the team's database, with the rows that it has locked."""

    theirs: Transaction
    table: Table
    server: Server
    rows: dict[int, Row] = field(default_factory=dict)  # by item id
    written: dict[int, Change] = field(default_factory=dict)  # the changes that the transaction holds
    updated: Updated | None = None


class Group:
    """The rows of one step. If it `waits` for a locked row, it must have only one."""

    def __init__(self, session: Session, *, can_wait: bool, waits: bool) -> None:
        self.obstacles: dict[int, str] = {}  # refusal codes, by item id
        self._session, self._can_wait, self._waits = session, can_wait, waits
        self._digests: dict[int, bytes] = {}  # of the items that were locked last
        self._revisions: dict[int, int] = {}  # the revision that the decision about an item is based on
        self._held: _Held | None = None
        self._locked_at: float | None = None

    def lock(self, digests: Sequence[bytes], *, revision: int | None = None) -> None:
        """Lock the items' rows and bring the mirror up to date with them, or note why that is not possible."""
        self.release()
        if not (known := self._session.mirror.find(digests)):
            return
        found, described = [one for one in known[0] if one.item.item_id not in self.obstacles], known[1]
        self._digests = {one.item.item_id: one.digest for one in found}
        for one in found:
            self._revisions.setdefault(one.item.item_id, one.revision if revision is None else revision)
        if not found:
            return
        try:
            self._lock([one.item for one in found], described)
        except LockNotAvailable as error:
            if not self._waits:  # locked rows are skipped, so this is a migration's lock on a whole table
                raise Unreachable("the attached table is locked.") from None
            self._fail_all(error)
        except psycopg.DataError as error:
            cause = f"a value of its row causes the error {type(error).__name__}"
            self._fail_all(TableRefused(cause, because="row_unreadable"))
        except (psycopg.Error, CannotWatch, TableRefused) as error:
            self._fail_all(error)

    def _lock(self, items: Sequence[Item], described: Description) -> None:
        mirror, digests = self._session.mirror, [*self._digests.values()]
        theirs, table, locks = self._session.lock(items, described, waits=self._waits)
        self._locked_at = time.monotonic()
        read = theirs.ask_rows(table, [key for item in items if (key := item.key_in(table))])
        server = identify(theirs, table, our_clock=mirror.clock)  # behind a pooler, it may be another one now
        mirror.take_server(server)
        rows = read()
        awaited = digests[0] if self._waits else None
        mirror.take_rows(table, rows, expected=items, read_at=server.read_at, skew=server.skew, awaited=awaited)
        revisions, by_key = mirror.revisions(digests), {row.key_in(table): row for row in rows}
        self._held = held = _Held(theirs=theirs, table=table, server=server)
        for item in items:
            one, key = item.item_id, item.key_in(table)
            row = by_key.get(key) if key else None
            if revisions[self._digests[one]] != self._revisions[one]:
                self.obstacles[one] = "changed_meanwhile"
            elif key in locks.skipped:
                self.obstacles[one] = "locked"
            elif row and key not in locks.held:
                self._fail(one, TableRefused("row security lets the role read the row, but not update it"))
            elif row and not row.is_shared and item.is_of(row):
                held.rows[one] = row

    def send(self, unsent: Sequence[Unsent]) -> bool:
        """Commit the mirror's changes in the team's table. Return False, with nothing committed, to rerun the step."""
        held, stale = self._held, [change for change in unsent if not self._is_of_locked_row(change)]
        if stale or not held:
            return False
        wanted = {change.item_id: Change(held.rows[change.item_id], change.item) for change in unsent}
        # After a refusal, the step runs again for the other items. Their rows already have those changes.
        updated = held.updated if held.updated and wanted == held.written else self._update(held, wanted)
        if not updated or updated.rows.keys() != wanted.keys():
            return False
        self._open_intent(held, updated, unsent)
        try:
            held.theirs.commit()
        except psycopg.Error as error:
            raise Unconfirmed(f"the answer to a commit was lost: {cause_of(error)}.") from None
        return True

    def _is_of_locked_row(self, change: Unsent) -> bool:
        """Return whether the step has acted on the locked row's version. If not, note any obstacle for its next run."""
        held, one = self._held, change.item_id
        row = held.rows.get(one) if held else None
        if held is None or row is None or row.version != change.version:
            if not self._waits:  # a scan had the item, so the mirror could not be updated
                self.obstacles[one] = "locked"
            return False
        if change.revision != self._revisions[one] or (
            held.table.mapped and (row.state, row.fence or 0) != change.before
        ):
            self.obstacles[one] = "changed_meanwhile"
            return False
        return True

    def _update(self, held: _Held, wanted: Mapping[int, Change]) -> Updated | None:
        try:
            held.updated = update_rows(held.theirs, held.table, wanted)
        except (psycopg.Error, TableRefused) as error:
            self._fail_all(error)
            return None
        held.written = {one: wanted[one] for one in held.updated.rows}
        for one, refusal in held.updated.errors.items():
            self._fail(one, refusal)
        return held.updated

    def _open_intent(self, held: _Held, updated: Updated, unsent: Sequence[Unsent]) -> None:
        table, written = held.table, []
        for change in unsent:
            row = as_read_row(table, updated.rows[change.item_id], skew=held.server.skew)
            if not (table.mapped and "outcome_code" in table.mapped.columns):
                row["outcome_code"] = change.item["outcome_code"]
            written.append(json.dumps(row))
        server = json.dumps({"identity": held.server.identity, "run": held.server.run})
        texts, signatures = array_text([one.text for one in unsent]), [one.signature for one in unsent]
        try:
            self._session.mirror.call(_OPEN_INTENT, updated.xid, server, texts, signatures, array_text(written))
        except psycopg.Error as error:  # if the intent is stored all the same, the keeper finds that nothing was sent
            raise django.db.OperationalError(cause_of(error)) from error

    def would_take(self, asked: Sequence[Asked]) -> bool:
        """Dry-run the writes of requested actions. Return False if the table refuses all: the step must run again."""
        return not asked or any(map(self._rehearse, asked))

    def _rehearse(self, asked: Asked) -> bool:
        if not (self._held and self._held.rows and asked.item in self._digests.values()):
            self.lock([asked.item])
        held = self._held
        if not held or not held.rows:
            return True
        ((one, row),) = held.rows.items()
        try:
            for item in foreseen(row, asked.verb, asked.inputs):  # one state that the row can take is enough
                if not (errors := update_rows(held.theirs, held.table, {one: Change(row, item)}).errors):
                    break
        except (psycopg.Error, TableRefused) as error:
            errors = {one: error}
        self.release()
        if errors:
            self._fail(one, errors[one])
        return not errors

    def _fail_all(self, error: Exception) -> None:
        self.release()
        if len(self._digests) > 1 and _obstacle(error)[0] not in ("unreachable", "read_only"):
            raise GroupTooLarge(_obstacle(error)[1], fits=len(self._digests) // 2)  # any row may be the cause
        for one in self._digests:
            self._fail(one, error)

    def _fail(self, item_id: int, error: Exception) -> None:
        because, cause = _obstacle(error)
        if self._can_wait and because in ("unreachable", "read_only"):
            raise Unreachable(f"the attached table takes no change: {cause}.") from None
        level = logging.INFO if because in ("locked", "changed_meanwhile") else logging.ERROR
        log.log(level, "%s was not changed: %s", show(self._digests[item_id]), cause)
        self.obstacles[item_id] = because
        with contextlib.suppress(psycopg.Error):  # the action is refused even if these notes cannot be stored
            mirror = self._session.mirror
            mirror.call("SELECT fencewatch.note_failed_write(%s)", item_id)
            if because == "identity_shared":
                mirror.call("SELECT fencewatch.note_shared_identity(%s)", item_id)
            if isinstance(error, CannotWatch):
                mirror.call("SELECT fencewatch.take_read_only(%s)", cause)

    def release(self) -> None:
        """Give up the rows' locks, and any change that is not committed."""
        if self._locked_at is not None:
            self._session.note_group(len(self._digests), seconds=time.monotonic() - self._locked_at)
        self._session.unlock()
        self._held = self._locked_at = None


def _obstacle(error: Exception) -> tuple[str, str]:
    """Return the refusal code and the cause of an error. A server message that may quote a row is left out."""
    if not isinstance(error, psycopg.Error):
        return error.because if isinstance(error, TableRefused) else "read_only", cause_of(error)
    if isinstance(error, BUSY):
        return "locked", "it has timed out" if isinstance(error, QueryCanceled) else "its row is locked"
    if isinstance(error, psycopg.errors.ReadOnlySqlTransaction):
        return "read_only", cause_of(error)
    if error.sqlstate is None or error.diag.severity_nonlocalized != "ERROR":  # it is about the connection
        return "unreachable", cause_of(error)
    if isinstance(error, psycopg.ProgrammingError) and error.diag.source_function != "exec_stmt_raise":
        return "table_refused", cause_of(error)  # it is about a name or a privilege
    name = error.diag.constraint_name or error.diag.column_name
    return "table_refused", f"the table answered {type(error).__name__}{f' ({name})' if name else ''}"
