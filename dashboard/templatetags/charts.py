"""Small charts as inline SVG, which need no script. Their colour is that of the enclosing `s-<state>` class."""

import functools
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.dashboard.templatetags.digests import number
from fencewatch.dashboard.templatetags.durations import duration
from fencewatch.dashboard.templatetags.figures import percent
from fencewatch.workitems.queries.trends.flow import Finished

register = template.Library()

type Samples = Sequence[float | None]

HEIGHT = 100
NOT_KNOWN = "not known"
UNITS: dict[str, Callable[[float], str]] = {
    "count": lambda value: number(round(value)),
    "rate": lambda value: f"{round(value, 2):g}" if value < 10 else number(round(value)),
    "seconds": lambda value: f"{round(value, 2):g} s" if value < 10 else duration(value),
    "share": percent,
}


@register.filter
def measure(value: float | None, unit: str) -> str:
    """Format a sample as `1,200`, `17 min` or `0.4 %`, and a missing one as a dash."""
    return "–" if value is None else UNITS[unit](value)


@register.filter
def jobs(finished: Finished, name: str) -> str:
    """Format the `done` or `failed` jobs of a time, or their `failure_share`. A `+` marks a number that lacks some."""
    value = getattr(finished, name)
    if value is None:
        return "–" if (finished.done, finished.failed) == (0, 0) else NOT_KNOWN
    if name == "failure_share":
        return percent(value)
    return f"{number(value)}{'+' if getattr(finished, f'is_{name}_cut') else ''}"


@register.simple_tag
def sparkline(values: Samples, label: str, unit: str = "count", limit: float | None = None) -> SafeString:
    """Render evenly spaced samples, oldest first, as a line that has a gap for each None.

    `unit` is a key of `UNITS`. The axis starts at zero. `limit` is drawn once the samples reach half of it.
    """
    return _sparkline(tuple(values), label, unit, limit)


@functools.lru_cache(maxsize=256)  # samples change once a minute, and pages are polled every few seconds
def _sparkline(values: Samples, label: str, unit: str, limit: float | None) -> SafeString:
    top = _highest(values)
    rule = ""
    if limit and top >= limit / 2:
        top = max(top, limit)
        rule = f'<path class="limit" d="M0 {_y(limit, top)}H{_width(values)}"/>'
    line, area = [], []
    for run in _runs(values):
        # Each sample is a step one unit wide, so a single sample between two gaps is visible too.
        steps = "".join(f"V{y}h{len(list(same))}" for y, same in groupby(_y(value, top) for _, value in run))
        start, first = run[0]
        line.append(f"M{start} {_y(first, top)}{steps}")
        area.append(f"M{start} {HEIGHT}{steps}V{HEIGHT}z")
    shapes = f'<path class="area" d="{"".join(area)}"/><path class="line" d="{"".join(line)}"/>{rule}'
    return _svg(values, label, unit, shapes)


@register.simple_tag
def sparkbars(values: Samples, label: str, unit: str = "count") -> SafeString:
    """Render counts per period, oldest first, as bars. The base line has a gap for each None."""
    top = _highest(values)
    # The smallest bar stays visible beside the tallest.
    bars = "".join(
        f"M{x}.1 {HEIGHT}V{min(_y(value, top), HEIGHT - 8)}h.8V{HEIGHT}z" for x, value in enumerate(values) if value
    )
    base = "".join(f"M{run[0][0]} {HEIGHT}h{len(run)}" for run in _runs(values))
    return _svg(values, label, unit, f'<path class="base" d="{base}"/><path class="bars" d="{bars}"/>')


def describe(values: Samples, label: str, unit: str) -> str:
    """Return a chart's text alternative, such as `Stalled: first 0, highest 40, last step 12`."""
    known = [value for value in values if value is not None]
    if not known:
        return f"{label}: no samples"
    first, highest, latest = (measure(value, unit) for value in (known[0], max(known), known[-1]))
    text = (
        f"steady at {latest}" if min(known) == max(known) else f"first {first}, highest {highest}, last step {latest}"
    )
    missing = len(values) - len(known)
    return f"{label}: {text}" + (f"; {missing} of {len(values)} samples missing" if missing else "")


def _svg(values: Samples, label: str, unit: str, shapes: str) -> SafeString:
    return format_html(
        '<svg class="spark" viewBox="0 0 {} {}" preserveAspectRatio="none" role="img" aria-label="{}">{}</svg>',
        str(_width(values)),
        str(HEIGHT),
        describe(values, label, unit),
        SafeString(shapes),  # numbers only
    )


def _runs(values: Samples) -> Iterator[list[tuple[int, float]]]:
    """Yield each unbroken series of samples, with their positions."""
    known = ((x, value) for x, value in enumerate(values) if value is not None)
    for _, run in groupby(enumerate(known), key=lambda pair: pair[1][0] - pair[0]):
        yield [sample for _, sample in run]


def _highest(values: Samples) -> float:
    return max((value for value in values if value), default=0)


def _width(values: Samples) -> int:
    return len(values) or 1


def _y(value: float, top: float) -> int:
    return HEIGHT - round(HEIGHT * max(value, 0) / top) if top > 0 else HEIGHT
