"""Simulated outages of the demo's fake services. faults.py schedules them, and they affect the next requests."""

import json
import threading
import time
from collections import deque
from dataclasses import asdict, dataclass


@dataclass(frozen=True, kw_only=True, slots=True)
class Held:
    """A request that an outage is currently delaying."""

    tenant: str
    operation: str
    kind: str


class Outages:
    """The simulated outages scheduled for one fake service, by kind. Each affects one request, in scheduling order."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._planned: dict[str, deque[float]] = {}
        self._held: list[Held] = []
        self._cleared = 0

    def plan(self, *, kind: str, times: int, seconds: float) -> None:
        """Schedule an outage of `seconds` for each of the next `times` requests to which this kind applies."""
        with self._changed:
            self._planned.setdefault(kind, deque()).extend([seconds] * times)

    def take(self, *, kind: str) -> float | None:
        """Remove the next planned outage of this kind and return its seconds, or None if there is none."""
        with self._changed:
            planned = self._planned.get(kind)
            return planned.popleft() if planned else None

    def hold(self, *, seconds: float, held: Held) -> None:
        """Delay a response for `seconds`, or until the outages are cleared."""
        until = time.monotonic() + seconds
        with self._changed:
            self._held.append(held)
            cleared = self._cleared
            self._changed.wait_for(lambda: self._cleared != cleared, timeout=max(0.0, until - time.monotonic()))
            self._held.remove(held)

    def clear(self) -> None:
        """Remove all planned outages and end all delays."""
        with self._changed:
            self._planned.clear()
            self._cleared += 1
            self._changed.notify_all()

    def control(self, method: str, body: bytes) -> dict[str, object]:
        """Handle a `/control` request: POST schedules an outage, and DELETE clears all. Return the resulting state."""
        if method == "POST":
            wanted = json.loads(body)
            times, seconds = int(wanted.get("times", 1)), float(wanted.get("seconds", 0))
            self.plan(kind=str(wanted["kind"]), times=times, seconds=seconds)
        elif method == "DELETE":
            self.clear()
        return self.report()

    def report(self) -> dict[str, object]:
        """Return a fake service's scheduled outages and currently delayed requests, as its `/control` response."""
        with self._changed:
            return {
                "planned": {kind: len(planned) for kind, planned in self._planned.items() if planned},
                "held": [asdict(held) for held in self._held],
            }
