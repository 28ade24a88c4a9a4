"""A deploy loses no time that both schedules have, and each skipped time is reported once."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.periodic.periodic_jobs import PeriodicJob
from fencewatch.workitems.jobs.producer import Call, submit
from fencewatch.workitems.jobs.registration import job_type_table
from tests.factories.periodic import LAST, LAST_KEY, NAME, ON_THE_DAY, deploy, tick, years_go_by
from tests.fixtures.cluster import TENANTS

NORTH, _ = TENANTS
ONE: dict[str, Any] = {"cron_tenants": [NORTH]}
WIDER, OTHER = f"0 0,1 {ON_THE_DAY}", f"0 1 {ON_THE_DAY}"
LAST_SECOND = f"59 59 23 {LAST.day - 1} {LAST.month} *"  # before the next time, so a change to it jumps over none
pytestmark = pytest.mark.usefixtures("own_job_types")


def keys(superuser: Any) -> list[str]:
    return [key for (key,) in superuser.execute("SELECT right(operation_id, 20) FROM work_item ORDER BY 1")]


def skips(superuser: Any) -> list[tuple[str, int]]:
    (skipped,) = superuser.execute("SELECT skipped FROM schedule_histories() WHERE job_type = %s", [NAME]).fetchone()
    return [(skip["reason"], skip["count"]) for skip in skipped or ()]


def years_before(years: int) -> str:
    return f"{LAST.replace(year=LAST.year - years):%FT%TZ}"


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param([{"cron": OTHER}, {"cron": WIDER}], id="several changes"),
        pytest.param([{"cron": OTHER}, {}], id="rollback"),
        pytest.param([{"cron": WIDER, "name": "billing.renamed", "former_names": [NAME]}], id="rename"),
    ],
)
def test_a_time_of_both_schedules_runs_after_deploys(superuser: Any, changes: list[dict[str, Any]]) -> None:
    old = deploy(**ONE)
    years_go_by(superuser, "1 year")
    for change in changes:
        code = deploy(**ONE | change)
        job_type_table.sync(code)
    for _ in range(2):
        tick(code, changes[-1].get("name", NAME))
        tick(old)
    assert (keys(superuser), skips(superuser)) == ([LAST_KEY], [])


def test_a_missed_time_runs_for_the_tenants_of_the_new_release(superuser: Any) -> None:
    deploy()
    years_go_by(superuser, "1 year")
    tick(deploy(cron_tenants="all"))
    assert keys(superuser) == [LAST_KEY] * 2


def test_a_time_that_ran_is_not_given_to_the_tenants_of_the_new_release(superuser: Any) -> None:
    old = deploy(**ONE)
    years_go_by(superuser, "1 year")
    tick(old)
    tick(deploy(cron=WIDER, cron_tenants="all"))
    assert (keys(superuser), skips(superuser)) == ([LAST_KEY], [])


def test_a_time_of_the_old_schedule_is_reported_and_stays_skipped_after_a_rollback(superuser: Any, caplog: Any) -> None:
    old = deploy(**ONE)
    years_go_by(superuser, "1 year")
    tick(deploy(cron=LAST_SECOND, **ONE))
    job_type_table.sync(old)
    tick(old)
    assert (keys(superuser), skips(superuser)) == ([], [("changed", 1)])
    assert caplog.text.count(f"is not enqueued for {LAST_KEY}") == 1


@pytest.mark.parametrize("is_held", [False, True])
def test_times_beyond_the_catch_up_are_reported_once(superuser: Any, caplog: Any, is_held: bool) -> None:
    code = deploy(**ONE)
    years_go_by(superuser)
    if is_held:
        job_type_table.hold(NAME, until=datetime.now(UTC) + timedelta(days=1), reason="the bank is closed")
        tick(code)
        job_type_table.release_hold(NAME)
    tick(code)
    tick(code)
    assert (keys(superuser), skips(superuser)) == ([LAST_KEY], [("missed", 2)])
    (record,) = caplog.records
    assert record.levelname == "WARNING"
    assert [years_before(years) in record.message for years in range(4)] == [False, True, True, False]


def test_a_time_that_a_user_has_enqueued_is_not_reported(superuser: Any) -> None:
    code = deploy(**ONE)
    years_go_by(superuser)
    call = Call(operation_id=f"{NAME}/{years_before(1)}", job_type=NAME, body=b'{"version":1}')
    submit([call], tenant=NORTH, using="worker")
    tick(code)
    assert skips(superuser) == [("missed", 1)]


def test_all_times_from_before_a_failover_are_reported_as_perhaps_run(superuser: Any) -> None:
    code = deploy(**ONE)
    years_go_by(superuser)
    superuser.execute("UPDATE periodic_job SET timeline = timeline - 1")
    tick(code)
    assert (keys(superuser), skips(superuser)) == ([], [("failover", 3)])


def test_of_two_workers_that_find_the_same_gap_one_logs_it(superuser: Any, caplog: Any, monkeypatch: Any) -> None:
    code = deploy(**ONE)
    years_go_by(superuser)
    slow = PeriodicJob(code[NAME])
    report = slow._report

    def report_second(*arguments: Any, **options: Any) -> None:
        tick(code)
        report(*arguments, **options)

    monkeypatch.setattr(slow, "_report", report_second)
    slow.enqueue_due()
    assert len(caplog.records) == 1


def test_progress_needs_the_definition_in_force_and_a_past_time(superuser: Any) -> None:
    code = deploy(**ONE)
    tick(code)
    note = "SELECT fencewatch.note_handled(%s, %s, NULL, clock_timestamp() + %s, NULL)"
    cases = [("other", 0), (code[NAME].fingerprint, 1), (code[NAME].fingerprint, 0)]
    answers = [fetch_value(note, [NAME, [one], timedelta(hours=hours)], using="worker") for one, hours in cases]
    assert answers == [False, False, True]


def test_a_worker_of_an_earlier_release_sees_a_changed_schedule_start_at_its_deploy(superuser: Any) -> None:
    deploy(**ONE)
    years_go_by(superuser)
    (before,) = superuser.execute("SELECT clock_timestamp()").fetchone()
    job = deploy(cron=WIDER, **ONE)[NAME]
    poll = "SELECT since FROM fencewatch.poll_schedule(%s, %s, NULL)"
    assert fetch_value(poll, [NAME, [job.fingerprint]], using="worker") > before
