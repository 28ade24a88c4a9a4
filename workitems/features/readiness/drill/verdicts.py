"""Judges whether a job type survived each injected fault, and suggests a fix if it did not."""

from collections.abc import Sequence
from dataclasses import dataclass

from fencewatch.workitems.features.readiness.drill.scenario import Trial
from fencewatch.workitems.features.readiness.lookups import FOUND_IN_DRILL
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import PENDING, State, Target

NOBODY_COUNTS = (
    "The outcome is right, but nobody counted the effects at the target, so one cannot be told from two. Decorate a"
    " function that counts them with the job's drill."
)
_GONE = "An item is gone. Nobody may lose an acknowledged one: replicate synchronously (docs/operate/failover.md)."
_PENDING = "is pending at the provider"
_ANSWERS = {
    "same_key": (Answer.ENQUEUED, Answer.REPLAY, Answer.REPLAY, Answer.CONFLICT),
    "two_tenants": (Answer.ENQUEUED, Answer.ENQUEUED),
}
# The advice for each fault if an effect happened more than once.
_TWICE = {
    "pause": "The worker acted although its claim was over. Let the handler act inside `with work.effect():`.",
    "late": "The target took the late write too. {target}",
    "kill": "The next worker repeated what had happened. {target} Check what the reconciler answers, if there is one.",
    "same_key": "One run had several effects. A job makes one; enqueue another job for the next.",
    "two_tenants": "Each tenant has one operation. Let the key at the target hold the tenant, as `work.identity_key`.",
    "failover": "An effect was repeated after the failover. Check the reconciler, and the key at the target.",
}
_OF_TARGET = {
    Target.A: "Write only by the connection of the work, `work.using`, and through Django.",
    Target.B: "Write inside `with work.effect():`, with a condition on `work.fence`, as `conditional_put` does.",
    Target.C: (
        "The provider has to drop repeats of a key. `work.post` sends one; other calls send `work.identity_key`, inside"
        " `with work.effect():`."
    ),
    Target.D: (
        "One claim makes one call: make it inside `with work.effect():`, and let the client repeat nothing by itself."
    ),
}


@dataclass(frozen=True, kw_only=True)
class Result:
    """The pass or fail result for one fault of a drill. `says` gives the number of effects, and a fix if it failed."""

    fault: str
    passed: bool
    says: str


def judge(fault: str, trial: Trial, job: JobType) -> Result:
    """Decide whether the job type `job` survived one injected fault, from what the drill observed (`trial`)."""
    failure = _failure_in(fault, trial, job)
    return Result(fault=fault, passed=failure is None, says=failure or _summary(trial, job))


def _failure_in(fault: str, trial: Trial, job: JobType) -> str | None:
    """Return how the job type mishandled one injected fault and how to fix that, or None if it handled it correctly."""
    expected = _ANSWERS.get(fault)
    if expected and tuple(trial.answers) != expected:
        return f"The enqueues were answered by {', '.join(trial.answers)} instead of {', '.join(expected)}."
    counted, repeats_are_harmless = trial.counted, job.target == Target.E
    if counted and max(counted) > 1 and not repeats_are_harmless:
        return f"Counted {_effects(counted)} instead of one. " + _TWICE[fault].format(target=_OF_TARGET[job.target])
    if not trial.came_to_point:
        return "The handler never said that it begins. Let it act inside `with work.effect():`, or by the adapter."
    if (
        fault == "late"
        and job.target == Target.B
        and _was_overtaken(trial)
        and not (trial.first and trial.first.refused)
    ):
        return f"The target took a write of a claim that was over. {_OF_TARGET[job.target]}"
    if fault == "late" and trial.counted_before == 0 and trial.outcomes[0][0] == State.SUCCEEDED and _is_late(trial):
        return "The item had succeeded before anything happened at the target. Check what the reconciler answers."
    for state, code in trial.outcomes:
        if state is None:
            return _GONE
        if state not in _right_states(fault, job) and code != PENDING:
            return (
                f"An item ended as {state} ({code or 'no outcome'}). Check the handler and the arguments of the drill."
            )
    if counted is None:
        return None if repeats_are_harmless else NOBODY_COUNTS
    if min(counted) < 1:
        return (
            f"Counted {_effects(counted)}: one is missing. Check the key at the target, and the function that counts."
        )
    return None


def _right_states(fault: str, job: JobType) -> tuple[State, ...]:
    """Return the acceptable final states of a drill's item: `succeeded`, plus `unknown` if `fault` hides the effect."""
    hides = fault in ("late", "kill", "failover") and job.target not in (Target.A, Target.E)
    return (State.SUCCEEDED, State.UNKNOWN) if hides else (State.SUCCEEDED,)


def _was_overtaken(trial: Trial) -> bool:
    """Return whether the worker that took an item over produced its effect before the paused worker resumed."""
    return bool(trial.counted_before) or (trial.counted_before is None and trial.outcomes[0][0] == State.SUCCEEDED)


def _is_late(trial: Trial) -> bool:
    """Return whether every operation had an effect at the end of the drill, after the paused worker had resumed."""
    return trial.counted is not None and min(trial.counted) > 0


def _effects(counted: Sequence[int] | None) -> str:
    return " and ".join(f"{number} effect{'' if number == 1 else 's'}" for number in counted or ())


def _summary(trial: Trial, job: JobType) -> str:
    state = " and ".join(dict.fromkeys(_PENDING if code == PENDING else str(state) for state, code in trial.outcomes))
    ended = "a person finds out what happened" if state == State.UNKNOWN else f"the item {state}"
    if job.target == Target.E:
        return "A repeat does no harm here, and the item succeeded."
    found = f" {FOUND_IN_DRILL}" if trial.was_found and job.target == Target.C else ""
    return f"Counted {_effects(trial.counted)}, and {ended}.{found}"
