"""Lets a batch that is behind its pace take its next items two at a time, each in a transaction of its own."""

import contextlib
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from django.db import connections

from fencewatch.version import __version__
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.mirror.writing.session import Session
from fencewatch.workitems.mirror.writing.writes import Unreachable, write_through


class CatchUp(contextlib.AbstractContextManager["CatchUp"]):
    """Splits a batch's items between the caller's thread, on `session`, and a second one with its own connections."""

    def __init__(self, session: Session, *, using: str) -> None:
        self._session, self._using = session, using
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="batches")
        self._second: Session | None = None
        self._is_alone = False

    def __exit__(self, *_: Any) -> None:
        self.disconnect()
        self._thread.shutdown()

    def disconnect(self) -> None:
        """End both sessions and the second thread's own connection, until they are needed again."""
        self._session.close()
        if self._second:
            self._thread.submit(self._second.close)
            self._thread.submit(connections.close_all).result()
        self._second = None

    def run(self, *, stop: Callable[[], bool]) -> int:
        """Process the items that a due batch's pace allows, and return how many. Raises what `write_through` does."""
        turns = deque(fetch_all("SELECT batch_id, place, op_digest FROM fencewatch.next_turns()", using=self._using))
        if self._is_alone or len(turns) < 2:
            return self._take(turns, self._session, stop)
        self._second = self._second or Session()
        beside = self._thread.submit(self._take, turns, self._second, lambda: False)
        taken = self._take(turns, self._session, stop)
        try:
            return taken + beside.result()
        # The role may have no connection to spare. The second thread's item waits for the next round.
        except Unreachable:
            self._is_alone = True
            return taken

    def _take(self, turns: deque[tuple[Any, ...]], session: Session, stop: Callable[[], bool]) -> int:
        statement, taken = "SELECT fencewatch.run_turn(%s, %s, %s::int)", 0
        try:
            while turns and not stop():
                try:
                    batch, place, item = turns.popleft()
                except IndexError:  # the other thread was first
                    break
                step = partial(fetch_value, statement, [__version__, batch, place], using=self._using)
                acted = write_through(step, using=self._using, item=item, can_wait=True, session=session)
                if acted is None:
                    break
                if not acted and not self._is_alone:  # a trigger of the team's may need the other thread's row
                    self._is_alone = True
                    break
                taken += acted
        finally:
            turns.clear()  # when one thread stops, the other stops after its current item
        return taken
