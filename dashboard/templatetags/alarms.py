"""The template tag for an item's alarm on an attached table."""

from django import template

from fencewatch.workitems.operations.alarms import Alarm, open_alarms

register = template.Library()


@register.simple_tag
def alarm_of(digest: bytes) -> Alarm | None:
    """Query the item's alarm. Return None if it has none."""
    return next(iter(open_alarms(most=1, item=digest)), None)
