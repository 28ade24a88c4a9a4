"""The batch writer, which groups concurrent handlers' writes into one statement and commit.

Writes that arrive while a statement runs go into the next one, and each caller gets its own result after the commit.
A statement also waits briefly for the rest of a burst of writes, if their caller has announced one.
Writes that a running handler waits for, such as `begin` and heartbeats, use a separate connection from final outcomes.
A batch skips locked items. Their writes are sent again on the connections for the worker's own statements.
"""

import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from queue import SimpleQueue
from threading import Event, Lock, Thread

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import is_cut_off
from fencewatch.workitems.jobs.runtime.job_connections import close_if_ended
from fencewatch.workitems.jobs.runtime.own_statements import OwnStatements
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import State

type Reply = Callable[[State | Exception], None]
type Batch = list[tuple[Write, Reply]]
type Inbox = SimpleQueue[tuple[Write, Reply] | Future[None] | None]  # a future asks the thread to connect

MAX_BATCH = 1_000  # writes in one commit
BUSY_SECONDS = 0.01  # while outcomes keep coming, they gather for this long, as a statement costs what 50 rows do
FEW = 8  # so many locked items of a batch each wait by themselves
GATHER_SECONDS = 0.05  # the longest wait for the rest of a burst of writes
_HANDLERS_WAIT = frozenset({Verb.BEGIN, Verb.HEARTBEAT, Verb.EXTEND, Verb.REFER, Verb.PROCEED, Verb.WITHDRAW})
# A quarantine adds a history entry in the same transaction.
_SINGLE = frozenset({Verb.QUARANTINE})


class BatchWriter:
    """Two threads that send handlers' database writes in batches, and call `after_batch` after the replies.

    `connects` makes them connect at once.
    """

    def __init__(
        self, own: OwnStatements, *, connects: bool = False, after_batch: Callable[[], None] = lambda: None
    ) -> None:
        using, self._own, self._after_batch = own.using, own, after_batch
        self.burst_is_over = Event()  # a caller clears it while it queues many writes, which then share a statement
        self.burst_is_over.set()
        self._connections: dict[Inbox, BaseDatabaseWrapper] = {}
        self._urgent: Inbox = SimpleQueue()
        self._endings: Inbox = SimpleQueue()
        self._threads = [
            Thread(target=self._write_many, args=(box, using), daemon=True) for box in (self._urgent, self._endings)
        ]
        for thread in self._threads:
            thread.start()
        for inbox in (self._urgent, self._endings) if connects else ():
            inbox.put(Future())

    def connect(self) -> None:
        """Make sure that the writer is connected, so that a full server cannot refuse a stamp or an outcome.

        Raises: django.db.Error.
        """
        for inbox in (self._urgent, self._endings):
            if inbox not in self._connections or self._connections[inbox].connection is None:
                connected: Future[None] = Future()
                inbox.put(connected)
                connected.result()

    def send(self, write: Write) -> State:
        """Queue a write to an item, wait for it, and return the item's state. Raise the errors of `protocol.write`."""
        answers: list[State | Exception] = []
        waits = Lock()
        waits.acquire()

        def reply(answer: State | Exception) -> None:
            answers.append(answer)
            waits.release()

        self.ask(write, reply)
        waits.acquire()
        if isinstance(answers[0], Exception):
            raise answers[0]
        return answers[0]

    def ask(self, write: Write, reply: Reply) -> None:
        """Queue a write to an item and return. Another thread calls `reply` with the item's new state or an error."""
        if write.verb in _SINGLE or write.if_webhook:  # that condition rarely holds, so a batch would only come first
            self._write_alone([(write, reply)])
        elif write.verb in _HANDLERS_WAIT:
            self._urgent.put((write, reply))
        else:
            self._endings.put((write, reply))

    def close(self) -> None:
        """Send the queued batches, and stop the threads. Close the `OwnStatements` next, for the other writes."""
        for inbox, thread in zip((self._urgent, self._endings), self._threads, strict=True):
            inbox.put(None)
            thread.join()

    def _write_many(self, inbox: Inbox, using: str) -> None:
        while self._write_next(inbox, using):
            if inbox is self._endings and 0 < inbox.qsize() < MAX_BATCH:
                time.sleep(BUSY_SECONDS)
        connections.close_all()

    def _write_next(self, inbox: Inbox, using: str) -> bool:
        """Wait for writes, and send all that have arrived. Return whether the inbox is still open."""
        asked = [inbox.get()]
        if inbox.qsize() < MAX_BATCH - 1 and not self.burst_is_over.wait(GATHER_SECONDS):
            self.burst_is_over.set()  # the caller is blocked, and must not delay later writes too
        asked += [inbox.get() for _ in range(min(inbox.qsize(), MAX_BATCH - 1))]  # this is the only consumer
        if batch := [one for one in asked if isinstance(one, tuple)]:
            self._write_batch(batch, using)
            self._after_batch()
        others = [one for one in asked if not isinstance(one, tuple)] if len(batch) < len(asked) else []
        for connected in filter(None, others):
            self._connect(inbox, using, connected)
        return None not in others

    def _connect(self, inbox: Inbox, using: str, connected: Future[None]) -> None:
        try:
            self._connections[inbox] = connections[using]
            connections[using].ensure_connection()
        except Exception as error:  # noqa: BLE001 - it is passed to the caller
            connected.set_exception(error)
        else:
            connected.set_result(None)

    def _write_batch(self, batch: Batch, using: str) -> None:
        left, was_refused = _try_batch(batch, using)
        for part in [[one] for one in left] if was_refused or len(left) <= FEW else [left]:
            self._write_alone(part)

    def _write_alone(self, batch: Batch) -> None:
        """Send the first write by itself, which may wait for a row lock, and then the others together again.

        Many locked items usually have one cause: another worker's claim that overlapped with theirs.
        """
        (write, reply), *rest = batch

        def go_on(answer: State | Exception) -> None:
            reply(answer)
            if rest and isinstance(answer, Exception):  # they may all be lost, which only single writes can tell
                for one in rest:
                    self._write_alone([one])
            elif rest:
                self._write_batch(rest, self._own.using)
            self._after_batch()

        self._own.submit(partial(protocol.write, write, using=self._own.using), go_on)


def _try_batch(batch: Batch, using: str) -> tuple[Batch, bool]:
    """Send the writes without waiting for locks. Return those without a reply, and whether the statement failed."""
    try:
        close_if_ended(connections[using])  # a failed `begin` would put its item in doubt
        states = protocol.send([write for write, _ in batch], using=using, waits=False)
    except Exception as error:  # noqa: BLE001 - it is passed to the callers
        if not is_cut_off(error):
            return batch, True  # the database may have refused only one of them
        connections[using].close()
        for _, reply in batch:
            reply(error)
        return [], True
    left = []
    for asked, state in zip(batch, states, strict=True):
        if state is None:  # the claim is lost, or another transaction has locked the item
            left.append(asked)
        else:
            asked[1](state)
    return left, False
