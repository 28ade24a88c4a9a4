"""
The handlers of one process, which run side by side as in a worker. What they ask for is written together.

Only one of their threads runs at a time: each goes on until it waits for the answer to a write, or ends. Then the
process writes everything that they have asked for in one commit. So the same steps always give the same history.
"""

import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from queue import SimpleQueue
from typing import Any

from django.db import InterfaceError, OperationalError, connections

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import JobType
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.jobs.stores import payload_store
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Write
from fencewatch.workitems.states import State
from fencewatch.workitems.worker.attempt import carry_out
from fencewatch.workitems.worker.runner import rescue

type Answer = State | BaseException


class Killed(BaseException):
    """Ends the threads of a process that is killed."""


class Hand(threading.Thread):
    """The thread of one handler after the other. ``context`` surrounds each of them."""

    def __init__(self, context: Callable[[], AbstractContextManager[object]]) -> None:
        super().__init__(daemon=True)
        self.is_waiting = False  # for the answer to a write
        self._surrounding = context
        self._inbox: SimpleQueue[Any] = SimpleQueue()
        self._outbox: SimpleQueue[Write | BaseException | None] = SimpleQueue()
        self.start()

    def go_on(self, given: Work | Answer) -> Write | None:
        """Hand over a work, or the answer to a write. Returns the next write, or None if the work has ended."""
        self.is_waiting = False
        self._inbox.put(given)
        asked = self._outbox.get()
        if isinstance(asked, BaseException):
            raise asked
        self.is_waiting = asked is not None
        return asked

    def send(self, write: Write) -> State:
        self._outbox.put(write)
        answer = self._inbox.get()
        if isinstance(answer, BaseException):
            raise answer
        return State(answer)

    def run(self) -> None:
        while (work := self._inbox.get()) is not None:
            try:
                with self._surrounding():
                    carry_out(work)
            except OperationalError, InterfaceError:  # the claim is left as it is
                self._outbox.put(None)
            except BaseException as error:  # noqa: BLE001 - it is raised again in the thread of the process
                self._outbox.put(error)
            else:
                self._outbox.put(None)
        connections.close_all()

    def end(self) -> None:
        self._inbox.put(None)


def work_off(job: JobType, *, worker: str, hands: Sequence[Hand], release: Any = protocol) -> None:
    """
    Do what a worker process does: run what is due side by side, and what is overdue one by one.

    `release` has the functions that claim and write for the former.
    """
    job_type_table.require(job)
    claims = release.claim(
        job_type=job.name, worker=worker, limit=len(hands), fingerprint=job.fingerprint, with_payload=True
    )
    given: dict[Hand, Work | Answer] = {
        hand: Work(claim, job, store=payload_store(), send=hand.send)
        for hand, claim in zip(hands, claims, strict=False)
    }
    try:
        while given:
            asked = {hand: write for hand, what in given.items() if (write := hand.go_on(what)) is not None}
            given = dict(zip(asked, _write(list(asked.values()), release), strict=True))
    except Killed as killed:
        for hand in hands:
            if hand.is_waiting:
                with suppress(Killed):
                    hand.go_on(killed)
        raise
    rescue([job])


def _write(writes: Sequence[Write], release: Any) -> list[Answer]:
    """Write all of this in one commit, and then alone what got no answer, as the clerk does."""
    if not writes:
        return []
    try:
        states = release.send(writes, using="worker", waits=False)
    except OperationalError as error:
        connections["worker"].close()
        return [error] * len(writes)
    return [
        _write_alone(write, release) if state is None else state for write, state in zip(writes, states, strict=True)
    ]


def _write_alone(write: Write, release: Any) -> Answer:
    try:
        return release.write(write, using="worker")
    except Exception as error:  # noqa: BLE001 - it belongs to the handler
        return error
