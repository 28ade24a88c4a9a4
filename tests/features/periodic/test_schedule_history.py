"""The times that run and that are reported after a schedule has changed."""

import random
from datetime import UTC, datetime, timedelta

import pytest

from fencewatch.workitems.features.periodic.schedule_history import MOST_COUNTED, ScheduleHistory
from fencewatch.workitems.jobs.schedule import Schedule

MIDNIGHT = datetime(2027, 3, 1, tzinfo=UTC)


def at(hours: float) -> datetime:
    return MIDNIGHT + timedelta(hours=hours)


def history(crons: dict[float, str], now: float) -> ScheduleHistory:
    changes = [{"since": at(since).isoformat(), "cron": cron, "timezone": "UTC"} for since, cron in crons.items()]
    return ScheduleHistory(Schedule(cron=changes[-1]["cron"], timezone="UTC"), changes, now=at(now))


@pytest.mark.parametrize(
    ("hours", "now", "runs", "reported"),
    [
        pytest.param({0: "6", 6.5: "6,18"}, 7, [6], [], id="in both"),
        pytest.param({0: "6", 6.5: "7"}, 6.75, [], [6], id="only in the old"),
        pytest.param({0: "18", 6.5: "6,18"}, 7, [], [], id="only in the new"),
        pytest.param({0: "7", 6.5: "6"}, 8, [], [6], id="moved into the past"),
        pytest.param({0: "7", 6.5: "6"}, 31, [30], [6], id="moved into the past, then downtime"),
        pytest.param({0: "6", 6.25: "9", 6.5: "6,18"}, 7, [6], [], id="several changes"),
        pytest.param({0: "6", 5.5: "7", 6.5: "6"}, 8, [], [6], id="rolled back"),
        pytest.param({0: "2,4,5", 6.5: "2,3,4"}, 7, [4], [2, 5], id="downtime and a change"),
        pytest.param({0: "newer", 5: "6"}, 7, [6], [], id="unreadable"),
    ],
)
def test_a_change_runs_shared_times_and_reports_lost_ones(
    hours: dict[float, str], now: float, runs: list[int], reported: list[int]
) -> None:
    found = history({since: f"0 {hour} * * *" for since, hour in hours.items()}, now)
    due = found.due(after=None)
    assert due == list(map(at, runs))
    assert found.left_out(after=None, due=due) == (list(map(at, reported)), True)
    assert found.left_out(after=at(max(runs + reported, default=0)), due=[]) == ([], True)


@pytest.mark.parametrize(("changed_at", "reported"), [(14.5, [0]), (15.5, [0, 15])])
def test_a_move_to_a_zone_whose_time_has_passed_reports_that_time_too(changed_at: float, reported: list[int]) -> None:
    zones = {-1: "UTC", changed_at: "Asia/Tokyo"}  # its midnight is at 15:00 UTC
    changes = [{"since": at(since).isoformat(), "cron": "0 0 * * *", "timezone": zone} for since, zone in zones.items()]
    found = ScheduleHistory(Schedule(cron="0 0 * * *", timezone="Asia/Tokyo"), changes, now=at(changed_at + 0.25))
    assert found.due(after=None) == []
    assert found.left_out(after=None, due=[]) == (list(map(at, reported)), True)


@pytest.mark.parametrize("seed", range(40))
def test_each_owed_time_runs_or_is_reported_and_no_other_runs(seed: int) -> None:
    chance = random.Random(seed)
    starts = [-0.5, *sorted(hour + 0.5 for hour in chance.sample(range(47), 4))]
    hours = {since: chance.sample(range(24), chance.randint(1, 12)) for since in starts}
    found = history({since: f"0 {','.join(map(str, some))} * * *" for since, some in hours.items()}, 47.75)
    owed = [hour for hour in range(48) if hour % 24 in hours[max(since for since in starts if since < hour)]]
    due = found.due(after=None)
    assert due == [at(hour) for hour in owed if hour % 24 in hours[starts[-1]]][-1:]
    reported, _ = found.left_out(after=None, due=due)
    assert len(set(reported + due)) == len(reported + due) <= len(owed) + 1
    assert set(reported + due) >= set(map(at, owed))


def test_a_long_gap_between_schedules_without_a_shared_time_is_reported_by_its_ends() -> None:
    found = history({0: "1-59/2 * * * *", 9000: "*/2 * * * *"}, 9000.01)
    assert found.due(after=None) == []
    times, is_complete = found.left_out(after=None, due=[])
    assert (times[0], is_complete) == (at(1 / 60), False)
    assert at(9000 - 1 / 60) in times
    assert len(times) <= MOST_COUNTED + 2
