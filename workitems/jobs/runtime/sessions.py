"""The pool of database sessions that a worker's jobs hand on to each other, because connecting costs more than a job.

psycopg_pool does not fit here. It connects in threads of its own, with fixed parameters, and reports a refusal only as
a timeout. And it serves the first comer, whereas the worker's scheduler has to decide which job type may connect.
"""

import os
import select
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from threading import Lock
from typing import Any

import psycopg
from psycopg.adapt import AdaptersMap
from psycopg.pq import TransactionStatus
from psycopg.sql import Literal

IDLE_SECONDS = 10.0  # then a session is closed
BRIEF_IDLE_SECONDS, BRIEF_AGE_SECONDS = 1.0, 60.0  # the limits with CONN_MAX_AGE 0
TRUSTED_SECONDS = 1.0  # a session that was idle for longer is checked by a round trip
# DISCARD ALL would also drop the plans of the guard's triggers, which take longer to make than a job takes to run.
_RESET = (
    "RESET ALL; CLOSE ALL; SET SESSION AUTHORIZATION DEFAULT; RESET ROLE; UNLISTEN *; DISCARD TEMP; DISCARD SEQUENCES;"
    " SELECT pg_catalog.pg_advisory_unlock_all()"
)
_forks = 0


@dataclass(eq=False, slots=True)
class Session:
    """The connection of a database driver, `raw`, which Django's connection objects use one after the other."""

    raw: Any
    alias: str
    parameters: dict[str, Any] | None = None  # with which it was opened; None: it is not this pool's to keep
    asked_for: dict[str, Any] | None = None  # the parameters that the backend got, if it is not
    opened_at: float = field(default_factory=time.monotonic)
    used_at: float = field(default_factory=time.monotonic)
    expires_at: float = 0.0  # while it is idle
    _modes: tuple[object, ...] = ()
    _is_direct: bool | None = None
    _adapters: AdaptersMap | None = None

    def __post_init__(self) -> None:
        if self.parameters is not None:
            self._adapters = AdaptersMap(self.raw.adapters)

    def forget_handlers(self) -> None:
        """Remove the adapters and handlers that a job has registered, which would change the next one's results.

        psycopg has no public way to do so.
        """
        self.raw._adapters = AdaptersMap(self._adapters)
        self.raw._notice_handlers.clear()
        self.raw._notify_handlers.clear()

    @property
    def is_psycopg(self) -> bool:
        """Return whether this is a session of PostgreSQL. Only those can be checked, reset and kept."""
        return isinstance(self.raw, psycopg.Connection)

    def is_alive(self) -> bool:
        """Return whether this idle session still works. One that was used just now costs no round trip."""
        if not self.is_psycopg or (time.monotonic() - self.used_at < TRUSTED_SECONDS and is_quiet(self.raw)):
            return True
        try:
            self.raw.autocommit = True
            self.raw.execute("")
        except psycopg.Error:
            return False
        return True

    def note_modes(self) -> None:
        """Remember what a reset cannot restore. Call this before a job uses the session."""
        self._modes = self._present_modes()

    def is_as_before(self) -> bool:
        """Return whether the session is outside a transaction, and `note_modes` would note the same again."""
        return self.raw.info.transaction_status == TransactionStatus.IDLE and self._modes == self._present_modes()

    def _present_modes(self) -> tuple[object, ...]:
        raw = self.raw  # after a fork, the child process shares its socket
        return raw.isolation_level, raw.read_only, raw.deferrable, raw.cursor_factory, raw.row_factory, _forks

    def reset(self, *, time_zone: str | None, role: str | None) -> bool:
        """Make the session like a new one of Django's, and return True. Behind a pooler, only return False.

        Raises: psycopg.Error.
        """
        raw = self.raw
        if not raw.autocommit:
            raw.autocommit = True
        if self._is_direct is None:  # a pooler makes up its own process id, and a reset could reach another client
            self._is_direct = (
                raw.execute("SELECT pg_backend_pid()", prepare=False).fetchone()[0] == raw.info.backend_pid
            )
        if self._is_direct:
            statements = [_RESET]
            if raw.prepare_threshold is None:  # otherwise the prepared statements are psycopg's
                statements.append("DEALLOCATE ALL")
            for name, value in (("TIME ZONE", time_zone), ("ROLE", role)):
                if value:
                    statements.append(f"SET {name} {Literal(value).as_string(raw)}")
            raw.execute("; ".join(statements), prepare=False)
        return bool(self._is_direct)


class Pool:
    """The idle sessions of this process, by alias. It sets no limit, since there are never more than jobs have used."""

    def __init__(self) -> None:
        self._idle: defaultdict[str, list[Session]] = defaultdict(list)
        self._lock = Lock()
        self._users: list[int] = []  # the process id of each

    @property
    def is_open(self) -> bool:
        """Return whether a worker runs in this very process, and not just in the one that forked it."""
        return os.getpid() in self._users

    @contextmanager
    def opened(self) -> Iterator[None]:
        """Keep sessions during the block, and close them after it."""
        self._users.append(os.getpid())
        try:
            yield
        finally:
            self._users.remove(os.getpid())
            self.close_idle(only_expired=False)

    def take(self, alias: str, parameters: dict[str, Any]) -> Session | None:
        """Return a working session that was opened with these parameters, if one is idle."""
        while True:
            with self._lock:
                if not self._idle[alias]:
                    return None
                session = self._idle[alias].pop()  # the newest, so that the others expire
            if session.parameters == parameters and time.monotonic() < session.expires_at and session.is_alive():
                return session
            session.raw.close()

    def keep(self, session: Session, *, max_age: float | None) -> None:
        """Keep a clean session for the next job. `max_age` is its alias's CONN_MAX_AGE."""
        idle, age = (BRIEF_IDLE_SECONDS, BRIEF_AGE_SECONDS) if max_age == 0 else (IDLE_SECONDS, max_age)
        session.expires_at = min(time.monotonic() + idle, session.opened_at + (age or float("inf")))
        with self._lock:
            if self.is_open:
                self._idle[session.alias].append(session)
                return
        session.raw.close()

    def close_idle(self, *, only_expired: bool = True) -> None:
        """Close the sessions that have been idle for too long, or all."""
        limit = time.monotonic() if only_expired else float("inf")
        with self._lock:
            over = [one for sessions in self._idle.values() for one in sessions if one.expires_at <= limit]
            for session in over:
                self._idle[session.alias].remove(session)
        for session in over:
            session.raw.close()


pool = Pool()


def is_quiet(raw: Any) -> bool:
    """Return whether a session of PostgreSQL is idle and has nothing to read. A server that ends a session says so."""
    if raw.info.transaction_status != TransactionStatus.IDLE:
        return False
    poll = select.poll()
    poll.register(raw, select.POLLIN)
    return not poll.poll(0)


def _count_fork() -> None:
    global _forks
    _forks += 1


os.register_at_fork(before=_count_fork)
