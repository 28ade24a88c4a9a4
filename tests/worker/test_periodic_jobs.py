"""Each scheduled time is enqueued once for each of its tenants: across deploys, downtime, holds and retention."""

import logging
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.features.duplicates.tasks import find_twins
from fencewatch.workitems.features.periodic import periodic_jobs
from fencewatch.workitems.features.periodic.periodic_jobs import PeriodicJob, Timer
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.producer import Call, submit
from fencewatch.workitems.jobs.registration import job_type_table
from tests.factories.deploys import release
from tests.factories.jobs import define_and_sync, run_once
from tests.factories.periodic import LAST, LAST_KEY, NAME, ON_THE_DAY, YEARLY, deploy, nothing, tick, years_go_by
from tests.factories.restores import restore, suspend
from tests.factories.tombstones import age_items, hour_goes_by, retire
from tests.fixtures.cluster import TENANTS

NORTH, SOUTH = TENANTS
ONE: dict[str, Any] = {"cron_tenants": [NORTH]}
pytestmark = pytest.mark.usefixtures("own_job_types")


def items(superuser: Any) -> list[tuple[str, str]]:
    assert superuser.execute("SELECT FROM enqueue_conflict").rowcount == 0
    return sorted(superuser.execute("SELECT tenant_id, operation_id FROM work_item").fetchall())


def of_last_time(*tenants: str) -> list[tuple[str, str]]:
    return [(tenant, f"{NAME}/{LAST_KEY}") for tenant in tenants]


def begin_erasure(superuser: Any, tenant: str) -> None:
    superuser.execute("UPDATE tenant SET erased_since = now() WHERE tenant_id = %s", [tenant])


def test_a_first_deploy_does_not_run_the_past_and_downtime_only_its_latest_time(superuser: Any) -> None:
    years_go_by(superuser)
    code = deploy(**ONE)
    tick(code)
    assert items(superuser) == []
    years_go_by(superuser)
    tick(code)
    tick(code)
    assert items(superuser) == of_last_time(NORTH)


def test_the_handler_gets_its_arguments_and_its_time_in_its_zone(superuser: Any) -> None:
    seen = []

    def close(work: Any, fee: Decimal, days: int = 7) -> None:
        seen.append((f"{work.scheduled_at:%m-%d %H:%M%z}", fee, days))

    async def close_async(work: Any) -> None:
        seen.append(work.scheduled_at.isoformat())

    code = deploy(close, timezone="Asia/Kolkata", cron_arguments={"fee": Decimal("1.50")}, **ONE)
    other = deploy(close_async, "billing.other", **ONE)
    years_go_by(superuser)
    for name, jobs in ((NAME, code), ("billing.other", other)):
        tick(jobs, name)
        run_once(jobs[name])
    assert seen == [(f"{LAST:%m-%d} 00:00+0530", Decimal("1.50"), 7), LAST.isoformat()]


def test_the_long_form_takes_the_fields_of_its_payload(superuser: Any) -> None:
    job = define_and_sync(
        Target.E, lambda work: f"n{work.payload['amount']}", cron=YEARLY, cron_arguments={"amount": 5}, **ONE
    )
    years_go_by(superuser)
    tick({NAME: job})
    run_once(job)
    assert superuser.execute("SELECT outcome_code FROM work_item").fetchall() == [("n5",)]


def test_a_time_is_not_repeated_after_retention_has_removed_its_item(superuser: Any) -> None:
    code = deploy(**ONE)
    years_go_by(superuser)
    tick(code)
    run_once(code[NAME])
    age_items(superuser)
    retire()
    hour_goes_by(superuser)
    assert retire() == (0, 1)
    tick(code)
    assert items(superuser) == []


@pytest.mark.parametrize(
    "change", [{"cron": f"{YEARLY}/1"}, {"timezone": "Atlantic/Reykjavik"}, {"cron_arguments": {"days": 2}}]
)
def test_a_time_is_not_repeated_by_another_schedule_zone_or_argument(superuser: Any, change: Any) -> None:
    old = deploy(**ONE)
    years_go_by(superuser)
    tick(old)
    new = deploy(**ONE, **change)
    years_go_by(superuser)
    superuser.execute("UPDATE periodic_job SET closed_until = NULL")  # only the key is left to prevent it
    tick(new)
    assert items(superuser) == of_last_time(NORTH)


