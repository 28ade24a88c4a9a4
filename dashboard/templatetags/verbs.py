"""Verbs and verdicts in words."""

from collections.abc import Mapping
from typing import Any

from django import template
from django.utils.safestring import mark_safe

from fencewatch.workitems.queries.approval_requests import Request, RequestDecision
from fencewatch.workitems.queries.rows import Row
from fencewatch.workitems.verbs import VERBS
from fencewatch.workitems.verbs.row import Choice

register = template.Library()

# what happens after a second person agrees to a verdict
VERDICT_DOES = {
    "happened": "The item succeeds",
    "did_not_happen": "The item can then run again or be abandoned",
    "cannot_tell": "The item is closed as unresolved",
}
VERDICTS = {"happened": "it happened", "did_not_happen": "it did not happen", "cannot_tell": "not known"}

REQUEST_STATUS = {"overtaken": "outdated", "void": "cancelled"}

WRONG_BUTTON = mark_safe(' autofocus aria-describedby="fault"')
WRONG_FIELD = mark_safe(' autofocus aria-describedby="fault" aria-invalid="true"')


@register.simple_tag(takes_context=True)
def wrong(context: dict[str, Any], field: str = "") -> str:
    """Attributes that focus the wrong field of a refused form, or its button if no field is wrong."""
    form = context.get("form") or context.get("refusal")
    if not form or not form.fault or form.wrong != field:
        return ""
    return WRONG_FIELD if field else WRONG_BUTTON


@register.filter
def value_of(texts: Mapping[str, str], name: str) -> str:
    """The text that was typed into a field."""
    return texts.get(name, "")


@register.filter
def verb_name(verb: str) -> str:
    """The text of a verb's button."""
    return VERBS[verb].button if verb in VERBS else verb


@register.filter
def effect_of(request: Request) -> str:
    """What happens to the item if a second person agrees."""
    if request.verb == "verdict":
        return VERDICT_DOES.get(request.shown.get("verdict", ""), "")
    does = VERBS[request.verb].does
    return does[:1].upper() + does[1:]


@register.filter
def caution(item: Row, verb: str) -> str:
    """The warning before a verb on this item; empty: none."""
    return item.facts.caution(verb, claims=item.attempts)


@register.filter
def contradicts(answer: RequestDecision, request: Request) -> bool:
    """Whether the requested verdict contradicts the system's own answer."""
    return answer.person is None and {answer.verdict, request.shown.get("verdict")} == {"happened", "did_not_happen"}


@register.filter
def verb_done(verb: str) -> str:
    """What a page shows after the verb was done."""
    return VERBS[verb].done


@register.filter
def verb_next(verb: str) -> str:
    """What happens next, if the item does not show it yet."""
    return VERBS[verb].next


@register.filter
def request_status(status: str) -> str:
    """The status of a request to a second person, in words."""
    return REQUEST_STATUS.get(status, status)


@register.filter
def field_name(field: str) -> str:
    """The name of a field that was revealed."""
    choices = (choice for choice in VERBS["reveal"].inputs if isinstance(choice, Choice))
    return next((option.text for choice in choices for option in choice.options if option.value == field), field)


@register.filter
def verdict_word(verdict: str) -> str:
    """A verdict in words."""
    return VERDICTS.get(verdict, verdict)
