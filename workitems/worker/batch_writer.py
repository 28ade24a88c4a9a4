"""Clerk: it writes for all handlers of a process, over a few connections.

What handlers ask for while one statement runs goes together into the next one, with one commit. Each of them gets its
own answer, and `begin` returns only after the commit. What handlers wait for, such as stamps and heartbeats, has a
connection of its own.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from threading import Lock, Thread

from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import is_cut_off
from fencewatch.workitems.jobs.threads import Threads
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import State

type Reply = Callable[[State | Exception], None]
type Inbox = SimpleQueue[tuple[Write, Reply] | None]

MAX_BATCH = 1_000  # writes in one commit
_HANDLERS_WAIT = frozenset({Verb.BEGIN, Verb.HEARTBEAT, Verb.REFER})


class BatchWriter:
    """Writes in threads of its own, which `close` ends.

    `connects`: open the connections now, so that the first handler need not wait for them.
    """

    def __init__(self, *, using: str, connects: bool = False) -> None:
        self._connects = connects
        self._urgent: Inbox = SimpleQueue()
        self._endings: Inbox = SimpleQueue()
        # Each of these may have to wait for somebody else's lock.
        self._single: Threads[tuple[Write, Reply]] = Threads(slots=8, run=partial(self._write_singly, using))
        self._threads = [
            Thread(target=self._write_many, args=(box, using), daemon=True) for box in (self._urgent, self._endings)
        ]
        for thread in self._threads:
            thread.start()

    def send(self, write: Write) -> State:
        """Write this, and wait for the answer. Raises: as `protocol.write`."""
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
        """Write this soon. `reply` is called in another thread, with the new state or with what `send` would raise."""
        # The first comes with a note in the same transaction, and the others skip no locked row.
        if write.verb in (Verb.QUARANTINE, Verb.WITHDRAW, Verb.DEFER):
            self._single.add([(write, reply)])
        elif write.verb in _HANDLERS_WAIT:
            self._urgent.put((write, reply))
        else:
            self._endings.put((write, reply))

    def close(self) -> None:
        """Write everything that was asked for, and end the threads."""
        for inbox, thread in zip((self._urgent, self._endings), self._threads, strict=True):
            inbox.put(None)
            thread.join()
        self._single.close(waits=True)

    def _write_many(self, inbox: Inbox, using: str) -> None:
        if self._connects:
            with suppress(DatabaseError, InterfaceError):  # the first write tries again
                connections[using].ensure_connection()
        is_open = True
        while is_open:
            asked = [inbox.get()]
            asked += [inbox.get() for _ in range(min(inbox.qsize(), MAX_BATCH - 1))]  # nobody else takes from it
            is_open = None not in asked
            if batch := [one for one in asked if one is not None]:
                self._write_batch(batch, using)
        connections.close_all()

    def _write_batch(self, batch: list[tuple[Write, Reply]], using: str) -> None:
        try:
            states = protocol.send([write for write, _ in batch], using=using, waits=False)
        except Exception as error:  # noqa: BLE001 - it belongs to those who asked
            cut_off = is_cut_off(error)
            if cut_off:
                connections[using].close()
            for write, reply in batch:
                # The database may have refused only one of them.
                reply(error) if cut_off else self._single.add([(write, reply)])
            return
        for (write, reply), state in zip(batch, states, strict=True):
            if state is None:  # the claim is over, or somebody else has locked the item
                self._single.add([(write, reply)])
            else:
                reply(state)

    def _write_singly(self, using: str, asked: tuple[Write, Reply]) -> None:
        write, reply = asked
        try:
            reply(protocol.write(write, using=using))
        except Exception as error:  # noqa: BLE001 - it belongs to whoever asked
            if isinstance(error, DatabaseError | InterfaceError):
                connections[using].close()
            reply(error)
