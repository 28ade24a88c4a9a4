"""Tags and filters for the pages of reviews."""

from collections.abc import Mapping

from django import template

from fencewatch.workitems.audit.entries import Entry
from fencewatch.workitems.audit.kinds import KINDS
from fencewatch.workitems.audit.reviews import Mark
from fencewatch.workitems.audit.sign_offs import SignOff

register = template.Library()


@register.filter
def kind_label(code: str) -> str:
    """Return the label of a kind of exception, such as `Changes of rights`, or "" for any other code."""
    return KINDS[code].label if code in KINDS else ""


@register.filter
def covered(sign_off: SignOff, labels: Mapping[bytes, str]) -> str:
    """Name the tenants that a sign-off covers."""
    return "all tenants" if sign_off.tenant is None else labels.get(sign_off.tenant, "an erased tenant")


@register.filter
def of_entry(marks: Mapping[int, Mark], entry: Entry) -> Mark | None:
    """Return the newest mark of an entry, if it has one."""
    return marks.get(entry.entry_id)
