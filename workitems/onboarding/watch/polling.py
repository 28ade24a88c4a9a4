"""The loop of `fencewatch watch` that keeps its copy of the watched table current, and survives database outages."""

import contextlib
import time
from collections.abc import Callable

import psycopg

from fencewatch.workitems.onboarding.watch.mirror import Mirror
from fencewatch.workitems.onboarding.watch.reader import Reader, Scan
from fencewatch.workitems.onboarding.watch.source import CannotWatch, Source, Stopped, cause_of, pause_after

REST_SECONDS = 2.0  # the minimum time between two scans, and between two partial updates during the first


class Poller:
    """Scans the watched work table repeatedly, and writes each scan to the local copy that the dashboard reads."""

    def __init__(self, source: Source, reader: Reader, mirror: Mirror, *, say: Callable[[str], None]) -> None:
        self._source, self._reader, self._mirror, self._say = source, reader, mirror, say
        self._has_scan = False
        self._shown_at = 0.0
        self._error = ""

    def run(self) -> None:
        """Scan the watched table again and again, until the command shuts down."""
        with contextlib.suppress(Stopped), contextlib.closing(self._source):
            while True:
                self._source.rest(seconds=max(REST_SECONDS, pause_after(self.poll())))

    def poll(self) -> float:
        """Scan the watched table once, and write the result or the error to the local copy that the dashboard reads.

        Return the seconds spent writing. The caller pauses in proportion, so as not to starve the watched database or
        its workers if they run on this machine too.
        """
        try:
            scan = self._reader.read(meanwhile=self._show_beginning)
        except (psycopg.Error, CannotWatch) as error:
            if cause_of(error) != self._error:
                self._error = cause_of(error)
                self._say(f"The table cannot be read: {self._error}. Trying again.")
            self._mirror.record_error(self._error)
            return 0.0
        if self._error:
            self._say("The table can be read again.")
        began, was_first = time.monotonic(), not self._has_scan
        self._mirror.write(scan)
        self._has_scan, self._error = True, ""
        return 0.0 if was_first else time.monotonic() - began

    def _show_beginning(self, scan: Scan) -> None:
        if not self._has_scan and time.monotonic() - self._shown_at > REST_SECONDS:
            self._mirror.write(scan)
            self._shown_at = time.monotonic()
