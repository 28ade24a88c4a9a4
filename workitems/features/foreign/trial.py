"""The trial of a lookup: it is believed only if it tells a job that has succeeded from a job that never ran.

The keeper and `fencewatch keeper --check --try-lookups` both call `run`. A control that fails is no pass.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from fencewatch.workitems.features.foreign import advice
from fencewatch.workitems.features.foreign.made_up import unlike
from fencewatch.workitems.features.foreign.replies import PAUSE, Finding, Reader
from fencewatch.workitems.features.foreign.rows import Values
from fencewatch.workitems.states import Verdict

SUCCESSES = 3  # the most that one trial asks about

type Objection = Mapping[str, Any]  # evidence for "cannot tell": `but` or `error`, and `advice`


class Tried(Protocol):
    """What a trial needs of a lookup."""

    @property
    def reader(self) -> Reader:
        """Its source, and the roles of its placeholders."""

    def find(self, values: Values) -> Finding:
        """Ask the target once about a job with these values."""

    def identifiers(self, values: Values) -> dict[str, str]:
        """Return a job's values as the target knows them."""


class Control(NamedTuple):
    """A job whose true answer is known, and what the lookup says about it."""

    values: Values
    found: Finding


@dataclass(frozen=True)
class Result:
    """The end of a trial. The lookup has passed unless there is an `objection`."""

    objection: Objection | None
    made_up: Control | None = None  # None if the trial ended before this control


def run(look_up: Tried, successes: Iterable[Control], *, like: Values | None = None) -> Result:
    """Try a lookup on `successes` until one reads as "happened", and then on a made-up job.

    The made-up job is that success under another id. If several values name a job, each is made up in turn, because a
    lookup may ignore just one of them. Pass as `like` a job that the lookup has just found, to copy that one instead:
    the trial then also covers its account.
    """
    missed: list[Control] = []
    for success in successes:
        if success.found.answer.verdict == Verdict.HAPPENED:
            return _try_made_up_jobs(look_up, like or success.values)
        if "error" in success.found.answer.evidence:
            return Result(failure_of(success.found, "a known success"))
        missed.append(success)
    if not missed:
        but = "no succeeded job is left to try the lookup on"
        return Result({"but": but, "advice": advice.on_successes(look_up.reader.ownership.placeholders)})
    lines = (one.found.answer.evidence.get("advice") for one in missed if one.found.records)
    line = next(filter(None, lines), advice.on_missed_success(look_up.reader.ownership.placeholders))
    return Result({"but": "the lookup does not show that a known success has happened", "advice": line})


def failure_of(found: Finding, job: str) -> Objection:
    """Return the objection for a control that got no usable reply. `job` names that control."""
    evidence = found.answer.evidence
    cause = evidence.get("error") or evidence.get("but") or evidence["answer"]
    return {"error": f"{cause}, when asked about {job}"} | ({PAUSE: evidence[PAUSE]} if PAUSE in evidence else {})


def _try_made_up_jobs(look_up: Tried, real: Values) -> Result:
    identity, sent = look_up.reader.ownership.identity, look_up.identifiers(real)
    # A truth value or an empty one has no other of its form that is sure to be unused.
    for names in [{name} for name in sorted(identity) if unlike(sent[name]) != sent[name]] or [identity]:
        made_up = ask_about_made_up(look_up, real, names)
        if objection := _why_made_up_fails(made_up.found):
            return Result(objection, made_up)
    return Result(_why_not_unique(look_up), made_up)


def ask_about_made_up(look_up: Tried, real: Values, names: Iterable[str]) -> Control:
    """Ask about a job that never ran, and differs from a `real` one only in the values with these names."""
    values, sent = dict(real), look_up.identifiers(real)
    for name in names:
        values[name] = (real[name] or "").removesuffix(sent[name]) + unlike(sent[name])  # keeps `strip_prefix`
    return Control(values, look_up.find(values))


def _why_made_up_fails(found: Finding) -> Objection | None:
    if found.kinds & {"succeeded", "pending"}:
        return {"but": "the lookup also finds a made-up job", "advice": advice.USE_THE_ID}
    if found.answer.evidence.keys() & {"error", "stray"} and not found.says_not_found:
        line = advice.UNKNOWN_ID if found.reply is not None else advice.ANY_ID
        return {**failure_of(found, "a made-up job"), "advice": line}
    return None


def _why_not_unique(look_up: Tried) -> Objection | None:
    """Object to a lookup by a value that a job may share with one whose row is gone. No control could show that."""
    owner = look_up.reader.ownership
    if owner.is_unique:
        return None
    but = f"another job may have had the same {' and '.join(sorted(owner.identity))}"
    return {"but": but, "advice": advice.on_unique(owner.identity)}
