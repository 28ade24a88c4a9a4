"""The charts on a cause's page and an attached table's overview: bars, with an axis of time and one of items.

Positions are percentages of the plot, so the SVG stretches to any width while its labels keep their size.
"""

import datetime
import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass

from django.utils.timezone import localtime

from fencewatch.dashboard.templatetags.charts import describe
from fencewatch.workitems.queries.trends.trends import Series

MAX_STEPS = 4  # between the ticks of the items' axis
_FILLED = 0.8  # the share of its place that a bar takes
_LOWEST = 1.5  # per cent; the smallest bar stays visible beside the tallest
_HOUR = datetime.timedelta(hours=1)


@dataclass(frozen=True)
class Tick:
    """A label on an axis."""

    place: str
    label: str


@dataclass(frozen=True, kw_only=True)
class Bar:
    """One step of time. A gap, for which no sample was taken, has the plot's whole height."""

    x: str
    y: str
    width: str
    height: str
    is_gap: bool
    words: str


@dataclass(frozen=True, kw_only=True)
class Chart:
    """Items over time. `period` names the time that it covers, and `words` is its text alternative."""

    period: str
    words: str
    step_seconds: float
    bars: Sequence[Bar]
    times: Sequence[Tick]
    levels: Sequence[Tick]

    @property
    def has_gaps(self) -> bool:
        """True if samples are missing."""
        return any(bar.is_gap for bar in self.bars)


def chart_of(series: Series) -> Chart | None:
    """Lay out a cause's series. Return None if no sample has counted an item yet."""
    return bar_chart(series) if any(point.value for point in series) else None


def bar_chart(series: Series, *, noun: str = "Items", gap: str = "no sample", most_levels: int = MAX_STEPS) -> Chart:
    """Lay out a series in the viewer's zone. `gap` describes a point without a value."""
    values = [point.value for point in series]
    highest = max((value for value in values if value), default=1)
    level = _level(highest, most_levels)
    top, width, step = level * math.ceil(highest / level), 1 / len(series), series[0].until - series[0].since
    starts = [localtime(point.since) for point in series]

    def bar(place: int, value: float | None) -> Bar:
        height, filled = (1, 1) if value is None else (max(value / top, _LOWEST / 100), _FILLED)
        return Bar(
            x=_percent((place + (1 - filled) / 2) * width),
            y=_percent(1 - height),
            width=_percent(filled * width),
            height=_percent(height),
            is_gap=value is None,
            words=f"{starts[place]:%H:%M}: {gap if value is None else f'{value:,}'}",
        )

    def is_round(when: datetime.datetime) -> bool:
        return when.hour % 6 == 0 if step >= _HOUR else when.minute % 30 == 0

    period = f"last {round(len(series) * step / _HOUR)} hours"
    return Chart(
        period=period,
        words=describe(values, f"{noun}, {period}", "count"),
        step_seconds=step.total_seconds(),
        bars=[bar(place, value) for place, value in enumerate(values) if value != 0],
        times=[Tick(_percent(place * width), f"{when:%H:%M}") for place, when in enumerate(starts) if is_round(when)],
        levels=[Tick(_percent(1 - value / top), _short(value)) for value in range(0, top + 1, level)],
    )


def _level(highest: float, steps: int) -> int:
    """Return the smallest of 1, 2, 5, 10 and so on that reaches `highest` within `steps`."""
    round_numbers = (digit * 10**power for power in itertools.count() for digit in (1, 2, 5))
    return next(int(level) for level in round_numbers if level * steps >= highest)


def _short(value: int) -> str:
    if value >= 1_000_000:
        return f"{value / 1_000_000:g} M"
    return f"{value / 1_000:g} k" if value >= 10_000 else f"{value:,}"


def _percent(share: float) -> str:
    return f"{100 * share:.2f}%"
