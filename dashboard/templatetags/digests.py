"""Formatting of digests, fencing tokens and counts."""

from django import template
from django.template.defaultfilters import stringfilter
from django.utils.html import format_html_join
from django.utils.safestring import SafeString

from fencewatch.workitems import identifiers
from fencewatch.workitems.conf.mirror import is_mirror

register = template.Library()
register.filter("whole", identifiers.full)


@register.filter
@stringfilter
def shortened(digits: str) -> str:
    """Return the short form (`op_…`) of a full hexadecimal digest."""
    return identifiers.show(bytes.fromhex(digits))


@register.filter
@stringfilter
def grouped(digits: str) -> SafeString:
    """Render hexadecimal digits in groups of eight. The gaps come from CSS, so copied text has none."""
    return format_html_join("", "<span>{}</span>", ((digits[i : i + 8],) for i in range(0, len(digits), 8)))


@register.simple_tag
def fence_badge(fence: int) -> SafeString:
    """Render a fencing token as `timeline:number`, with the raw value as a tooltip."""
    return SafeString(f'<span class="fence" title="fence {fence:d}">{fence_number(fence)}</span>')


@register.filter
def fence_number(fence: int) -> str:
    """Format a fencing token as `timeline:number`, such as `1:7` for 4294967303. A mirrored one has no timeline."""
    return str(fence) if is_mirror() else identifiers.show_fence(fence)


@register.filter
def number(count: int) -> str:
    """Format a count with thousands separators."""
    return f"{count:,}"


@register.filter
def tenths(value: float | None) -> str:
    """Format a number with thousands separators and one decimal, unless it is whole. `floatformat` follows the locale."""
    return f"{value:,.{0 if value == int(value) else 1}f}" if isinstance(value, int | float) else ""
