"""Histories: random steps of workers, people, failures and time, each followed by the checks."""

from collections.abc import Iterator
from typing import Any

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from tests.histories.checks import Checks
from tests.histories.process import Stop
from tests.histories.simulation import SETTLED, Simulation

# Stops after which nobody knows the effect, or an old claim goes on.
LEAVES_DOUBT = [
    Stop("outcome", "dies"),
    Stop("outcome", "sleeps"),
    Stop("call", "is late"),
    Stop("call", "sleeps"),
    Stop("begin", "sleeps"),
]
WORKERS_STOPS = [
    *LEAVES_DOUBT,
    *(
        Stop(at, how)
        for at in ("claim", "begin", "lock", "outcome")
        for how in ("dies", "is cut off", "gets no answer")
    ),
    *(Stop("call", how) for how in ("dies", "is cut off", "gets no answer")),
    *(Stop("handler", how) for how in ("refuses its input", "fails", "says it is final", "dies")),
]
ANY_STOP = st.none() | st.sampled_from(LEAVES_DOUBT) | st.sampled_from(WORKERS_STOPS)
RECONCILERS_STOPS = [
    Stop("look", "sleeps"),
    Stop("land", "sleeps"),
    Stop("land", "dies"),
    Stop("land", "gets no answer"),
]
# What people try on an item in each state. If the verb is refused at the moment, it must change nothing.
PRESSES = {
    "queued": ["abandon"],
    "claimed": ["revoke"],
    "unknown": ["true verdict", "redrive", "abandon", "reconcile"],
    "quarantined": ["approve", "reject", "replace"],
    "failed_terminal": ["replace"],
    "succeeded": [],
}
OPEN = """
SELECT operation_id, state, fence, attempts, unspent_attempts, max_attempts, effect_system, cleared_for_attempt
  FROM work_item WHERE NOT closed AND state NOT IN ('succeeded', 'failed_terminal')
"""
KINDS = ["provider", "store", "plain", "same database", "store that nobody asks", "plain without a stamp"]
ENDED = {"succeeded", "failed_terminal"}
MAX_ITEMS = 5  # in one history
ROUNDS = 12  # in which workers and people may end all items


type Shown = tuple[str, tuple[str, int]]  # an operation, with the state and the fence that a page shows


