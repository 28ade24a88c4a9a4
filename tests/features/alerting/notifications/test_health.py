"""The troubles that are reported: missing workers and schedulers, work that waits too long, and held job types."""

import re
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.features.alerting.notifications.channels import Channel
from fencewatch.workitems.features.alerting.notifications.health import HealthProblem, common_problems, health_problems
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.jobs.registration.job_type_table import hold
from tests.factories.items import add_job_type, enqueue
from tests.factories.many_items import fill
from tests.factories.notice_receivers import Webhook, webhook
from tests.factories.readers import EVERYBODY, NOBODY, NORTH, SOUTH, reading_as
from tests.factories.worker_reports import pass_minutes, report, report_work, wait_minutes
from tests.fixtures.cluster import Cluster, Database


def look(user_id: int = NORTH) -> list[HealthProblem]:
    with reading_as(user_id) as person:
        return list(health_problems(person.scope))


def kinds(user_id: int = NORTH) -> list[str]:
    return [one.kind for one in look(user_id)]


# ---------------------------------------------------------------------------------------------------------------------
# The house
# ---------------------------------------------------------------------------------------------------------------------
def test_without_a_worker_everybody_is_told_since_when(people: tuple[str, str], superuser: Any) -> None:
    (never,) = look()
    assert (never.kind, never.since) == ("no_worker", None)
    report()
    assert [kinds(user) for user in (NORTH, EVERYBODY, NOBODY)] == [[], [], []]
    pass_minutes(superuser, 2)
    (gone,) = look(NOBODY)
    (seen_at,) = superuser.execute("SELECT seen_at FROM worker_presence").fetchone()
    assert (gone.kind, gone.since) == ("no_worker", seen_at)


def test_workers_that_left_are_forgotten_by_those_that_are_there(people: tuple[str, str], superuser: Any) -> None:
    report("host/1")
    pass_minutes(superuser, 11)
    report("host/2")
    assert superuser.execute("SELECT worker FROM worker_presence").fetchall() == [("host/2",)]


def test_missing_wake_ups_are_the_brokers_or_beats_and_only_if_every_worker_misses_them(
    people: tuple[str, str],
) -> None:
    report("host/1", silent=90, answers=True)
    assert kinds() == ["no_beat"]
    report("host/2", silent=70, answers=False)
    assert kinds() == ["no_beat"]  # one of them reaches the broker
    report("host/1", silent=100, answers=False)
    assert kinds() == ["no_broker"]
    report("host/3")
    assert kinds() == []


def test_missing_wake_ups_stop_nothing_that_a_worker_without_celery_runs(people: tuple[str, str]) -> None:
    report("celery/1", silent=90, answers=False)
    assert kinds() == ["no_broker"]
    report_work("host/1")
    assert kinds() == []
    report("celery/2", silent=90, answers=False, types={"test.job": "test", "other.job": "test"})
    assert kinds() == ["no_broker"]


def test_entries_that_nobody_seals_are_said_while_workers_are_woken(people: tuple[str, str], superuser: Any) -> None:
    superuser.execute("ALTER TABLE audit_entry DISABLE TRIGGER USER")
    pass_minutes(superuser, 6, "audit_entry", "at")
    superuser.execute("ALTER TABLE audit_entry ENABLE TRIGGER USER")
    assert kinds() == ["no_worker"]
    report()
    assert kinds() == ["no_seal"]


# ---------------------------------------------------------------------------------------------------------------------
# Job types without a worker
# ---------------------------------------------------------------------------------------------------------------------
def test_a_job_type_that_no_worker_has_is_named_for_a_week(people: tuple[str, str], superuser: Any) -> None:
    def without_worker(minutes: int) -> list[str]:
        pass_minutes(superuser, minutes, "job_type_presence")
        report()  # this worker has test.job
        return [one.title for one in look() + look(NOBODY)]

    add_job_type("other.job")
    assert without_worker(4) == []
    assert without_worker(2) == ["No worker reports other.job"] * 2
    assert without_worker(7 * 24 * 60) == []


