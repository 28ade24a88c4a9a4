"""The template tags for what is wrong with an item's row in an attached table."""

from django import template

from fencewatch.workitems.operations.alarms import Alarm, open_alarms
from fencewatch.workitems.queries.status.unreadable import unreadable_items

register = template.Library()


@register.simple_tag
def alarm_of(digest: bytes) -> Alarm | None:
    """Query the item's alarm. Return None if it has none."""
    return next(iter(open_alarms(most=1, item=digest)), None)


@register.simple_tag
def why_unreadable(digest: bytes) -> str:
    """Query why the item's row cannot be read. Return "" if it can."""
    return next((one.cause for one in unreadable_items(most=1, item=digest)), "")
