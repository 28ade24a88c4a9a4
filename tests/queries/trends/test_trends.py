"""The keeper's rollups, as the charts read them."""

import datetime
from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.queries.overview.overview import overview
from fencewatch.workitems.queries.trends.trends import (
    DAY,
    HOUR,
    MEASURES,
    MONTH,
    NEW_CAUSE,
    OLD_CAUSE,
    PERIODS,
    Marker,
    Period,
    Totals,
    Trends,
    cause_series,
    merged,
    sparklines,
    trends,
)
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, let_leases_run_out, make_item
from tests.factories.readers import BOTH, EVERYBODY, NOBODY, NORTH, SOUTH, reading_as
from tests.factories.rollups import MINUTE, add_minute, add_sampled, end_minute

NOON = datetime.datetime(2026, 3, 3, 12, tzinfo=datetime.UTC)


def read(user_id: int, at: datetime.datetime, period: Period = HOUR, job_type: str = "") -> Trends:
    with reading_as(user_id) as person:
        return trends(person.scope, period, at=at, job_type=job_type)


def last(found: Trends, *measures: str) -> list[float | None]:
    return [found.series(measure)[-1].value for measure in measures]


def roll_up(superuser: Any, at: datetime.datetime) -> None:
    superuser.execute("SELECT roll_up(%s)", [at])


def count_as_of(superuser: Any, minute: datetime.datetime) -> None:
    """Count the new events as if they had all happened in this minute."""
    superuser.execute("DELETE FROM rolled_up")
    count()
    superuser.execute("UPDATE rollup_delta SET minute = %s", [minute])
    superuser.execute("UPDATE rolled_up SET up_to = %s", [minute])


def test_each_user_sees_the_figures_of_their_tenants(people: tuple[str, str], superuser: Any) -> None:
    north, south = people
    add_job_type()
    add_job_type("other.job")
    for state in (State.SUCCEEDED, State.FAILED_TERMINAL, State.QUARANTINED, State.UNKNOWN):
        make_item(state, north, state.value)
    make_item(State.CLAIMED, south, job_type="other.job")
    let_leases_run_out(superuser)
    protocol.complete(claim_one(job_type="other.job"), outcome_code="done")
    make_item(State.CLAIMED, south, "stalls", job_type="other.job")
    enqueue(south, "waits", job_type="canary-of-a-producer")
    enqueue(south, "later")
    count_as_of(superuser, NOON)
    at = NOON + MINUTE
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = %s WHERE state = 'claimed'", [NOON])
        superuser.execute("UPDATE work_item SET available_at = %s WHERE operation_id = 'waits'", [NOON])
        superuser.execute("UPDATE work_item SET available_at = '2999-01-01' WHERE operation_id = 'later'")
        superuser.execute("UPDATE work_item SET updated_at = %s WHERE state = 'unknown'", [at - 10 * MINUTE])
    roll_up(superuser, at)
    roll_up(superuser, at + MINUTE / 2)

    for period in PERIODS.values():
        assert {user: last(read(user, at, period), *MEASURES[:-1]) for user in (NORTH, SOUTH, BOTH, EVERYBODY)} == {
            NORTH: [0, 600, 1 / 4, 0, 2, 0],
            SOUTH: [1, 0, 0, 1 / 3, 1, 1],
            BOTH: [1, 600, 1 / 5, 1 / 7, 3, 1],
            EVERYBODY: [1, 600, 1 / 5, 1 / 7, 3, 1],
        }
    (waited,) = superuser.execute("SELECT avg(seconds) FROM work_event WHERE verb = 'claim'").fetchone()
    assert last(read(EVERYBODY, at), "wait") == [pytest.approx(waited)]
    assert last(read(EVERYBODY, at, job_type="other.job"), "stalled", "throughput", "backlog") == [1, 1, 0]
    assert last(read(SOUTH, at, job_type="unregistered"), "backlog", "wait") == [1, None]
    assert last(read(NOBODY, at), *MEASURES) == [0, 0, None, None, 0, 0, None]
    with reading_as(NORTH) as person:
        assert sparklines(person.scope, at=at) == trends(person.scope, HOUR, at=at)
        for table in ("rollup", "cause_rollup"):
            seen = fetch_value(f"SELECT array_agg(DISTINCT tenant_digest) FROM fencewatch.{table}", using="default")
            assert seen == list(person.scope.tenants)


