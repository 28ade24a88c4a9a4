"""An item gets its priority when it is enqueued, and keeps it."""

from collections.abc import Callable
from typing import Any

import psycopg
import pytest
from asgiref.sync import async_to_sync
from django.db import DatabaseError, connections

from fencewatch import Job, Target, Work, job
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadItem, BadJobType
from fencewatch.workitems.jobs.backfill import NewWork, backfill
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types, remove
from tests.factories.actions import act_on, reconcile_with
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, row
from tests.factories.jobs import define, define_and_sync, make_due
from tests.factories.people import add_person

pytestmark = pytest.mark.usefixtures("own_job_types")

INSERT = (
    "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, claim_priority)"
    " VALUES (%s, %s, 'hash', 'ref', 'test.job', %s)"
)
FUNCTION = "SELECT outcome FROM fencewatch.enqueue_with_priority(%s, %s, 'hash', 'ref', 'test.job', %s)"


def priorities(superuser: Any) -> dict[str, int]:
    return dict(superuser.execute("SELECT operation_id, claim_priority FROM work_item").fetchall())


def as_worker(statement: str, *parameters: Any) -> None:
    with connections["worker"].cursor() as cursor:
        cursor.execute(statement, parameters)


def mail_job(**options: Any) -> Job:
    @job(owner="shop", name="mail", harmless=True, **options)
    def mail(work: Work, priority: str = "") -> None:
        pass

    return mail


def test_a_call_has_the_priority_of_its_job_unless_it_names_one(tenants: tuple[str, str], superuser: Any) -> None:
    mail, north = mail_job(priority=7), tenants[0]
    mail.using(priority=-100).enqueue(key="low", tenant=north, priority="an argument")
    mail.using(priority=0).enqueue(key="zero", tenant=north)
    async_to_sync(mail.using(priority=100).aenqueue)(key="high", tenant=north)
    mail.using(priority=1).using().enqueue(key="reset", tenant=north)
    mail.enqueue(key="usual", tenant=north)
    assert mail.using(priority=50).enqueue(key="usual", tenant=north).outcome == "replay"
    assert priorities(superuser) == {
        "mail/low": -100,
        "mail/zero": 0,
        "mail/high": 100,
        "mail/reset": 7,
        "mail/usual": 7,
    }


def test_producers_that_name_a_job_type_get_its_priority(tenants: tuple[str, str], superuser: Any) -> None:
    north = tenants[0]
    definition = define_and_sync(Target.E, name=JOB_TYPE, priority=7)
    enqueue(north, "python")
    enqueue(north, "python own", priority=0)
    assert enqueue(north, "python", priority=1).outcome == "replay"
    enqueue(north, "unregistered", job_type="other")
    given = {"bulk": None, "bulk own": -3}
    backfill(NewWork(tenant_id=north, operation_id=o, job_type=JOB_TYPE, body=b"{}", priority=given[o]) for o in given)
    as_worker("SELECT fencewatch.enqueue(%s, 'sql', 'hash', 'ref', 'test.job')", north)
    as_worker(FUNCTION, north, "sql own", 9)
    as_worker(INSERT, north, "insert", -9)
    remove(definition)
    define_and_sync(Target.E, name=JOB_TYPE)
    enqueue(north, "after a deploy")
    assert priorities(superuser) == {
        **dict.fromkeys(("python", "bulk", "sql"), 7),
        **dict.fromkeys(("python own", "unregistered", "after a deploy"), 0),
        "bulk own": -3,
        "sql own": 9,
        "insert": -9,
    }


def test_only_a_job_with_a_priority_gets_another_fingerprint(database: Any) -> None:
    plain = mail_job().definition
    sync(job_types())
    remove(plain)
    assert "priority" not in plain.row
    mail_job(priority=1)
    assert sync(job_types()).changed == ["mail"]


@pytest.mark.parametrize("bad", [101, -101, 10**30, 1.5, "10", True])
def test_a_bad_priority_is_refused_with_an_example(bad: Any) -> None:
    says = "priority must be a whole number from -100 to 100, as in priority=10"
    with pytest.raises(BadJobType, match=f"mail: {says}"):
        mail_job(priority=bad)
    with pytest.raises(BadJobType, match=says):
        define(Target.E, priority=bad)
    calls: list[Callable[[], object]] = [
        lambda: mail_job().using(priority=bad),
        lambda: enqueue("north", priority=bad),
    ]
    for call in calls:
        with pytest.raises(BadItem, match=says):
            call()


def test_a_backfill_with_a_bad_priority_names_the_item(tenants: tuple[str, str], superuser: Any) -> None:
    work = [
        NewWork(tenant_id=tenants[0], operation_id=f"{n}", job_type=JOB_TYPE, body=b"", priority=n) for n in (1, 101)
    ]
    with pytest.raises(BadItem, match=r"priority must .* \(item 2 of 2\)"):
        backfill(work)
    assert priorities(superuser) == {}


@pytest.mark.parametrize("statement", [INSERT, FUNCTION], ids=["insert", "function"])
def test_sql_cannot_set_a_priority_out_of_range(tenants: tuple[str, str], superuser: Any, statement: str) -> None:
    for bad in (101, -101):
        with pytest.raises(DatabaseError, match="from -100 to 100, such as 10"):
            as_worker(statement, tenants[0], "op-1", bad)
    assert priorities(superuser) == {}


def test_sql_cannot_change_a_priority(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(tenants[0], priority=3)
    claim_one()
    with pytest.raises(DatabaseError, match="permission denied"):
        as_worker("UPDATE work_item SET claim_priority = 4")
    with pytest.raises(psycopg.Error, match="never changes"):  # as a role with privileges on the whole table
        superuser.execute("UPDATE work_item SET claim_priority = 4")


def test_a_retry_and_a_redrive_keep_the_priority(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(settle_seconds=0)
    enqueue(tenants[0], priority=3)
    protocol.release(claim_one())
    make_due(superuser)
    claim = claim_one()
    protocol.park(claim, outcome_code="timeout")
    ada = add_person("ada", None)
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "redrive", claim).outcome == "applied"
    assert (row(tenants[0])["state"], priorities(superuser)) == ("queued", {"op-1": 3})
