"""The forms that take two decisions at once: a verdict or a take, and the action that follows it.

Each decision stays an action of its own, with its own conditions and audit entry.
"""

from collections.abc import Container, Mapping, Sequence

from fencewatch.workitems.operations.actions import Offer
from fencewatch.workitems.queries.work.item import Item
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs.on_call import RERUNS

# The refusals that the first action removes.
_CURED_BY: Mapping[str, Container[str | None]] = {
    "verdict": {
        *(None, "no_fresh_verdict", "no_fresh_answer", "verdict_needed", "second_person_needed"),
        *("key_window_over", "looked_before_settled", "not_settled"),
    },
    "revoke": {"not_unknown"},
}


def follow_ups_on(item: Item, verb: str, offers: Sequence[Offer]) -> dict[str, bool]:
    """Return the actions that the form of `verb` offers to take next, each with whether it needs a second approver."""
    after_take = "redrive" if item.facts.is_safe_to_repeat else "confirm_exit"
    wanted = _after_verdict(item.state) if verb == "verdict" else [after_take]
    cured = {offer.verb for offer in offers if offer.because in _CURED_BY.get(verb, ())}
    return {one: one in item.cautions.takes_two for one in wanted if one in cured}


def split(verb: str, fields: Mapping[str, str], *, state: str = "") -> tuple[dict[str, str], str]:
    """Return the fields of a form's first action, and the code of its second one or "".

    A verdict's option names both, as in `did_not_happen+redrive`. Its one text is the evidence too, unless it has more.
    `state` is that of the form's item.
    """
    if verb != "verdict":
        is_offered = verb == "revoke" and fields["then"] in ("redrive", "confirm_exit")
        return dict(fields), fields["then"] if is_offered else ""
    first = {**fields, "evidence": fields["evidence"] if fields["evidence"].strip() else fields["reason"]}
    if fields["verdict"] not in [f"did_not_happen+{then}" for then in _after_verdict(state)]:
        return first, ""
    first["verdict"], then = fields["verdict"].split("+")
    return first, then


def _after_verdict(state: str) -> list[str]:
    return ["approve"] if state == State.QUARANTINED else [*RERUNS, "abandon"]
