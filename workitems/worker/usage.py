"""The account of what each job type holds in a worker, for its log and the workers page."""

import logging
import time
from typing import Any

from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.worker.scheduler import Scheduler

log = logging.getLogger(__name__)

STARVED_SECONDS = 5.0  # then a job type that can start nothing is reported
LOG_SECONDS = 60.0
# Then a worker whose hung handlers keep a job type from running exits. A supervisor does not slow such rare restarts.
RESTART_SECONDS = 600.0
_SETTINGS = {"slots": "--concurrency", "connections": "FENCEWATCH_WORKER_CONNECTIONS"}


class Usage:
    """A worker's use of its slots and connections, as of the last `review`."""

    def __init__(self) -> None:
        self.report: dict[str, Any] = {}  # as stored with the worker's presence
        self.rate = 0.0  # claims that end in a second
        self.needs_restart = False
        self._logged_at: dict[str, float] = {}
        self._rated = (time.monotonic(), 0)

    def review(self, scheduler: Scheduler[Work], *, connections: int, ended: int, now: float) -> None:
        """Read the scheduler's state, and log the job types that have been starved for some time."""
        self.rate = (ended - self._rated[1]) / max(now - self._rated[0], 0.001)
        self._rated = now, ended
        busy = sorted((lane for lane in scheduler.lanes.values() if lane.slots), key=lambda lane: -len(lane.slots))
        held = {one.name: {"slots": len(one.slots), "connections": one.connections, "hung": one.hung} for one in busy}
        waits = {lane: (lack, now - (lane.starved_since or now)) for lane, lack in scheduler.starved(now).items()}
        starved = {lane.name: lack for lane, (lack, seconds) in waits.items() if seconds >= STARVED_SECONDS}
        self.report = {"slots": scheduler.slots, "connections": connections, "job_types": held, "starved": starved}
        for name, lack in starved.items():
            if now - self._logged_at.get(name, -LOG_SECONDS) >= LOG_SECONDS:
                self._logged_at[name] = now
                self._log(name, lack)
        hung = [slot for lane in busy for slot in lane.slots if slot.is_hung]
        if hung and (len(hung) >= scheduler.slots or any(seconds >= RESTART_SECONDS for _, seconds in waits.values())):
            self.needs_restart = True

    def _log(self, name: str, lack: str) -> None:
        holders = ", ".join(
            f"{holder} has {held[lack]}" + (f" ({held['hung']} hung)" if held["hung"] else "")
            for holder, held in self.report["job_types"].items()
            if held[lack]
        )
        log.warning(
            "%s cannot start for lack of %s: of this worker's %d, %s. Raise %s, add a worker, or give slow calls a timeout.",
            *(name, lack, self.report[lack], holders, _SETTINGS[lack]),
        )
