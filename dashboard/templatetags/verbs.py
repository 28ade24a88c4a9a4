"""Tags and filters for operator actions, approval requests and verdicts."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, cast

from django import template
from django.utils.safestring import mark_safe

from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries.approvals.approval_requests import Request, RequestDecision
from fencewatch.workitems.queries.approvals.approval_rules import RULES
from fencewatch.workitems.queries.approvals.endings import Change
from fencewatch.workitems.queries.common.cautions import Cautions
from fencewatch.workitems.queries.common.job_facts import FROZEN
from fencewatch.workitems.queries.status.mirror import Status
from fencewatch.workitems.queries.work.history import Event
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import VERBS, labels
from fencewatch.workitems.verbs.on_call import RERUNS
from fencewatch.workitems.verbs.row import Choice, Option, Verb

register = template.Library()

# The effect of each verdict once it is approved.
VERDICT_DOES = {
    "happened": "The item succeeds",
    "did_not_happen": "The item can then run again or be cancelled",
    "cannot_tell": "The item is closed as unresolved",
}
# Only the team's own statements keep a worker from a mirrored row, so these promise less.
_MIRROR_DOES = {"revoke": "ends the claim in your table"}
VERDICTS = {"happened": "it happened", "did_not_happen": "it did not happen", "cannot_tell": "not known"}

_AFTER_VERDICT = {
    "redrive": "run it again",
    "run_elsewhere": "I will run it elsewhere",
    "approve": "approve it",
    "abandon": "cancel it",
}

REQUEST_STATUS = {"overtaken": "outdated", "void": "no longer valid"}
RUN_STATUS = {"waits": "not asked yet", "asks": "asking now", "expired": "no answer", "overtaken": "answered too late"}

WRONG_BUTTON = mark_safe(' autofocus aria-describedby="fault"')
WRONG_FIELD = mark_safe(' autofocus aria-describedby="fault" aria-invalid="true"')


@register.simple_tag(takes_context=True)
def wrong(context: dict[str, Any], field: str = "") -> str:
    """Return the HTML attributes that focus the form field named `field`, if that field caused the form's refusal.

    An empty `field` stands for the submit button.
    """
    form = context.get("form") or context.get("refusal")
    if not form or not form.fault or form.wrong != field:
        return ""
    return WRONG_FIELD if field else WRONG_BUTTON


@register.filter
def value_of(texts: Mapping[str, str], name: str) -> str:
    """Return the text that the user submitted in the form field `name`, or "" if `texts` has none."""
    return texts.get(name, "")


@register.filter
def verb_name(verb: str) -> str:
    """Return an action's button label."""
    return VERBS[verb].button if verb in VERBS else verb


@register.filter
def is_rerun(verb: str) -> bool:
    """Return whether an action lets an unknown item run again."""
    return verb in RERUNS


@register.filter
def action_label(verb: str) -> str:
    """Return an action's label for a list of several kinds of actions."""
    return labels.label(labels.ACTIONS, verb)


@register.filter
def event_label(event: Event) -> str:
    """Return the label of an event in an item's history."""
    if event.is_seen and not event.state_before:
        return "First seen"
    if event.is_seen and event.state_before == event.state_after:
        return "Seen again"
    is_of_restore = event.verb == "sweep" and event.outcome_code == "restored"
    return labels.label(labels.ENTRIES if is_of_restore else labels.EVENTS, event.verb)


@register.filter
def change_label(change: Change) -> str:
    """Return the label of the event that has made a request outdated."""
    event = change.event or ""
    return VERBS[event].done if change.person and event in VERBS else labels.label(labels.EVENTS, event)


@register.filter
def does(verb: Verb) -> str:
    """Return the clause that says what an action does."""
    return verb.does if abilities().run_jobs else _MIRROR_DOES.get(verb.code, verb.does)


@register.filter
def lacks_write(mirror: Status | None, name: str) -> bool:
    """Return whether a profile describes the attached table, and has no SET list of this name."""
    return bool(mirror and mirror.has_profile and name not in mirror.writes)


