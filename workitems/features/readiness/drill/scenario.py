"""The steps of a drill. It pauses or kills all its workers together, so that it waits for only one lease expiry."""

import math
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from fencewatch.workitems.features.readiness.drill import workers
from fencewatch.workitems.features.readiness.drill.processes import (
    TIMEOUT_SECONDS,
    CannotDrill,
    Process,
    in_child_process,
)
from fencewatch.workitems.features.readiness.drill.samples import Operation, Sample
from fencewatch.workitems.features.readiness.drill.sandbox import Sandbox
from fencewatch.workitems.features.readiness.drill.workers import AttemptResult, Point
from fencewatch.workitems.jobs.payloads import parse
from fencewatch.workitems.jobs.payloads.repeats import with_defaults
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import PENDING, State
from fencewatch.workitems.worker.attempt import ClaimOutcome

SHORTEST_LEASE = 3  # seconds; a worker on a busy machine must reach its fault within the lease

_POINTS = {"pause": Point.CLAIMED, "late": Point.ACTING, "kill": Point.ACTED}
_OPEN = "(state = 'queued' AND pending_since IS NULL OR state = 'claimed' AND lease_expires_at < clock_timestamp())"


@dataclass(kw_only=True)
class Trial:
    """A drill's observations for one injected fault. `counted` is each operation's number of effects, if counted."""

    operations: Sequence[Operation]
    bodies: Sequence[bytes] = ()
    answers: list[Answer] = field(default_factory=list)  # the outcomes of the enqueues, in order
    came_to_point: bool = True
    first: AttemptResult | None = None  # the result of the claim that the fault hit
    counted_before: int | None = None  # the effect count after the takeover, but before the late write
    was_found: bool = False  # by the reconciler
    counted: Sequence[int] | None = None
    outcomes: Sequence[tuple[State | None, str]] = ()


@dataclass(kw_only=True)
class Scenario:
    """One run of a job type's drill."""

    sample: Sample
    sandbox: Sandbox
    say: Callable[[str], None]
    trials: dict[str, Trial] = field(default_factory=dict)
    _paused: dict[str, Process] = field(default_factory=dict)

    def run(self) -> Mapping[str, Trial]:
        """Run the drill with every fault except failover. Raises CannotDrill if the job fails even without a fault."""
        for fault in ("same_key", "two_tenants", *_POINTS):
            self.prepare(fault, tenants=(0, 1) if fault == "two_tenants" else (0,))
        self.say("The job runs without a fault, and its key comes again.")
        seconds = self._same_key()
        self.sandbox.set_lease(min(self.sandbox.job.lease, max(SHORTEST_LEASE, math.ceil(3 * seconds))))
        self.say("Two tenants use the same key.")
        self.enqueue("two_tenants")
        self._run_rest()
        try:
            for fault, point in _POINTS.items():
                self._interrupt(fault, point)
            self.say(
                f"Two workers sleep, and one is dead. Within {self.sandbox.copy.lease} seconds, another takes over."
            )
            self.take_over()
            late = self.trials["late"]
            (late.counted_before,) = self._count([late])[0] or (None,)
            self.say("The sleeping workers wake up.")
            self._wake()
        finally:
            for process in self._paused.values():
                process.end()
        self.count(list(self.trials.values()))
        return self.trials

    def prepare(self, fault: str, *, tenants: Sequence[int] = (0,)) -> Trial:
        """Create the operations and payloads with which the drill tests `fault`, one per entry of `tenants`."""
        made = [self.sandbox.operation(fault, tenant=tenant) for tenant in tenants]
        bodies = in_child_process(lambda: [self.sample.body(operation) for operation in made])
        payloads = [with_defaults(parse(body), self.sandbox.job.defaults) for body in bodies]
        operations = [replace(one, payload=payload) for one, payload in zip(made, payloads, strict=True)]
        self.trials[fault] = Trial(operations=operations, bodies=bodies)
        return self.trials[fault]

    def _same_key(self) -> float:
        """Enqueue and run one operation, then test a replay and a conflict on it. Return the handler's run time."""
        self.enqueue("same_key")
        self.enqueue("same_key")
        with workers.work(self.sandbox.job, self.sandbox.copy) as process:
            ran: AttemptResult | None = process.result()
        trial = self.trials["same_key"]
        state, code = self.sandbox.outcome(trial.operations[0])
        if ran is None or (ran.ended != ClaimOutcome.COMPLETED and code != PENDING):
            raise CannotDrill(
                f"the job did not succeed without any fault: its item is {state} ({code or 'no outcome'}). Look at the"
                " arguments of its drill."
            )
        self.enqueue("same_key")
        trial.bodies = [trial.bodies[0][:-1] + b',"drill":"another payload"}']
        self.enqueue("same_key")
        self._run_rest()
        return ran.seconds

    def _interrupt(self, fault: str, point: Point) -> None:
        """Let a worker claim one item, and pause or kill the worker at `point`."""
        self.enqueue(fault)
        process = workers.work(self.sandbox.job, self.sandbox.copy, until=point, dies=fault == "kill")
        self._paused[fault] = process
        if not process.wait():
            trial = self.trials[fault]
            trial.first = process.result()
            trial.came_to_point = fault == "kill" and trial.first is None

    def take_over(self) -> None:
        """Wait until the leases of the drill's paused and killed workers expire, then let a new worker take over."""
        deadline = time.monotonic() + self.sandbox.copy.lease + TIMEOUT_SECONDS
        while self.sandbox.count("state = 'claimed' AND lease_expires_at >= clock_timestamp()"):
            if time.monotonic() > deadline:
                raise CannotDrill("a lease of the drill does not end. Does somebody extend it?")
            time.sleep(0.05)
        self._run_rest()

    def _wake(self) -> None:
        for fault, process in self._paused.items():
            if process.pid:
                process.wake()
                self.trials[fault].first = process.result()
        self._run_rest()

    def count(self, trials: Sequence[Trial]) -> None:
        """For each injected fault in `trials`, record the final states of its items and how many effects they had."""
        for trial, counted in zip(trials, self._count(trials), strict=True):
            trial.outcomes = [self.sandbox.outcome(operation) for operation in trial.operations]
            trial.was_found = self.sandbox.was_found(trial.operations[0])
            trial.counted = counted

    def enqueue(self, fault: str) -> None:
        """Enqueue the operations that `prepare` created to test `fault`. Record the outcome of each enqueue."""
        trial = self.trials[fault]
        for operation, body in zip(trial.operations, trial.bodies, strict=True):
            trial.answers.append(self.sandbox.enqueue(operation, body))

    def _run_rest(self) -> None:
        """Run the drill's remaining items in new worker processes, until none is due."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        self.sandbox.sweep()
        while self.sandbox.count(_OPEN):
            if time.monotonic() > deadline:
                raise CannotDrill("its items do not come to an end.")
            with workers.work_on_all(self.sandbox.job, self.sandbox.copy) as process:
                process.result()
            self.sandbox.sweep()

    def _count(self, trials: Sequence[Trial]) -> list[list[int] | None]:
        """Return each trial's effect counts, one per operation. Return None for each if `@drill` counts no effects."""
        count = self.sample.count
        if count is None:
            return [None] * len(trials)
        return in_child_process(lambda: [[int(count(operation)) for operation in trial.operations] for trial in trials])
