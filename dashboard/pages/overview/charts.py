"""The overview's charts. The keeper adds to them once a minute, so a process keeps them for the rest of that minute."""

import datetime
import threading
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, replace
from typing import Any, cast

from django.utils.safestring import SafeString

from fencewatch.dashboard.templatetags.charts import sparkbars
from fencewatch.workitems.db.current_database import current_shard
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.overview.cause_history import Key
from fencewatch.workitems.queries.trends import trends

MAX_ENTRIES = 200  # entries per process

_lock = threading.Lock()
_kept: dict[Hashable, Any] = {}  # oldest first


@dataclass(frozen=True)
class Hour:
    """The last hour's rollups, and the values of each signal."""

    rollups: trends.Trends
    values: Mapping[str, tuple[float | None, ...]]

    @classmethod
    def of(cls, rollups: trends.Trends) -> Hour:
        """Compute the signals' values."""
        return cls(rollups, {name: tuple(point.value for point in rollups.series(name)) for name in trends.SIGNALS})

    @property
    def is_complete(self) -> bool:
        """True if the keeper has rolled up the last whole minute, so nothing changes until the next one ends."""
        until = self.rollups.recorded_until
        return until is not None and until >= _minute(self.rollups.at)


def last_hour(scope: Scope, *, at: datetime.datetime) -> Hour:
    """Return the signals' last hour in the current shard."""
    found = _once((scope, _minute(at)), lambda: Hour.of(trends.sparklines(scope, at=at)), lambda one: one.is_complete)
    return replace(found, rollups=replace(found.rollups, at=at))


def cause_charts(scope: Scope, first_seen: Mapping[Key, datetime.datetime], hour: Hour) -> Mapping[Key, SafeString]:
    """Render the number of each cause's items over time."""
    at = hour.rollups.at

    def draw() -> dict[Key, SafeString]:
        return {key: _chart(series) for key, series in trends.cause_series(scope, first_seen, at=at).items()}

    new_since = trends.NEW_CAUSE.starts(at)[0]
    causes = frozenset((key, since >= new_since) for key, since in first_seen.items())
    return _once((scope, _minute(at), causes), draw, lambda _: hour.is_complete)


def forget() -> None:
    """Drop all kept charts."""
    with _lock:
        _kept.clear()


def _once[Found](name: Hashable, reads: Callable[[], Found], may_keep: Callable[[Found], bool]) -> Found:
    key = (current_shard(), name)
    if (kept := _kept.get(key)) is not None:
        return cast(Found, kept)
    found = reads()
    if may_keep(found):
        with _lock:
            _kept[key] = found
            if len(_kept) > MAX_ENTRIES:
                del _kept[next(iter(_kept))]
    return found


def _chart(series: trends.Series) -> SafeString:
    hours = round((series[-1].until - series[0].since) / datetime.timedelta(hours=1))
    return sparkbars([point.value for point in series], f"Items, last {hours} hours")


def _minute(at: datetime.datetime) -> datetime.datetime:
    return at.replace(second=0, microsecond=0)
