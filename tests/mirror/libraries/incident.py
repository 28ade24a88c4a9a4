"""A library with a healthy worker, and jobs in each state of the contract for all of a module's tests.

Starting a worker is the costly part. So one worker takes the jobs of all tests before it is killed, and another before
it is frozen. Each test has jobs of its own, and a new mirror.
"""

from dataclasses import dataclass

from tests.fixtures.processes import wait_until
from tests.mirror.libraries.adapter import Adapter, Limit, Worker
from tests.mirror.libraries.bank import FAILS, HANGS, IS_INVALID

STATES = ("healthy", "scheduled", "retrying", "dead", "quarantined", "killed", "frozen")


@dataclass(frozen=True)
class Sleeper:
    """A frozen worker that a test may wake, with a job that will then succeed and one that will fail."""

    worker: Worker
    succeeds: str
    fails: str


class Incident:
    """The jobs of killed and frozen workers have attempts left, so that a worker would run one that is not parked."""

    def __init__(self, queue: Adapter, *, tests: int) -> None:
        self.queue = queue
        if "killed" not in queue.lacks:
            self._stall(tests)
        queue.worker()

    def _stall(self, tests: int) -> None:
        queue = self.queue
        self._killed = [queue.enqueue(retries=True) for _ in range(tests)]
        self._limited = {one.what: queue.enqueue(**one.options) for one in queue.limits if one.state == "killed"}
        queue.freeze_worker(*self._killed, *self._limited.values()).kill()
        self._frozen = [queue.enqueue(retries=True) for _ in range(tests)]
        queue.freeze_worker(*self._frozen)
        late = queue.enqueue(retries=True), queue.enqueue(FAILS, retries=True)
        self.sleeper = Sleeper(queue.freeze_worker(*late), *late)
        queue.let_pass("2 hours")

    def among(self, *states: str) -> set[str]:
        """Return those of these states that the library's profile has."""
        return set(states) - self.queue.lacks.keys()

    def jobs(self) -> dict[str, str]:
        """Return a new job for each state that the library has."""
        queue = self.queue
        makers = {
            "killed": lambda: self._killed.pop(),
            "frozen": lambda: self._frozen.pop(),
            "scheduled": lambda: queue.enqueue(later=True),
            "dead": lambda: queue.enqueue(FAILS),
            "quarantined": lambda: queue.enqueue(IS_INVALID),
            "retrying": lambda: queue.enqueue(FAILS, retries=True),
            "healthy": lambda: queue.enqueue(HANGS),
        }
        jobs = {state: make() for state, make in makers.items() if state not in queue.lacks}
        self.wait_for_runs(*(job for state, job in jobs.items() if state != "scheduled"))
        queue.wait_for_end(*(jobs[state] for state in self.among("dead", "quarantined", "retrying")))
        if "retrying" in jobs:
            jobs["retrying"] = queue.retry_of(jobs["retrying"])
        return jobs

    def job_with(self, limit: Limit) -> str:
        """Return a job to which the limit applies."""
        job = self._limited[limit.what] if limit.state == "killed" else self.dead_job(**limit.options)
        limit.then(self.queue)
        return job

    def dead_job(self, payload: dict | None = None, **options: object) -> str:
        self.wait_for_runs(job := self.queue.enqueue(FAILS | (payload or {}), **options))
        self.queue.wait_for_end(job)
        return job

    def wait_for_runs(self, *jobs: str, runs: int = 1) -> None:
        what = f"run {runs} of {jobs} (see {self.queue.folder})"
        wait_until(lambda: all(self.queue.bank.runs[job] >= runs for job in jobs), what=what)

    def drain(self) -> None:
        """Wait until the worker has run a new job. It takes jobs in order, so it has started all that were due."""
        self.wait_for_runs(job := self.queue.enqueue())
        self.queue.wait_for_end(job)