def test_a_minute_without_a_sample_is_a_gap_and_a_quiet_one_is_zero(people: tuple[str, str], superuser: Any) -> None:
    assert read(NORTH, NOON).is_late
    for minutes in (0, 1, 2, 5):
        roll_up(superuser, NOON + minutes * MINUTE)
    found = read(NORTH, NOON + 6 * MINUTE)
    assert [point.value for point in found.series("stalled")[-7:]] == [None, 0, 0, None, None, 0, None]
    assert (found.recorded_since, found.recorded_until, found.is_late) == (NOON, NOON + 5 * MINUTE, False)
    assert read(NORTH, NOON + 9 * MINUTE).is_late
    assert superuser.execute("SELECT count(*) FROM rollup").fetchone() == (0,)


def test_a_long_bucket_keeps_the_peak_and_old_buckets_go(people: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(people[0])
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET available_at = %s", [NOON])
    for minutes in range(3):
        roll_up(superuser, NOON + minutes * MINUTE)
    protocol.complete(claim_one(), outcome_code="done")
    roll_up(superuser, NOON + 3 * MINUTE)
    assert [last(read(NORTH, NOON + 3 * MINUTE, period), "backlog") for period in (HOUR, DAY)] == [[0], [1]]
    for days, kept in ((0.5, [15, 120, 360]), (6.9, [120, 360]), (29.9, [360]), (31, None)):
        roll_up(superuser, NOON + datetime.timedelta(days=days))
        assert superuser.execute("SELECT array_agg(DISTINCT minutes) FROM rollup").fetchone() == (kept,)


def test_a_long_queue_keeps_its_last_count_until_the_next(people: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(people[0])
    at = end_minute(superuser)
    superuser.execute("UPDATE rolled_up SET backlog_due = %s", [at + 3 * MINUTE])
    enqueue(people[0], "op-2")
    for minutes in (1, 2, 3):
        roll_up(superuser, at + minutes * MINUTE)
    assert [point.value for point in read(EVERYBODY, at + 3 * MINUTE).series("backlog")[-4:]] == [1, 1, 1, 2]


def test_throughput_of_an_unfinished_bucket_counts_its_minutes_so_far(people: tuple[str, str], superuser: Any) -> None:
    add_sampled(superuser, NOON - 60 * MINUTE, NOON + 10 * MINUTE)
    add_minute(superuser, NOON, people[0], finished=50)
    add_minute(superuser, NOON - MINUTE, people[0], finished=120)
    assert [point.value for point in read(NORTH, NOON + 10 * MINUTE, MONTH).series("throughput")[-3:]] == [None, 2, 5]


def test_each_cause_of_the_overview_has_a_series(people: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    for state in (State.FAILED_TERMINAL, State.QUARANTINED, State.UNKNOWN, State.CLAIMED):
        for tenant in people:
            make_item(state, tenant, state.value)
    let_leases_run_out(superuser)
    at = end_minute(superuser)
    for user_id, items in ((NORTH, 1), (BOTH, 2), (EVERYBODY, 2)):
        with reading_as(user_id) as person:
            causes = overview(person.scope).causes
            first_seen = {(one.state, one.facts.name, one.because, one.fault): one.since for one in causes}
            first_seen["unknown", "test.job", "", ""] = at - 180 * MINUTE
            found = cause_series(person.scope, first_seen, at=at)
        assert {key[0]: (series[-1].until - series[-1].since, series[-1].value) for key, series in found.items()} == {
            "unknown": (OLD_CAUSE.step, items),
            **dict.fromkeys(("stalled", "quarantined", "failed_terminal"), (NEW_CAUSE.step, items)),
        }
        assert {series[0].value for series in found.values()} == {None}


def test_the_database_keeps_the_periods_that_charts_show(superuser: Any) -> None:
    for steps, periods in (("rollup_steps", PERIODS.values()), ("cause_steps", (NEW_CAUSE, OLD_CAUSE))):
        assert superuser.execute(f"SELECT * FROM {steps}()").fetchall() == [(p.minutes, p.buckets) for p in periods]


def test_shards_add_up_and_a_missing_sample_of_one_is_a_gap() -> None:
    def shard(first: int, minutes: list[int], **figures: Any) -> Trends:
        return Trends(
            at=NOON + 3 * MINUTE,
            period=HOUR,
            totals={NOON + minute * MINUTE: Totals(**figures) for minute in minutes},
            recorded_since=NOON + first * MINUTE,
            recorded_until=NOON + (minutes[-1] + 1) * MINUTE,
            markers=(Marker(kind="release", at=NOON + first * MINUTE, release="2.0"),),
        )

    both = merged([shard(0, [0, 1, 2], claims=3, unknown_age=5), shard(1, [1], claims=1, takeovers=1, unknown_age=9)])
    assert [point.value for point in both.series("takeover_rate")[-3:]] == [0, 1 / 4, None]
    assert [point.value for point in both.series("unknown_age")[-3:]] == [5, 9, None]
    assert (both.recorded_until, [marker.at for marker in both.markers]) == (NOON + 2 * MINUTE, [NOON])