@register.simple_tag(takes_context=True)
def effect_of(context: dict[str, Any], request: Request) -> str:
    """Describe what will happen to a work item if a second approver agrees to this approval request."""
    if request.shown.get("verdict") == "did_not_happen" and request.state == State.QUARANTINED:
        return "Its payload can then be approved"
    if request.shown.get("verdict") == "did_not_happen" and lacks_write(context.get("mirror"), "requeue"):
        return "The item can then be cancelled"
    if request.verb == "verdict":
        return VERDICT_DOES.get(request.shown.get("verdict", ""), "")
    clause = does(VERBS[request.verb])
    return clause[:1].upper() + clause[1:]


@register.simple_tag
def verdict_options(follow_ups: Mapping[str, bool], mirror: Status | None, state: str) -> list[Option]:
    """Return the options of a verdict's form. `follow_ups` says of each second action whether it needs an approver."""
    happened, did_not_happen, cannot_tell = cast(Choice, VERBS["verdict"].inputs[0]).options
    if lacks_write(mirror or None, "requeue"):
        did_not_happen = replace(did_not_happen, consequence="You can cancel it later.")
    if state == State.QUARANTINED:
        did_not_happen = replace(did_not_happen, consequence="It stays quarantined, and you can decide later.")
    both = [
        Option(
            value=f"{did_not_happen.value}+{verb}",
            text=f"It did not happen: {words}.",
            consequence="A second approver must agree." if follow_ups[verb] else "",
        )
        for verb, words in _AFTER_VERDICT.items()
        if verb in follow_ups
    ]
    options = [*both, did_not_happen, happened]
    return options if state == State.QUARANTINED else [*options, cannot_tell]


@register.filter
def warnings_before(cautions: Cautions, verb: str) -> str:
    """Return the warnings about an item's payload and its lookup that apply to an action, or ""."""
    return cautions.before(verb)


@register.filter
def rule_label(rule: str) -> str:
    """Return the label of an approval rule."""
    return RULES.get(rule, rule)


@register.filter
def refusal_words(because: str) -> str:
    """Return the message for a refusal code."""
    return refusal_message(because)


@register.filter
def frozen_note(cautions: str | Sequence[str]) -> str:
    """Return the warning of a frozen worker's call, unless the cautions beside it give that warning."""
    return "" if FROZEN in "".join(cautions) else "Nothing stops a frozen worker’s call."


@register.filter
def contradicts(answer: RequestDecision, request: Request) -> bool:
    """Return whether an automatic lookup at the target contradicts the verdict that awaits a second approver."""
    return answer.person is None and {answer.verdict, request.shown.get("verdict")} == {"happened", "did_not_happen"}


@register.filter
def what_was_done(answer: ActionResult) -> str:
    """Return the headline for an action that was not answered with `applied`."""
    headlines = {"unconfirmed": "it may have been applied", "already_happened": "it had happened already"}
    return headlines.get(answer.because or "", "nothing was done")


@register.filter
def verb_done(verb: str) -> str:
    """Return an action's success message."""
    return VERBS[verb].done


@register.filter
def verb_next(verb: str) -> str:
    """Return the note that tells the user what will happen next after an operator action."""
    return VERBS[verb].next


@register.filter
def request_status(status: str) -> str:
    """Return the label of an approval request's status."""
    return REQUEST_STATUS.get(status, status)


@register.filter
def run_status(status: str) -> str:
    """Return the label of a reconcile that has no verdict."""
    return RUN_STATUS.get(status, status)


@register.filter
def field_name(field: str) -> str:
    """Return the label of a field whose real value a user can reveal, such as the operation id."""
    choices = (choice for choice in VERBS["reveal"].inputs if isinstance(choice, Choice))
    return next((option.text for choice in choices for option in choice.options if option.value == field), field)


@register.filter
def verdict_word(verdict: str) -> str:
    """Return the label of a verdict."""
    return VERDICTS.get(verdict, verdict)
