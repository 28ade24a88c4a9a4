"""The four signals at the top of the overview, each with its limit, its last hour and any delay of its source."""

import datetime
from collections.abc import Mapping
from dataclasses import dataclass, replace

from fencewatch.dashboard.pages.overview.charts import Hour
from fencewatch.dashboard.templatetags.charts import measure
from fencewatch.dashboard.templatetags.figures import tile_query
from fencewatch.workitems.queries.overview.overview import Overview, Tile
from fencewatch.workitems.queries.overview.rates import Rate


@dataclass(frozen=True, kw_only=True)
class Stale:
    """The `rates` or the `charts`, whose source is late. `since` is None if they have never been counted."""

    what: str
    since: datetime.datetime | None


@dataclass(frozen=True, kw_only=True)
class Signal:
    """One signal. It has the `tile` of its items, or a `rate`. `unit` is that of its chart."""

    measure: str  # its name on the trends page
    name: str
    state: str
    unit: str
    query: str  # of the work list
    limit: str
    is_over: bool
    tile: Tile | None = None
    rate: Rate | None = None
    chart_limit: float | None = None
    values: tuple[float | None, ...] | None = None
    is_stale: bool = False


def signals(overview: Overview, hour: Hour | None, delays: Mapping[str, str]) -> list[Signal]:
    """Return the signals that `overview` has figures for. `delays` says why the `rates` or the `charts` are late."""
    tiles, found = {tile.key: tile for tile in overview.tiles}, []
    if tile := tiles.get("stalled"):
        found.append(_of_tile(tile, "stalled", "Stalled", "count"))
    if tile := tiles.get("unknown"):
        found.append(_of_tile(tile, "unknown_age", "Oldest unknown", "seconds"))
    if rates := overview.rates:
        is_stale = "rates" in delays
        first_minute = overview.at.astimezone(datetime.UTC) - datetime.timedelta(minutes=59)  # as the rates count
        since = f"since={first_minute:%Y-%m-%dT%H:%MZ}"
        found.append(_of_rate(rates.quarantines, "quarantine", "quarantined", since, is_stale=is_stale))
        found.append(_of_rate(rates.takeovers, "takeover", "claimed", since, is_stale=is_stale))
    if hour is None:
        return found
    return [replace(one, values=hour.values[one.measure]) for one in found]


def stale_figures(overview: Overview, hour: Hour | None, delays: Mapping[str, str]) -> list[Stale]:
    """Return the kinds of figures that are late, for the one line that says so."""
    counted_until = {
        "rates": overview.rates and overview.rates.late_since,
        "charts": hour and hour.rollups.recorded_until,
    }
    return [Stale(what=what, since=since or None) for what, since in counted_until.items() if what in delays]


def _of_tile(tile: Tile, code: str, name: str, unit: str) -> Signal:
    return Signal(
        measure=code,
        name=name,
        state=tile.key,
        unit=unit,
        query=f"{tile_query(tile.key)}&order=oldest",
        limit=measure(tile.threshold_seconds, "seconds"),
        is_over=tile.over_threshold,
        tile=tile,
        chart_limit=tile.threshold_seconds if unit == "seconds" else None,
    )


def _of_rate(rate: Rate, event: str, state: str, since: str, *, is_stale: bool) -> Signal:
    return Signal(
        measure=f"{event}_rate",
        name=f"{event.capitalize()} rate",
        state=state,
        unit="share",
        query=f"event={event}&{since}",
        limit=measure(rate.threshold, "share"),
        is_over=rate.over_threshold,
        rate=rate,
        chart_limit=rate.threshold,
        is_stale=is_stale,
    )
