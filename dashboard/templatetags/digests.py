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
    """Render a fencing token like `fence_number`, with the raw value as a tooltip."""
    count, timeline = _parts(fence)
    note = f' <span class="timeline">{timeline}</span>' if timeline else ""
    return SafeString(f'<span class="fence" title="fence {fence:d}">{count:d}{note}</span>')


@register.filter
def fence_number(fence: int) -> str:
    """Format a fencing token for a page: `7` on a database's first timeline, and `7 (timeline 2)` on any other."""
    count, timeline = _parts(fence)
    return f"{count} {timeline}".strip()


def _parts(fence: int) -> tuple[int, str]:
    """Split a fencing token into its count and the note on its timeline. A mirrored one has no timeline."""
    if not fence or is_mirror():
        return fence, ""
    timeline, count = divmod(fence, 1 << 32)
    return count, "" if timeline == 1 else f"(timeline {timeline})"


@register.filter
def number(count: int) -> str:
    """Format a count with thousands separators."""
    return f"{count:,}"


@register.filter
def tenths(value: float | None) -> str:
    """Format a number with thousands separators and one decimal, unless it is whole. `floatformat` follows the locale."""
    return f"{value:,.{0 if value == int(value) else 1}f}" if isinstance(value, int | float) else ""
