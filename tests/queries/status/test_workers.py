from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.queries.status.workers import Workers, workers
from tests.factories.items import add_job_type, claim_one, enqueue
from tests.factories.readers import BOTH, EVERYBODY, NOBODY, NORTH, SOUTH, reading_as
from tests.factories.worker_reports import pass_minutes, report, report_work


def look(user_id: int = EVERYBODY) -> Workers:
    with reading_as(user_id) as person:
        return workers(person.scope)


def claim(tenant_id: str, worker: str, **more: Any) -> None:
    enqueue(tenant_id, worker, **more)
    claim_one(worker, **more)


def test_everybody_sees_each_worker_and_only_their_own_tenants_items(people: tuple[str, str]) -> None:
    report_work(slots=10, rate=2.5)
    for tenant_id in people:
        claim(tenant_id, "host/1/aaaa")
    for user_id, held in {NORTH: 1, SOUTH: 1, BOTH: 2, EVERYBODY: 2, NOBODY: 0}.items():
        (worker,) = look(user_id).listed
        assert (worker.host, worker.process, worker.slots, worker.rate) == ("host", "1", 10, 2.5)
        assert dict(worker.holds).get("test.job", 0) == held


def test_a_silent_worker_comes_first_with_what_it_holds(people: tuple[str, str], superuser: Any) -> None:
    report_work("z/1/aaaa")
    claim(people[0], "z/1/aaaa")
    pass_minutes(superuser, 1)
    report_work("a/2/bbbb")
    seen = look()
    assert [(one.host, one.is_running, one.holds) for one in seen.listed] == [
        ("z", False, (("test.job", 1),)),
        ("a", True, ()),
    ]
    assert seen.running == 1


def test_child_processes_count_for_the_process_that_reports(people: tuple[str, str]) -> None:
    add_job_type("other.job")
    report("host/1/aaaa")
    claim(people[0], "host/2/aaaa")
    claim(people[0], "host/3/aaaa")
    claim(people[0], "host/4/aaaa", job_type="other.job")
    claim(people[0], "host/1/bbbb")
    claim(people[0], "another program")
    seen = look()
    (worker,) = seen.listed
    assert worker.holds == (("test.job", 2), ("other.job", 1))
    assert seen.elsewhere == (("test.job", 2),)


@pytest.mark.parametrize("report_again", [report, report_work])
def test_each_report_removes_workers_that_left(people: tuple[str, str], superuser: Any, report_again: Any) -> None:
    report_work("host/1/aaaa")
    pass_minutes(superuser, 11)
    report_again("host/2/bbbb")
    assert [worker.process for worker in look().listed] == ["2"]


def test_a_worker_that_ended_does_not_run_and_goes_with_the_next_report(people: tuple[str, str]) -> None:
    report_work("host/1/aaaa")
    report_work("host/2/bbbb")
    with connections["worker"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.report_end('host/1/aaaa')")
    assert [(worker.process, worker.is_running) for worker in look().listed] == [("1", False), ("2", True)]
    assert report_work("host/2/bbbb")
    assert [worker.process for worker in look().listed] == ["2"]


def test_the_oldest_worker_that_needs_no_beat_has_the_duties(people: tuple[str, str], superuser: Any) -> None:
    report("host/0/celery")
    assert [report_work("host/2/bbbb"), report_work("host/1/aaaa"), report_work("host/2/bbbb")] == [True, False, True]
    pass_minutes(superuser, 1)
    assert report_work("host/1/aaaa")
