"""Time zones: their names, and what a reading of their clocks means when the clocks change."""

import bisect
import functools
import zoneinfo
from datetime import UTC, datetime, timedelta, tzinfo

_NO_PLACES = {"localtime", "Factory"}  # files of the zone database
_DAY = 1440  # minutes


@functools.cache  # it reads some 600 files
def zone_names() -> dict[str, str]:
    """Return the names of the IANA zones, sorted, by their lower-case spelling."""
    return {name.lower(): name for name in sorted(zoneinfo.available_timezones() - _NO_PLACES)}


def zone_named(name: str) -> tzinfo | None:
    """Return the IANA zone with this name, in any case, or None if there is none."""
    if name.lower() == "utc":
        return UTC
    known = zone_names().get(name.lower())
    return zoneinfo.ZoneInfo(known) if known else None


def in_zone(at: datetime, zone: tzinfo) -> datetime:
    """Convert a time to `zone`, or to UTC if it would leave the years 1 to 9999 there."""
    try:
        return at.astimezone(zone)
    except OverflowError:
        return at.astimezone(UTC)


def abbreviation(at: datetime) -> str:
    """Return the short name of a time's zone, such as `CEST`, or `UTC+05:45` if the zone has none."""
    name = at.tzname() or ""
    return name if name.isalpha() else f"UTC{at:%:z}".removesuffix(":00")


def instants(reading: datetime, zone: tzinfo) -> list[datetime]:
    """Return the times, in `zone`, at which its clocks show the naive `reading`.

    There is none if the clocks skip it, and there are two if they go back over it. Raises: OverflowError.
    """
    candidates = sorted({reading.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1)})
    return [at for at in (one.astimezone(zone) for one in candidates) if at.replace(tzinfo=None) == reading]


def clock_changes(since: datetime, until: datetime, zone: tzinfo) -> list[datetime]:
    """Return the first minute, in `zone`, after each change of its clocks between two whole minutes."""
    start, minutes, found = since.astimezone(UTC), (until - since) // timedelta(minutes=1), []

    def at(minute: int) -> datetime:
        return (start + timedelta(minutes=minute)).astimezone(zone)

    for first in range(0, minutes, _DAY):  # no zone changes twice in a day
        day, before = range(first, min(first + _DAY, minutes) + 1), at(first).utcoffset()
        if at(day[-1]).utcoffset() != before:
            found.append(at(day[bisect.bisect(day, False, key=lambda minute: at(minute).utcoffset() != before)]))
    return found
