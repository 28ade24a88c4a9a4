"""The times of a cron expression: daylight saving in several zones, missed times, and keys."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from fencewatch.workitems.features.periodic.schedule_history import ScheduleHistory
from fencewatch.workitems.jobs.schedule import Schedule, key_of, time_of

BERLIN, NEW_YORK, LORD_HOWE, SANTIAGO = "Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "America/Santiago"
CHANGES = [  # each in UTC
    (BERLIN, "2027-03-28T01:00Z"),
    (BERLIN, "2027-10-31T01:00Z"),
    (NEW_YORK, "2027-03-14T07:00Z"),
    (NEW_YORK, "2027-11-07T06:00Z"),
    (LORD_HOWE, "2027-10-02T15:30Z"),
    (LORD_HOWE, "2027-04-03T15:00Z"),
    (SANTIAGO, "2025-09-07T04:00Z"),  # at midnight
    (SANTIAGO, "2025-04-06T03:00Z"),
]
at = datetime.fromisoformat


def times(schedule: Schedule, since: datetime, until: datetime) -> list[datetime]:
    found = []
    while (following := schedule.next_after(since)) and following <= until:
        found.append(since := following)
    return found


@pytest.mark.parametrize(
    ("zone", "cron", "start", "expected"),
    [
        # The clocks skip the time: it is enqueued when they have jumped.
        (BERLIN, "30 2 * * *", "2027-03-27T12:00", "28 03:00+0200, 29 02:30+0200"),
        (BERLIN, "0,30 2,3 * * *", "2027-03-27T12:00", "28 03:00+0200, 28 03:30+0200, 29 02:00+0200"),
        (BERLIN, "15 30 2 * * *", "2027-03-27T12:00", "28 03:00+0200, 29 02:30+0200"),
        (NEW_YORK, "30 2 * * *", "2027-03-13T12:00", "14 03:00-0400, 15 02:30-0400"),
        (LORD_HOWE, "15 2 * * *", "2027-10-02T12:00", "03 02:30+1100, 04 02:15+1100"),
        (SANTIAGO, "0 0 * * *", "2025-09-06T12:00", "07 01:00-0300, 08 00:00-0300"),
        ("Pacific/Apia", "0 6 * * *", "2011-12-29T12:00", "31 00:00+1400, 31 06:00+1400"),
        # The time occurs twice: only the first counts.
        (BERLIN, "30 2 * * *", "2027-10-30T12:00", "31 02:30+0200, 01 02:30+0100"),
        (BERLIN, "15 30 2 * * *", "2027-10-30T12:00", "31 02:30+0200, 01 02:30+0100"),
        (NEW_YORK, "30 1 * * *", "2027-11-06T12:00", "07 01:30-0400, 08 01:30-0500"),
        (LORD_HOWE, "45 1 * * *", "2027-04-03T12:00", "04 01:45+1100, 05 01:45+1030"),
        (SANTIAGO, "30 23 * * *", "2025-04-05T12:00", "05 23:30-0300, 06 23:30-0400"),
        # A star in the minute or the hour follows the clock.
        (BERLIN, "30 * * * *", "2027-03-28T01:00", "28 01:30+0100, 28 03:30+0200"),
        (BERLIN, "30 * * * *", "2027-10-31T01:45", "31 02:30+0200, 31 02:30+0100, 31 03:30+0100"),
        (BERLIN, "*/30 2 * * *", "2027-03-27T12:00", "29 02:00+0200, 29 02:30+0200"),
        (LORD_HOWE, "0 * * * *", "2027-10-03T00:30", "03 01:00+1030, 03 03:00+1100"),
        (LORD_HOWE, "45 * * * *", "2027-04-04T01:00", "04 01:45+1100, 04 01:45+1030, 04 02:45+1030"),
        (LORD_HOWE, "*/30 3 * * *", "2027-10-03T00:45", "03 03:00+1100, 03 03:30+1100"),
    ],
)
def test_times_at_a_change_of_the_clocks(zone: str, cron: str, start: str, expected: str) -> None:
    since = at(start).replace(tzinfo=ZoneInfo(zone)).astimezone(UTC)
    found = times(Schedule(cron=cron, timezone=zone), since, since + timedelta(days=3))
    shown = [f"{time.astimezone(ZoneInfo(zone)):%d %H:%M%z}" for time in found]
    assert shown[: expected.count(",") + 1] == expected.split(", ")


@pytest.mark.parametrize(("zone", "change"), CHANGES)
def test_every_minute_stays_every_minute(zone: str, change: str) -> None:
    start, end = at(change) - timedelta(minutes=70), at(change) + timedelta(minutes=70)
    assert start.astimezone(ZoneInfo(zone)).utcoffset() != end.astimezone(ZoneInfo(zone)).utcoffset()
    assert times(Schedule(cron="* * * * *", timezone=zone), start, end) == [
        start + timedelta(minutes=minutes) for minutes in range(1, 141)
    ]


@pytest.mark.parametrize(("zone", "change"), CHANGES)
@pytest.mark.parametrize("cron", ["15,45 0-3,23 * * *", "20 * * * *", "*/25 1,2 * * *"])
def test_workers_agree_on_the_times_whenever_they_start(zone: str, change: str, cron: str) -> None:
    schedule, start = Schedule(cron=cron, timezone=zone), at(change) - timedelta(days=2)
    every = times(schedule, start, at(change) + timedelta(days=2))
    for minutes in range(-90, 91, 10):
        now = at(change) + timedelta(minutes=minutes)
        assert schedule.next_after(now) == min(time for time in every if time > now)
        assert schedule.latest(since=start, until=now) == max(time for time in every if time <= now)


@pytest.mark.parametrize(
    ("cron", "since", "now", "expected"),
    [
        ("0 6 * * *", "03-01T05:00:00", "03-01T05:59:59.999", []),
        ("0 6 * * *", "03-01T05:00:00", "03-01T06:00:00", ["03-01T06:00:00"]),
        ("0 6 * * *", "03-01T06:00:00", "03-01T07:00:00", []),
        ("0 6 * * *", "03-01T06:00:00.5", "03-01T06:00:00.7", []),
        ("0 6 * * *", "03-01T05:59:59.5", "03-01T07:00:00", ["03-01T06:00:00"]),
        ("0 6 * * *", "03-01T05:00:00", "03-09T05:00:00", ["03-08T06:00:00"]),
        ("0 6 * * *", "03-09T05:00:00", "03-01T07:00:00", []),  # the database's clock was set back
        ("* * * * *", "03-01T05:00:00", "03-09T05:00:30", ["03-09T05:00:00"]),
        ("*/30 * * * * *", "03-01T05:00:00", "03-09T05:00:40", ["03-09T05:00:00", "03-09T05:00:30"]),
        ("* * * * 1 *", "01-01T00:00:00", "12-01T00:00:00", ["01-31T23:59:59"]),
    ],
)
def test_the_times_of_the_last_minute_are_due_or_else_the_latest_missed_one(
    cron: str, since: str, now: str, expected: list[str]
) -> None:
    schedule = Schedule(cron=cron, timezone="UTC")
    due = ScheduleHistory(schedule, [{"since": f"2027-{since}Z"}], now=at(f"2027-{now}Z")).due(after=None)
    assert [key_of(time) for time in due] == [f"2027-{time}Z" for time in expected]


def test_a_key_is_the_time_in_utc_and_reads_back_in_the_zone_of_the_job() -> None:
    key = key_of(at("2027-03-01T00:30+01:00"))
    assert key == "2027-02-28T23:30:00Z"
    assert str(time_of(key, Schedule(cron="30 0 * * *", timezone=BERLIN))) == "2027-03-01 00:30:00+01:00"
    assert str(time_of(key, None)) == "2027-02-28 23:30:00+00:00"


@pytest.mark.parametrize("key", ["refund-17", "2027-03-01", "2027-13-01T00:00:00Z", "9999-12-31T23:59:59Z"])
def test_other_keys_are_no_scheduled_time(key: str) -> None:
    assert time_of(key, Schedule(cron="30 0 * * *", timezone=BERLIN)) is None
