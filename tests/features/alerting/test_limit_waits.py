"""Work that only waits for a limit raises no alarm. Work that the limits admit, and nobody claims, still does."""

import re
from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.features.alerting.metrics.exposition import exposition
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.features.alerting.notifications.health import health_problems, problems_to_notify
from fencewatch.workitems.queries.overview.overview import overview
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, row
from tests.factories.limit_waits import drain, limit
from tests.factories.many_items import fill
from tests.factories.readers import EVERYBODY, NORTH, SOUTH, reading_as
from tests.factories.worker_reports import pass_minutes, report, wait_minutes

ONE = {"by": "job_type", "most": 1}
ONE_EACH = {"by": "tenant", "most": 1}
ALL = {"overview", "tile", "notification", "metric"}


def metric(name: str, labels: str = "") -> float:
    found = re.search(rf'^fencewatch_{name}{{job_type="test.job"{labels}}} (\S+)$', exposition(), re.MULTILINE)
    assert found
    return float(found[1])


def alarms(user_id: int = EVERYBODY) -> set[str]:
    """The places that report waiting work to this user. Metrics have no tenant."""
    with reading_as(user_id) as person:
        raised = {
            "overview": health_problems(person.scope),
            "tile": overview(person.scope).tile("queued").over_threshold,
        }
    raised["notification"] = problems_to_notify(person.scope.tenants, using="keeper")
    raised["metric"] = user_id == EVERYBODY and metric("queue_age_seconds") > 300
    return {place for place, is_raised in raised.items() if is_raised}


@pytest.fixture
def running(people: tuple[str, str], superuser: Any) -> protocol.Claim:
    """The claim of the one item that may run. Another of the same tenant has waited behind it for an hour."""
    enqueue(people[0], "runs")
    claim = claim_one()
    enqueue(people[0], "waits")
    wait_minutes(superuser, 60)
    report()
    assert alarms() == ALL
    return claim


def test_a_full_limit_raises_no_alarm_even_if_workers_are_too_busy_to_record_it(running: Any) -> None:
    limit(ONE)
    assert alarms() == alarms(NORTH) == set()


def test_a_place_that_has_just_come_free_raises_none_until_it_stays_unused(running: Any, superuser: Any) -> None:
    limit(ONE)
    drain(superuser, seconds_ago=2)
    protocol.complete(running, outcome_code="done")
    assert alarms() == alarms(NORTH) == set()
    drain(superuser, seconds_ago=360)
    assert (alarms(), alarms(NORTH)) == (ALL, ALL - {"metric"})
    assert 360 <= metric("queue_age_seconds") < 600, "the hour behind the limit does not count"


def test_a_limited_job_type_whose_workers_are_gone_raises_the_alarm(running: Any, superuser: Any) -> None:
    limit(ONE)
    drain(superuser, seconds_ago=360)
    report(types={"other.job": "test"})
    assert alarms() == ALL
    with reading_as(NORTH) as person:
        assert [one.kind for one in health_problems(person.scope)] == ["no_code"]


def test_one_tenants_full_limit_excuses_only_its_own_work(
    running: Any, people: tuple[str, str], superuser: Any
) -> None:
    limit(ONE_EACH)
    enqueue(people[1])
    wait_minutes(superuser, 10)
    assert (alarms(NORTH), alarms(SOUTH), alarms()) == (set(), ALL - {"metric"}, ALL)


def test_a_user_cannot_ask_whether_another_tenants_limit_is_full(running: Any, people: tuple[str, str]) -> None:
    limit(ONE_EACH)
    waits = row(people[0], "waits")
    sql = "SELECT fencewatch.admitted_since('test.job', %(available_at)s, %(tenant_digest)s) > %(available_at)s"
    for user_id, sees in ((NORTH, True), (SOUTH, False)):
        with reading_as(user_id):
            assert fetch_value(sql, waits, using="default") is sees
            found = fetch_all("SELECT FROM fencewatch.limit_waits(ARRAY[%(op_digest)s])", waits, using="default")
            assert len(found) == sees


def test_the_queue_that_a_removed_limit_leaves_gets_five_minutes(running: Any, superuser: Any) -> None:
    drain(superuser, seconds_ago=60)
    assert alarms() == {"tile"}, "without any limit, the tile shows the plain age"


def test_a_long_queue_behind_a_limit_hides_no_other_job_type(people: tuple[str, str], superuser: Any) -> None:
    fill(superuser, rows=21_000)
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET state = 'queued', lease_owner = NULL, lease_expires_at = NULL, attempts = 0,"
            " available_at = now() - interval '1 day'"
        )
    assert superuser.execute("SELECT count(*) FROM work_item WHERE tenant_id = %s", people[:1]).fetchone()[0] > 10_001
    limit(ONE)
    drain(superuser)
    enqueue(people[0], "other", job_type=add_job_type("other.job"))
    report(types={"test.job": "test", "other.job": "test"})
    assert alarms(NORTH) == set()
    wait_minutes(superuser, 6)
    with reading_as(NORTH) as person:
        assert [(one.kind, one.job_type, one.waiting) for one in health_problems(person.scope)] == [
            ("late", "other.job", 1)
        ]


@pytest.mark.parametrize(("drained_ago", "minimum", "maximum"), [(None, 3_600, 3_700), (400, 399, 500), (-5, 1, 1)])
def test_wait_times_leave_out_the_wait_for_a_limit(
    running: Any, superuser: Any, drained_ago: int | None, minimum: int, maximum: int
) -> None:
    count()
    before = metric("waited_seconds_sum")
    superuser.execute("DELETE FROM rollup_delta; DELETE FROM rollup")
    claim_one()
    if drained_ago:
        drain(superuser, seconds_ago=drained_ago)
    count()
    assert minimum <= round(metric("waited_seconds_sum") - before, 3) <= maximum
    charted = "SELECT waited FROM rollup_delta UNION ALL SELECT waited FROM rollup WHERE waits > 0"
    assert minimum <= superuser.execute(charted).fetchone()[0] <= maximum


def test_a_takeover_that_waits_for_a_limit_is_not_late(running: Any, superuser: Any) -> None:
    pass_minutes(superuser, 30, "work_item", "lease_expires_at")
    assert metric("stalled_age_seconds", ',why="lease_over"') > 600
    drain(superuser)
    assert metric("stalled_age_seconds", ',why="lease_over"') < 600


def test_a_claim_that_the_limit_refuses_marks_the_end_of_the_wait(running: Any) -> None:
    limit(ONE)
    assert not protocol.claim(job_type="test.job", worker="host/1/aaaa")
    protocol.complete(running, outcome_code="done")
    assert alarms() == set()