class Histories(RuleBasedStateMachine):
    simulation: Simulation  #  set by the test

    def __init__(self) -> None:
        super().__init__()
        self.checks = Checks(self.simulation)
        self.items: list[Shown] = []  # in their present state
        self.pages: list[Shown] = []  # as pages showed them, the newest first

    @initialize(kind=st.sampled_from(KINDS), items=st.sampled_from([1, 1, 2]), first=ANY_STOP)
    def begins(self, kind: str, items: int, first: Stop | None) -> None:
        self.simulation.reset(kind)
        self._enqueue(items)
        self.simulation.work(0, first)

    def _enqueue(self, items: int) -> None:
        self.operations = [f"op-{number}" for number in range(items)]
        for operation in self.operations:
            self.simulation.enqueue(operation)

    @rule(worker=st.integers(0, 1), stop=ANY_STOP)
    def work(self, worker: int, stop: Stop | None) -> None:
        if self.simulation.workers[worker].sleeps_at:
            self.simulation.workers[worker].wake(stop)
        else:
            self.simulation.work(worker, stop)

    @rule(stop=st.none() | st.sampled_from(RECONCILERS_STOPS))
    def ask_the_system(self, stop: Stop | None) -> None:
        if self.simulation.reconciler.sleeps_at:
            self.simulation.reconciler.wake(stop)
            return
        self.simulation.time_passes(2)
        self.simulation.schedule()
        self.simulation.ask_system(stop)

    @rule()
    def a_late_call_lands(self) -> None:
        if self.simulation.world.calls_on_their_way:
            self.simulation.late_call_arrives()

    @rule(seconds=st.sampled_from([100, 100, 100, SETTLED, 90_000]), keeper=st.booleans())
    def time_passes(self, seconds: int, keeper: bool) -> None:
        self.simulation.time_passes(seconds)
        if keeper:
            self.simulation.sweep()

    @rule(page=st.sampled_from([0, 0, 0, 0, 1, 1, 2, 3, 5, 8]), choice=st.integers(0, 3))
    def a_person_acts(self, page: int, choice: int) -> None:
        """Use a verb on a page that is up to date, or on one that was opened a while ago."""
        operation, shown = self.pages[page % len(self.pages)]
        self._press(operation, shown, choice)

    def _press(self, operation: str, shown: tuple[str, int], choice: int) -> None:
        verbs = PRESSES[shown[0]]
        if not verbs or operation not in dict(self.items):  # no verb is left, or a failover lost the item
            return
        verb = verbs[choice % len(verbs)]
        if verb == "true verdict":
            self.simulation.give_true_verdict(operation)
            return
        inputs: dict[str, Any] = {}
        if verb == "replace":
            inputs = {
                "operation_id": f"{operation[:4]}-again-{self.simulation.database.timeline}",
                "body": b'{"version": 1, "amount": 7}',
            }
        if verb == "approve":
            self.simulation.check_payload(operation)
        self.simulation.press(verb, operation, shown, **inputs)

    @rule(steps=st.integers(1, 3))
    def an_old_worker_works(self, steps: int) -> None:
        if not self.simulation.old_claims and self.simulation.job.foreign_claims:
            self.simulation.old_worker_claims()
        if self.simulation.old_claims and steps > 1:
            self.simulation.old_worker_pays()
            if steps > 2:
                self.simulation.old_worker_completes()

    @rule()
    def the_standby_falls_behind_or_takes_over(self) -> None:
        """The first time the standby is cut off. The next time it takes over, without the commits since then."""
        if self.simulation.database.has_standby:
            self.simulation.database.cut_off_standby()
        else:
            self.simulation.fail_over()
            self.checks.after_failover()
            self._enqueue(len(self.operations))  # producers enqueue again what may be lost

    @rule(kind=st.sampled_from([*KINDS, "other provider"]))
    def the_job_type_moves(self, kind: str) -> None:
        self.simulation.move_to(kind)

    @invariant()
    def all_holds(self) -> None:
        self.items = [(item["operation_id"], (item["state"], item["fence"])) for item in self.checks()]
        self.pages = [*self.items, *self.pages][:10]
        if all(state in ENDED for _, (state, _) in self.items) and len(self.operations) < MAX_ITEMS:
            self._enqueue(len(self.operations) + 1)  # so that there is always an open item

    def teardown(self) -> None:
        """Let workers and people do their work without any faults. Then each item must end."""
        for process in (*self.simulation.workers, self.simulation.reconciler):
            process.kill()
        answers: list[object] = []
        for _ in range(ROUNDS):
            self.simulation.time_passes(SETTLED)
            self.simulation.sweep()
            self.simulation.work(0, None)
            self.simulation.schedule()
            self.simulation.ask_system(None)
            self.checks()
            answers = [answer for item in self.simulation.database.rows(OPEN) for answer in self._decide(item)]
            if not answers:
                return
        raise AssertionError(f"nobody could end {self.simulation.database.rows(OPEN)}; the last answers: {answers}")

    def _decide(self, item: dict[str, Any]) -> Iterator[object]:
        """Let people do what ends this item. Yields the answers that they get."""
        operation = item["operation_id"]
        if item["state"] == "quarantined":
            self.simulation.check_payload(operation)
            yield self.simulation.press("approve", operation)
        elif item["state"] == "unknown":
            yield (answer := self.simulation.give_true_verdict(operation))
            if answer.because == "ask_first":
                yield self.simulation.press("reconcile", operation)
            elif answer.state_now == "unknown":
                yield (redrive := self.simulation.press("redrive", operation))
                if redrive.outcome != "applied":
                    yield self.simulation.press("abandon", operation)
        else:
            yield item["state"]