def test_job_types_that_lack_a_worker_are_named_together(people: tuple[str, str], superuser: Any) -> None:
    for number in range(7):
        add_job_type(f"other.job-{number}")
    pass_minutes(superuser, 6, "job_type_presence")
    report()
    (unserved,) = look()
    assert unserved.title == f"No worker reports {', '.join(f'other.job-{number}' for number in range(5))} and 2 more"


def test_a_worker_with_another_definition_does_not_serve_a_job_type(people: tuple[str, str], superuser: Any) -> None:
    pass_minutes(superuser, 6, "job_type_presence")
    report(types={"test.job": "another"})
    assert kinds() == ["unserved"]


def test_a_job_type_is_not_named_where_no_worker_runs_or_other_programs_run_it(
    people: tuple[str, str], superuser: Any
) -> None:
    add_job_type("old.job", foreign_claims=True)
    pass_minutes(superuser, 6, "job_type_presence")
    assert kinds() == ["no_worker"]
    report()
    assert kinds() == []


# ---------------------------------------------------------------------------------------------------------------------
# Due work
# ---------------------------------------------------------------------------------------------------------------------
def test_due_work_that_waits_is_said_to_whose_it_is_with_the_reason(people: tuple[str, str], superuser: Any) -> None:
    for number in range(3):
        enqueue(people[0], f"op-{number}")
    report()
    wait_minutes(superuser, 4)
    assert kinds() == []
    wait_minutes(superuser, 2)
    (late,) = look()
    assert (late.kind, late.job_type, late.waiting) == ("late", "test.job", 3)
    assert kinds(SOUTH) == []
    assert kinds(EVERYBODY) == ["late"]
    report(types={"test.job": "another"})
    assert kinds() == ["differs"]
    report(types={})
    assert kinds() == kinds(EVERYBODY) == ["no_code"]
    report("host/2")
    assert kinds() == ["late"]


def test_late_work_is_not_named_where_nothing_wakes_the_workers(people: tuple[str, str], superuser: Any) -> None:
    enqueue(people[0])
    enqueue(people[0], "strange", job_type="strange.job")
    wait_minutes(superuser, 60)
    assert kinds() == ["no_worker", "unregistered"]
    report(silent=90, answers=False)
    assert kinds() == ["no_broker", "unregistered"]


def test_a_job_type_on_hold_is_named_with_its_end_its_reason_and_what_waits(
    people: tuple[str, str], superuser: Any
) -> None:
    report()
    (until,) = superuser.execute("SELECT clock_timestamp() + interval '4 hours'").fetchone()
    hold("test.job", until=until, reason="the bank is moving")
    assert [(one.kind, one.waiting) for one in look()] == [("held", 0)]
    for number in range(2):
        enqueue(people[0], f"op-{number}")
    for user_id, waiting in ((NORTH, 2), (EVERYBODY, 2), (SOUTH, 0)):
        (held,) = look(user_id)
        assert (held.kind, held.waiting, held.held_until, held.held_reason) == (
            "held",
            waiting,
            until,
            "the bank is moving" if user_id == EVERYBODY else "",
        )
        assert held.is_intended


def test_looking_for_late_work_reads_ranges_of_indexes(
    people: tuple[str, str], superuser: Any, cluster: Cluster, database: Database
) -> None:
    fill(superuser, rows=60_000)
    superuser.execute("VACUUM work_item")
    (digest,) = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [people[0]]).fetchone()
    plans: list[str] = []
    with cluster.connect(database=database.name) as session:
        session.add_notice_handler(lambda said: plans.append(said.message_primary or ""))
        session.execute("LOAD 'auto_explain'")
        session.execute("SET auto_explain.log_min_duration = 0; SET auto_explain.log_nested_statements = on")
        session.execute("SET client_min_messages = log; SET plan_cache_mode = force_generic_plan")
        for tenants in (None, [digest]):
            found = session.execute("SELECT * FROM fencewatch.work_troubles(%s::bytea[])", [tenants]).fetchall()
            assert len(found) == 1
    read = "\n".join(plans)
    assert "Seq Scan on work_item" not in read
    assert "Index Only Scan using work_item_backlog_of_tenant" in read
    assert set(re.findall(r"work_item_\w+", read)) == {
        "work_item_queued",
        "work_item_backlog_of_tenant",
        "work_item_partition",
    }


