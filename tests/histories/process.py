"""
A process that a history can stop before each statement that matters. It is a thread that runs the real code on its own
connections.

Only one thread runs at a time. A history starts or wakes a process, and waits until that process sleeps or has ended.
So the same steps always give the same history.
"""

import queue
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Any

from django.db import OperationalError, connections
from psycopg.pq import TransactionStatus

from fencewatch.workitems.errors import JobTypesDiffer
from fencewatch.workitems.protocol.lease import PROTOCOL
from fencewatch.workitems.protocol.locks import FunctionLock
from tests.histories.crew import Hand, Killed

SECONDS_TO_ANSWER = 30  # for one step; a process that takes longer waits for the lock of a sleeping one

# The statements of each moment. Other statements change nothing, so a stop before them would show nothing.
MOMENTS = {
    "claim": ("claim",),
    "begin": ("begin",),
    "lock": ("lock",),
    "refer": ("refer", "proceed"),
    "withdraw": ("withdraw",),
    "outcome": ("finish", "release", "defer", "retry"),
}
# By the first line of each statement's comment, since workers send variants of the statements.
_OF_STATEMENT = {PROTOCOL[name].partition("\n")[0]: moment for moment, names in MOMENTS.items() for name in names}
_COMMIT_OF_JOB = "COMMIT -- of a same-database job"
_OF_FUNCTION = {
    "fencewatch.take_run": "take",
    "fencewatch.land_verdict": "land",
    "fencewatch.lock_claims": "lock",
    _COMMIT_OF_JOB: "outcome",
}
_of_thread = threading.local()
_ask, _commit = FunctionLock._ask, FunctionLock._commit


def _watched(lock: FunctionLock, sql: str, run: Callable[[], Any]) -> Any:
    """Let the statements that bypass Django's execute wrappers stop too. Other threads are not affected."""
    if (process := getattr(_of_thread, "process", None)) is None:
        return run()
    return process._statement(lambda *_: run(), sql, (), False, {"connection": connections[lock.using]})


FunctionLock._ask = lambda lock, sql, *values: _watched(lock, sql, lambda: _ask(lock, sql, *values))  # type: ignore[method-assign,assignment]
FunctionLock._commit = lambda lock: _watched(lock, _COMMIT_OF_JOB, lambda: _commit(lock))  # type: ignore[method-assign,assignment]


@dataclass(frozen=True)
class Stop:
    """What happens to a process at this moment, right before it acts."""

    at: str
    how: str  # sleeps, dies, is cut off, gets no answer; at a call also: is late

    def __str__(self) -> str:
        return f"{self.how} at {self.at}"


class Process:
    """``aliases``: Django's names for the databases that it uses."""

    def __init__(self, name: str, *, aliases: tuple[str, ...], hands: int = 0) -> None:
        self.name = name
        self.hands = [Hand(self._watched) for _ in range(hands)]
        self._aliases = aliases
        self._orders: queue.SimpleQueue[tuple[Callable[[], object] | None, Stop | None]] = queue.SimpleQueue()
        self._is_idle = threading.Event()
        self._stop: Stop | None = None
        self.sleeps_at = ""  # the moment at which it sleeps; empty if it does not sleep
        self._is_killed = False
        self.failure: BaseException | None = None
        self._open: dict[tuple[threading.Thread, str], Any] = {}
        self.thread = threading.Thread(target=self._run_tasks, name=name, daemon=True)
        self.thread.start()

    def run(self, task: Callable[[], object], stop: Stop | None = None) -> None:
        """Start a task. Returns when the task has ended or the process sleeps."""
        self._send_order(task, stop)

    def wake(self, stop: Stop | None = None) -> None:
        """Let a process that sleeps go on."""
        self._send_order(None, stop)

    def kill(self) -> None:
        if self.sleeps_at:
            self._is_killed = True
            self._send_order(None, None)

    def end(self) -> None:
        self.kill()
        for hand in self.hands:
            hand.end()
        self._orders.put((None, None))
        self.thread.join(SECONDS_TO_ANSWER)

    @property
    def is_in_transaction(self) -> bool:
        return any(
            not connection.closed and connection.info.transaction_status != TransactionStatus.IDLE
            for connection in self._open.values()
        )

    def lose_connections(self, *, only_in_transaction: bool = False) -> None:
        """Let the server end the sessions of a sleeping process. What was not committed is undone."""
        for connection in self._open.values():
            if not connection.closed and (
                not only_in_transaction or connection.info.transaction_status != TransactionStatus.IDLE
            ):
                connection.close()

    def _send_order(self, task: Callable[[], object] | None, stop: Stop | None) -> None:
        self._is_idle.clear()
        self._stop = stop
        self._orders.put((task, stop))
        if not self._is_idle.wait(SECONDS_TO_ANSWER):
            raise AssertionError(f"{self.name} neither ended nor sleeps: it waits for a lock of another process")
        if self.failure is not None:
            failure, self.failure = self.failure, None
            raise failure

    @contextmanager
    def _watched(self) -> Iterator[None]:
        """Let the present thread stop before its statements."""
        self._reconnect()
        _of_thread.process = self
        with ExitStack() as until_the_end:
            for alias in self._aliases:
                until_the_end.enter_context(connections[alias].execute_wrapper(self._statement))
            yield

    def _run_tasks(self) -> None:
        with self._watched():
            while (task := self._orders.get()[0]) is not None:
                self._is_killed = False
                self._reconnect()
                try:
                    task()
                except Killed, OperationalError, JobTypesDiffer:  # a worker whose job type has moved stops
                    pass
                except BaseException as error:  # noqa: BLE001 - it is raised again in the history's thread
                    self.failure = error
                self._is_idle.set()
            connections.close_all()

    def _statement(self, execute: Callable[..., Any], sql: str, params: Any, many: bool, context: Any) -> Any:
        self._open[threading.current_thread(), context["connection"].alias] = context["connection"].connection
        moment = _OF_STATEMENT.get(sql.partition("\n")[0]) or next(
            (at for name, at in _OF_FUNCTION.items() if name in sql), ""
        )
        how = self.fault_at(moment)
        if how == "is cut off":
            self._close_connections()
            raise OperationalError("the connection broke before the statement was sent")
        answer = execute(sql, params, many, context)
        if how == "gets no answer":
            self._close_connections()
            raise OperationalError("the connection broke before the answer came")
        return answer

    def fault_at(self, moment: str) -> str:
        """
        Called right before the process acts. Sleeps or dies here, or returns what goes wrong; empty if nothing does.
        """
        if self._is_killed:
            raise Killed
        if self._stop is None or self._stop.at != moment:
            return ""
        how, self._stop = self._stop.how, None
        if how == "dies":
            self._is_killed = True
            raise Killed
        if how != "sleeps":
            return how
        self.sleeps_at = moment
        self._is_idle.set()
        self._orders.get()
        self.sleeps_at = ""
        return self.fault_at(moment)  # it may be killed now, or get another stop at this moment

    def _close_connections(self) -> None:
        """Close the connections as a broken network does: Django notices it at its next statement."""
        for alias in self._aliases:
            if connections[alias].connection is not None:
                connections[alias].connection.close()

    def _reconnect(self) -> None:
        for alias in self._aliases:
            if connections[alias].connection is not None and connections[alias].connection.closed:
                connections[alias].close()
