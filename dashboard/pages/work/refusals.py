"""The reasons against an item's unavailable actions, each said once."""

import datetime
import re
from collections.abc import Sequence
from dataclasses import dataclass, field

from fencewatch.dashboard.pages.common.action_forms import ActionForm
from fencewatch.workitems.queries.work.next_step import Step

# The rest of these messages says how to lift the refusal, or is a profile's own text.
_SAID_WHOLE = ("not_in_profile", "unsafe_for_row", "redrive_failed_is_off")


@dataclass(kw_only=True)
class Refusal:
    """A reason, with the labels of the actions that it rules out."""

    why: str  # empty if the page has said it already
    labels: list[str] = field(default_factory=list)
    until: datetime.datetime | None = None


def refusals(
    step: Step | None, forms: Sequence[ActionForm], others: Sequence[tuple[str, str]], *, said: str = ""
) -> tuple[list[Refusal], list[Refusal]]:
    """Return what bars the actions that would be better than `step`, and the reasons against all unavailable actions.

    The first list leaves out a message's advice, which could contradict the step. No sentence occurs twice. `others`
    has the label and reason of each action for another state. `said` is a refusal that the page shows above.
    """
    closed = {form.verb.code: form for form in forms if not form.offered}
    seen = set(_sentences(said))
    if step and (own := closed.pop(step.verb, None)):  # it stands in the place of the button
        seen.update(_sentences(own.why_not))
    better = [
        (form.verb.button, form.why_not if because in _SAID_WHOLE else _sentences(form.why_not)[0], None)
        for verb, because in (step.barred if step else ())
        if (form := closed.get(verb))
    ]
    barred = [refusal for refusal in _grouped(better, seen) if refusal.why]
    rest = [(form.verb.button, form.why_not, form.until) for form in closed.values()]
    return barred, _grouped([*rest, *((label, why, None) for label, why in others)], seen)


def _grouped(reasons: Sequence[tuple[str, str, datetime.datetime | None]], seen: set[str]) -> list[Refusal]:
    """Join the actions that have the same reason. Each sentence that is not yet `seen` is added to that set."""
    found: dict[str, Refusal] = {}
    for label, why, until in reasons:
        if why not in found:
            found[why] = Refusal(why=" ".join(one for one in _sentences(why) if one not in seen), until=until)
            seen.update(_sentences(why))
        found[why].labels.append(label)
    return list(found.values())


def _sentences(text: str) -> list[str]:
    return re.split(r"(?<=\.) (?=[A-Z`])", text)
