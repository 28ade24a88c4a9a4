"""Digests, fences and counts, in a form that is easy to compare."""

from django import template
from django.template.defaultfilters import stringfilter
from django.utils.html import format_html_join
from django.utils.safestring import SafeString

from fencewatch.workitems import identifiers

register = template.Library()


@register.filter
def whole(digest: bytes) -> str:
    """All 64 hexadecimal digits, for links and for copying."""
    return identifiers.full(digest)


@register.filter
@stringfilter
def shortened(digits: str) -> str:
    """The short name of an operation from its 64 hexadecimal digits."""
    return identifiers.show(bytes.fromhex(digits))


@register.filter
@stringfilter
def grouped(digits: str) -> SafeString:
    """Hexadecimal digits in groups of eight. The gaps come from CSS, so copied text has none."""
    return format_html_join("", "<span>{}</span>", ((digits[i : i + 8],) for i in range(0, len(digits), 8)))


@register.simple_tag
def fence_badge(fence: int) -> SafeString:
    """A fence as `timeline:number`, with the whole number as a tooltip."""
    return SafeString(f'<span class="fence" title="fence {fence:d}">{fence_number(fence)}</span>')


@register.filter
def fence_number(fence: int) -> str:
    """`1:7` for 4294967303."""
    timeline, number = divmod(fence, 1 << 32)
    return f"{timeline}:{number}" if timeline else str(fence)


@register.filter
def number(count: int) -> str:
    """A count such as `1,234`."""
    return f"{count:,}"
