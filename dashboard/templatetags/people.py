"""Template tags that show usernames, and who has paused a job type."""

import datetime
from collections.abc import Mapping

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.text import Truncator

from fencewatch.dashboard.templatetags.durations import moment
from fencewatch.workitems.queries.common.job_facts import JobFacts

register = template.Library()


@register.filter
def named(number: int | None, names: Mapping[int, str]) -> str:
    """Return the username of the user id `number`: `user 12` if the account was deleted, or `the schedule` for None."""
    return "the schedule" if number is None else names.get(number, f"user {number}")


@register.simple_tag
def on_hold(facts: JobFacts, names: Mapping[int, str], at: datetime.datetime) -> SafeString:
    """Describe an operator's pause of a job type, as in `paused until 10:36:05 UTC, by ada: “reason”`."""
    by_whom = facts.held_from if facts.held_by is None else f"by {named(facts.held_by, names)}"
    because = f": “{Truncator(facts.held_reason).chars(200)}”" if facts.held_reason else ""
    return format_html("paused until {}, {}{}", moment(facts.held_until, at), by_whom, because)
