"""Tags and filters for the retention and erasure pages."""

from collections.abc import Sequence
from itertools import pairwise
from math import inf

from django import template
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString

from fencewatch.dashboard.people import access
from fencewatch.dashboard.people.access import Tenant
from fencewatch.workitems.features.retention.periods import STATES
from fencewatch.workitems.features.retention.record import MAX_COUNTED, STAGES
from fencewatch.workitems.models import Erasure, LegalHold

register = template.Library()


@register.filter
def days(number: float) -> str:
    """Format a retention period: `90 days`, `until its end` for 0, or `for ever`."""
    if number == inf:
        return "for ever"
    return f"{number:,.0f} day{'' if number == 1 else 's'}" if number else "until its end"


@register.filter
def days_by_state(periods: Sequence[float]) -> str:
    """Format the periods of succeeded, failed and unresolved items, or of the last two. Repeats are left out."""
    states = list(STATES.values())[1 - len(periods) :]
    later = [f"{state} {days(now)}" for state, (was, now) in zip(states, pairwise(periods), strict=True) if now != was]
    return ", ".join([days(periods[0]), *later])


@register.filter
def erasure_stage(stage: str) -> str:
    """Return the label of an erasure's stage."""
    return STAGES[stage].capitalize()


@register.filter
def operations_found(erasure: Erasure) -> str:
    """Format the number of operations in an erasure's preview, as `100,000+` if counting was capped."""
    found = erasure.found.get("operations", 0)
    return f"{found:,}" if found <= MAX_COUNTED else f"{MAX_COUNTED:,}+"


@register.filter
def lift_of(hold: LegalHold) -> str:
    """Return the name, such as `lift-7`, by which the retention page identifies the form that ends this legal hold."""
    return f"lift-{hold.hold_id}"


@register.simple_tag
def tenant_select(name: str, tenants: Sequence[Tenant], chosen: str = "") -> SafeString:
    """Render a tenant drop-down, or a text field if there are too many tenants to list."""
    if len(tenants) == access.TENANTS_LISTED:
        field = '<input type="text" id="{}" name="tenant" required autocomplete="off" placeholder="{}" value="{}">'
        return format_html(field, name, "Its name, or its digest (tn_…)", chosen)
    first = "" if len(tenants) == 1 else format_html('<option value="">{}</option>', "Choose …")
    options = format_html_join(
        "",
        '<option value="{}"{}>{}</option>',
        ((tenant.full, SafeString(" selected") if tenant.full == chosen else "", tenant.label) for tenant in tenants),
    )
    return format_html('<select id="{}" name="tenant" required>{}{}</select>', name, first, options)
