"""Tags and filters for the pages of reviews."""

from collections.abc import Iterable, Mapping, Sequence

from django import template

from fencewatch.workitems.features.audit.entries import Entry
from fencewatch.workitems.features.audit.kinds import KINDS
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.features.audit.reviews import Mark
from fencewatch.workitems.features.audit.sign_offs import ALL_TENANTS, Draft, Missing, SignOff, Standing

register = template.Library()
_NAMED = 3  # tenants in one line


@register.filter
def kind_label(code: str) -> str:
    """Return the label of a kind of exception, such as `Changes of rights`, or "" for any other code."""
    return KINDS[code].label if code in KINDS else ""


@register.filter
def covered(sign_off: SignOff, labels: Mapping[bytes, str]) -> str:
    """Name the tenants that a sign-off covers."""
    return ALL_TENANTS if sign_off.tenant is None else labels.get(sign_off.tenant, "an erased tenant")


@register.filter
def unmarked(figures: SignOff | Draft) -> str:
    """Count a sign-off's exceptions without a mark, as in `14 of 15 exceptions`."""
    return f"{figures.unmarked:,} of {figures.exceptions:,} exception{'' if figures.exceptions == 1 else 's'}"


@register.filter
def of_entry(marks: Mapping[int, Mark], entry: Entry) -> Mark | None:
    """Return the newest mark of an entry, if it has one."""
    return marks.get(entry.entry_id)


@register.filter
def of_mark(notes: Mapping[Mark, str], mark: Mark) -> str:
    """Return the note of a mark, or "" if the user sees none."""
    return notes.get(mark, "")


@register.filter
def missing_names(missing: Sequence[Missing]) -> str:
    """Name the tenants that lack a sign-off, as in `East, North, South and 4 more`."""
    return _some(one.name for one in missing)


@register.filter
def overdue_names(standings: Sequence[Standing]) -> str:
    """Name the tenants whose sign-off is overdue in any of these periods."""
    return _some(one.name for standing in standings for one in standing.missing if one.is_overdue)


@register.filter
def months_within(missing: Missing, period: Period) -> str:
    """Name the months of a quarter that lack the sign-off, or return "" for a month."""
    return ", ".join(month.label for month in missing.months) if period.is_quarter else ""


def _some(names: Iterable[str]) -> str:
    distinct = sorted(set(names))
    more = len(distinct) - _NAMED
    return ", ".join(distinct[:_NAMED]) + (f" and {more:,} more" if more > 0 else "")
