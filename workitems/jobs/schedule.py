"""The schedule of a periodic job: its scheduled times, their keys, and the rules for daylight saving."""

import hashlib
import re
from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Literal
from zoneinfo import ZoneInfo

LATE = timedelta(minutes=1)  # a time that is older counts as missed
HORIZON_YEARS = 50
_KEY = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", re.ASCII)


@dataclass(frozen=True, kw_only=True, slots=True)
class Schedule:
    """A cron expression in a time zone, with the tenants and the payload of the items. All its times are in UTC."""

    cron: str
    timezone: str
    tenants: tuple[str, ...] | Literal["all"] | None = None  # None: the only tenant
    body: bytes = b""

    @property
    def row(self) -> dict[str, str]:
        """Return the value of the column `job_type.schedule`, which has neither tenant ids nor arguments."""
        tenants = "one" if self.tenants is None else "all" if self.tenants == "all" else "named"
        return {"cron": self.cron, "timezone": self.timezone, "tenants": tenants}

    @property
    def usage(self) -> dict[str, Any]:
        """Return what the job type's fingerprint covers beside `row`."""
        return {"cron_tenants": self.tenants, "cron_arguments": hashlib.sha256(self.body).hexdigest()}

    @property
    def is_readable(self) -> bool:
        """Return whether this host knows the expression and the zone. Another may have stored newer ones."""
        from cronsim import CronSim, CronSimError  # only processes with a periodic job load it

        try:
            CronSim(self.cron, datetime.now(ZoneInfo(self.timezone)))
        except CronSimError, LookupError:
            return False
        return True

    def has(self, time: datetime) -> bool:
        """Return whether `time` is a scheduled time."""
        return self.next_after(time - timedelta(seconds=1)) == time

    def next_after(self, moment: datetime) -> datetime | None:
        """Return the first scheduled time after `moment`, or None if there is none within HORIZON_YEARS.

        Raises: cronsim.CronSimError if the expression is invalid.
        """
        from cronsim import CronSim  # only processes with a periodic job load it

        zone = ZoneInfo(self.timezone)
        local = moment.astimezone(zone)
        # Before the clocks go back, some earlier readings of the clock are still to come.
        repeated = local.replace(fold=1).astimezone(UTC) - moment.astimezone(UTC)
        found: list[datetime] = []
        # The parser gets no zone, because it then skips times on the days of a half-hour change, as on Lord Howe.
        for reading in CronSim(self.cron, local.replace(tzinfo=None, fold=0) - repeated):
            times = list(self._times_at(reading, zone))
            found += [time for time in times if time > moment]
            if (times and times[0] > moment) or reading.year > local.year + HORIZON_YEARS:
                break
        return min(found, default=None)

    def latest(self, *, since: datetime, until: datetime) -> datetime | None:
        """Return the last scheduled time after `since` and not after `until`, or None."""

        def has_no_later(second: int) -> bool:
            following = self.next_after(datetime.fromtimestamp(second, UTC))
            return following is None or following > until

        if has_no_later(int(since.timestamp())):
            return None
        seconds = range(int(since.timestamp()), int(until.timestamp()) + 1)
        place = bisect_right(seconds, False, key=has_no_later)
        return datetime.fromtimestamp(seconds[place], UTC)

    def between(self, *, since: datetime, until: datetime) -> Iterator[datetime]:
        """Yield the scheduled times after `since` and not after `until`, oldest first."""
        time = self.next_after(since)
        while time is not None and time <= until:
            yield time
            time = self.next_after(time)

    def _times_at(self, reading: datetime, zone: ZoneInfo) -> Iterator[datetime]:
        """Yield the scheduled times for a reading of the local clock that matches the expression, earliest first.

        As in Debian's cron, a fixed time of day occurs once, and an expression whose minute or hour starts with `*`
        follows the clock.
        """
        is_fixed = not any(field.startswith("*") for field in self.cron.split()[-5:-3])
        first, second = _in_utc(reading, zone)
        while is_fixed and first > second:
            reading = reading.replace(second=0) + timedelta(minutes=1)
            first, second = _in_utc(reading, zone)
        if first <= second:
            yield first
        if first < second and not is_fixed:
            yield second


def _in_utc(reading: datetime, zone: ZoneInfo) -> tuple[datetime, datetime]:
    """Return a local time's first and second occurrence. They are in reverse order if the clocks skip it (PEP 495)."""
    return reading.replace(tzinfo=zone, fold=0).astimezone(UTC), reading.replace(tzinfo=zone, fold=1).astimezone(UTC)


def key_of(time: datetime) -> str:
    """Return the key of a scheduled time, such as `2027-03-01T05:00:00Z`. It depends on no schedule and no zone."""
    return f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"


def time_of(key: str, schedule: Schedule | None) -> datetime | None:
    """Return the scheduled time that a key names, in the schedule's zone. None: it is another kind of key."""
    if not _KEY.fullmatch(key):
        return None
    try:
        return datetime.fromisoformat(key).astimezone(ZoneInfo(schedule.timezone) if schedule else UTC)
    except ValueError, OverflowError:
        return None