@pytest.mark.parametrize("change", [{"cron": f"0 1 {ON_THE_DAY}"}, {"timezone": "Asia/Tokyo"}])
def test_a_changed_schedule_starts_at_its_deploy_and_stops_the_old_workers(superuser: Any, change: Any) -> None:
    old = deploy(**ONE)
    years_go_by(superuser)
    tick(deploy(**ONE | change))
    years_go_by(superuser)
    tick(old)
    assert items(superuser) == []


@pytest.mark.parametrize("change", [{"lease": 5}, {"cron": f"0 0,1 {ON_THE_DAY}"}, {"timezone": "Atlantic/Reykjavik"}])
def test_a_time_that_is_missed_during_another_deploy_is_enqueued(superuser: Any, change: Any) -> None:
    deploy(**ONE)
    years_go_by(superuser)
    tick(deploy(**ONE | change))
    assert items(superuser) == of_last_time(NORTH)


def test_a_removed_schedule_stops_and_does_not_catch_up_when_it_returns(superuser: Any) -> None:
    old = deploy(**ONE)
    years_go_by(superuser)
    deploy(cron=None)
    tick(old)
    assert superuser.execute("SELECT FROM periodic_job").rowcount == 0
    job_type_table.sync(old)
    tick(old)
    assert items(superuser) == []


def test_a_retired_job_type_loses_its_schedule_until_it_returns(superuser: Any) -> None:
    code = deploy(**ONE)
    years_go_by(superuser)
    for is_retired in (True, False):
        execute("SELECT fencewatch.mark_retired(%s, %s)", [NAME, is_retired], using="owner")
        tick(code)
        assert superuser.execute("SELECT FROM periodic_job").rowcount == (not is_retired)
    assert items(superuser) == []


@pytest.mark.parametrize("order", [(NAME, "billing.renamed"), ("billing.renamed", NAME), ("billing.renamed",)])
def test_the_names_of_a_renamed_job_share_their_times(superuser: Any, order: tuple[str, ...]) -> None:
    codes = {NAME: deploy(**ONE)}
    years_go_by(superuser)
    codes["billing.renamed"] = deploy(name="billing.renamed", former_names=[NAME], **ONE)
    for name in order:
        tick(codes[name], name)
        assert items(superuser) == of_last_time(NORTH)


@pytest.mark.parametrize("why", ["hold", "suspension"])
def test_a_stopped_job_type_gets_only_its_latest_time_and_only_afterwards(superuser: Any, why: str) -> None:
    periodic = PeriodicJob(deploy(harmless=True, **ONE)[NAME])
    years_go_by(superuser)
    if why == "hold":
        job_type_table.hold(NAME, until=datetime.now(UTC) + timedelta(days=1), reason="the bank is closed")
    else:
        suspend(superuser)
    periodic.enqueue_due()
    assert items(superuser) == []
    if why == "hold":
        job_type_table.release_hold(NAME)
    else:
        restore()
    periodic.enqueue_due()
    assert items(superuser) == of_last_time(NORTH)


@pytest.mark.parametrize("safe", [{}, {"harmless": True}, {"same_database": True}])
def test_a_time_from_before_a_failover_is_enqueued_only_if_a_repeat_is_safe(
    superuser: Any, safe: Any, caplog: pytest.LogCaptureFixture
) -> None:
    periodic = PeriodicJob(deploy(**ONE, **safe)[NAME])
    years_go_by(superuser)
    superuser.execute("UPDATE periodic_job SET timeline = timeline - 1")
    periodic.enqueue_due()
    periodic.enqueue_due()
    assert items(superuser) == (of_last_time(NORTH) if safe else [])
    assert caplog.text.count(f"is not enqueued for {LAST_KEY}") == (not safe)
    superuser.execute("UPDATE periodic_job SET timeline_since = timeline_since - interval '2 years'")
    PeriodicJob(periodic.job).enqueue_due()
    assert items(superuser) == of_last_time(NORTH)