# ---------------------------------------------------------------------------------------------------------------------
# Notices
# ---------------------------------------------------------------------------------------------------------------------
@pytest.fixture
def hook() -> Any:
    with webhook() as seen:
        yield seen


def told(hook: Webhook) -> list[str]:
    return [one["title"] for one in hook.got]


def test_a_trouble_is_told_once_then_as_a_reminder_and_then_its_end(
    people: tuple[str, str], superuser: Any, hook: Webhook
) -> None:
    one = Channel(name="oncall", urls=(hook.url,), states=("unknown",), trouble=True, job_types=("other.*",))
    deaf = Channel(name="deaf", urls=(hook.url,), states=("unknown",))
    assert [notify([one, deaf]) for _ in range(2)] == [1, 0]
    assert told(hook) == ["Fencewatch: No worker reports"]
    assert "no work is done." in hook.texts[0]
    pass_minutes(superuser, 25 * 60, "notice", "sent_at")
    notify([one])
    assert told(hook)[1:] == ["Fencewatch reminder: No worker reports"]
    report()
    assert notify([one]) == 0  # it is told no oftener than anything else
    pass_minutes(superuser, 6, "notice", "sent_at")
    assert [notify([one]) for _ in range(2)] == [1, 0]
    assert told(hook)[2:] == ["Fencewatch: solved: No worker reports"]


def test_late_work_is_told_once_by_job_type_and_a_hold_is_not(
    people: tuple[str, str], superuser: Any, hook: Webhook
) -> None:
    one = Channel(name="oncall", urls=(hook.url,), states=("unknown",), trouble=True, job_types=("test.*",))
    report(types={})
    add_job_type("other.job")
    for name in ("test.job", "other.job"):
        enqueue(people[0], name, job_type=name)
    wait_minutes(superuser, 6)
    assert notify([one]) == 1
    assert told(hook) == ["Fencewatch: No worker can run test.job"]
    enqueue(people[0], "more")
    wait_minutes(superuser, 6)
    pass_minutes(superuser, 6, "notice", "sent_at")
    assert notify([one]) == 0
    (until,) = superuser.execute("SELECT clock_timestamp() + interval '4 hours'").fetchone()
    hold("test.job", until=until, reason="the bank is moving")
    pass_minutes(superuser, 25 * 60, "notice", "sent_at")
    assert notify([one]) == 0


def test_nobody_is_woken_for_a_job_type_without_a_worker_while_nothing_of_it_is_due(
    people: tuple[str, str], superuser: Any, hook: Webhook
) -> None:
    pass_minutes(superuser, 6, "job_type_presence")
    report(types={})
    assert kinds() == ["unserved"]
    assert notify([Channel(name="oncall", urls=(hook.url,), states=("unknown",), trouble=True)]) == 0


def test_without_a_signed_context_pages_learn_what_concerns_everybody_and_nothing_of_work(
    people: tuple[str, str], superuser: Any
) -> None:
    enqueue(people[0])
    wait_minutes(superuser, 60)
    assert [one.kind for one in common_problems()] == ["no_worker"]
    with connections["default"].cursor() as cursor:
        for tenants in ("NULL", "(SELECT array_agg(tenant_digest) FROM tenant)"):
            cursor.execute(f"SELECT count(*) FROM fencewatch.work_troubles({tenants})")
            assert cursor.fetchone() == (0,)
