"""Tags that show outcome codes: in words if Fencewatch wrote the code, and as they are if a job did."""

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.workitems.queries.common.outcome_labels import outcome_label
from fencewatch.workitems.queries.common.rows import Row
from fencewatch.workitems.queries.common.stored import code_for_pages
from fencewatch.workitems.queries.work.history import Event
from fencewatch.workitems.states import State
from fencewatch.workitems.text.error_kinds import OTHER

register = template.Library()

_ENDED = (State.SUCCEEDED, State.FAILED_TERMINAL)
_NAMED_AFTER = ("revoke", "abandon", "reject", "replace", "cancel")  # the actions that write their own name as the code


@register.simple_tag
def outcome(code: str, item: Row, *, is_own: bool = False) -> SafeString:
    """Render an outcome code of an item. `is_own` says that no job or provider can have chosen it."""
    if label := outcome_label(code, is_own=is_own, target=item.facts.target):
        return format_html('<span title="Outcome code: {}">{}</span>', code, label)
    return format_html('<span class="mono">{}</span>', code)


@register.simple_tag
def current_outcome(item: Row) -> SafeString:
    """Render the outcome code that an item has now."""
    return outcome(item.outcome_code or "", item, is_own=_has_own_code(item))


@register.simple_tag
def event_outcome(event: Event, item: Row) -> SafeString:
    """Render the outcome code of an event in an item's history, unless it only repeats the action's label."""
    if event.verb in _NAMED_AFTER:
        return SafeString("")
    keeps_closing_code = event.verb == "void" and item.ended_by_person
    is_own = keeps_closing_code or not (event.is_late or event.shown_state in _ENDED)
    code = code_for_pages(event.state_after, event.outcome_code) or ""
    if code != event.outcome_code:  # the item may have a better kind, from its whole row
        code = code.removesuffix(OTHER).removesuffix(":")
    return outcome(code, item, is_own=is_own)


def current_outcome_text(item: Row) -> str:
    """Return the outcome code that an item has now as plain text, in words if it has any."""
    code = item.outcome_code or ""
    return outcome_label(code, is_own=_has_own_code(item), target=item.facts.target) or code


def _has_own_code(item: Row) -> bool:
    return item.ended_by_person or item.state not in _ENDED