def test_times_overlap_with_a_running_one_and_are_no_suspected_duplicates(superuser: Any) -> None:
    code = deploy(cron="*/20 * * * * *", **ONE)
    earlier = Call(operation_id=f"{NAME}/2020-01-01T00:00:00Z", job_type=NAME, body=b'{"version":1}')
    submit([earlier], tenant=NORTH, using="worker")
    assert protocol.claim(job_type=NAME, worker="host/1/aaaa")
    years_go_by(superuser)
    tick(code)
    states = superuser.execute("SELECT state, count(*) FROM work_item GROUP BY 1 ORDER BY 1").fetchall()
    assert states == [("claimed", 1), ("queued", 3)]
    find_twins()
    assert superuser.execute("SELECT FROM twin").rowcount == 0
    submit([Call(operation_id=f"{NAME}/{key}", job_type=NAME, body=earlier.body) for key in "ab"], tenant=NORTH)
    find_twins()
    assert superuser.execute("SELECT FROM twin").rowcount == 1


def test_without_cron_tenants_it_needs_exactly_one_tenant(superuser: Any, caplog: pytest.LogCaptureFixture) -> None:
    periodic = PeriodicJob(deploy()[NAME])
    years_go_by(superuser)
    periodic.enqueue_due()
    periodic.enqueue_due()
    assert items(superuser) == []
    assert [(one.levelno, 'cron_tenants="all"' in one.message) for one in caplog.records] == [(logging.ERROR, True)]
    begin_erasure(superuser, NORTH)
    periodic.enqueue_due()
    assert items(superuser) == of_last_time(SOUTH)


def test_all_tenants_are_those_that_existed_at_the_time_and_are_not_erased(
    superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(periodic_jobs, "TENANTS_AT_ONCE", 1)
    code = deploy(cron_tenants="all")
    add = "SELECT fencewatch.add_tenant(%s, '', sha256('a') || sha256('b'), sha256('c') || sha256('d'))"
    for tenant in ("erased", "fencewatch-drill-1"):
        execute(add, [tenant], using="owner")
    years_go_by(superuser)
    execute(add, ["new"], using="owner")
    begin_erasure(superuser, "erased")
    tick(code)
    assert items(superuser) == of_last_time(NORTH, SOUTH)


def test_an_unknown_tenant_stops_no_other_and_a_newly_named_one_gets_no_past_time(
    superuser: Any, caplog: pytest.LogCaptureFixture
) -> None:
    code = deploy(cron_tenants=[NORTH, "misspelt"])
    years_go_by(superuser)
    tick(code)
    assert "names a tenant in cron_tenants that does not exist" in caplog.text
    assert "misspelt" not in caplog.text
    tick(deploy(cron_tenants=[NORTH, SOUTH]))
    assert items(superuser) == of_last_time(NORTH)


def test_a_worker_that_fails_between_two_tenants_leaves_the_rest_to_the_next(
    superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def submit_and_fail(*arguments: Any, **options: Any) -> None:
        submit(*arguments, **options)
        raise ConnectionError

    code = deploy(cron_tenants="all")
    years_go_by(superuser)
    with monkeypatch.context() as patch:
        patch.setattr(periodic_jobs, "submit", submit_and_fail)
        with pytest.raises(ConnectionError):
            tick(code)
    assert len(items(superuser)) == 1
    tick(code)
    assert items(superuser) == of_last_time(NORTH, SOUTH)


def test_the_database_refuses_a_time_in_its_future(superuser: Any) -> None:
    job = deploy(**ONE)[NAME]
    ask = "SELECT fencewatch.unscheduled_tenants(%s, %s, NULL, clock_timestamp() + %s, 'key', false)"
    assert len(fetch_value(ask, [NAME, [job.fingerprint], timedelta(0)], using="worker")) == 2
    assert fetch_value(ask, [NAME, [job.fingerprint], timedelta(hours=1)], using="worker") is None
    execute("SELECT fencewatch.note_scheduled(%s, now() + interval '1 hour')", [NAME], using="worker")
    assert superuser.execute("SELECT last_at FROM periodic_job").fetchall() == [(None,)]


def test_a_worker_without_periodic_jobs_starts_no_thread() -> None:
    timer = Timer(release(nothing).values())
    timer.start()
    assert timer.ident is None


def test_tenants_and_arguments_reach_neither_the_table_of_job_types_nor_the_audit_log(superuser: Any) -> None:
    deploy(lambda work, days: None, cron_arguments={"days": "canary"}, **ONE)
    query = "SELECT t::text FROM job_type t UNION ALL SELECT e::text FROM audit_entry e WHERE verb = 'job_type_put'"
    text = str(superuser.execute(query).fetchall())
    assert YEARLY in text
    assert NORTH not in text
    assert "canary" not in text
