"""A periodic task counts as idle only while a run of it would change nothing."""

from typing import Any

import psycopg
import pytest

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.maintenance.periodic_tasks import TASKS
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.actions import act, seen
from tests.factories.audit_log import add_entries
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, guard_off, make_item
from tests.factories.people import add_person
from tests.fixtures.cluster import LOGINS, Database, signed_in_as

ASKED = {"batches", "reconcile", "check", "prove", "seal", "retain", "archive", "erase"}
HELD = "test.held"
IDLE = "SELECT fencewatch.idle_tasks(%s::text[], %s::float8[], %s::text[])"


def idle(job_types: tuple[str, ...] = (JOB_TYPE, HELD)) -> set[str]:
    return set(fetch_value(IDLE, [[task.name for task in TASKS], [5.0] * len(TASKS), list(job_types)], using="keeper"))


def run(*names: str) -> None:
    for task in TASKS:
        if task.name in names:
            task.load()()


@pytest.fixture(autouse=True)
def at_rest(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    add_job_type(HELD, approve_first_run=True)
    fetch_value("SELECT count(*) FROM fencewatch.take_checks(%s)", [[JOB_TYPE, HELD]], using="worker")
    superuser.execute("DELETE FROM audit_unsealed")
    run("retain", "archive")
    assert idle() == ASKED


@pytest.mark.parametrize(
    ("task", "change"),
    [
        ("archive", "UPDATE archive_round SET began_at = began_at - interval '61 minutes'"),
        ("archive", "UPDATE archive_round SET after_end = clock_timestamp(), after_digest = ''"),
        ("retain", "UPDATE retention_round SET began_at = began_at - interval '61 minutes'"),
        ("retain", "UPDATE retention_round SET ended_at = NULL"),
        ("retain", "UPDATE history_round SET part = 1"),
        ("retain", "UPDATE history_part SET closed_at = opened_at, due_at = opened_at WHERE part = 1"),
        ("retain", "INSERT INTO payload_leftover (tenant_id, payload_ref, due_at) VALUES ('t', 'p', '2020-01-01')"),
        ("prove", "UPDATE check_round SET began_at = began_at - interval '6 minutes'"),
        ("prove", "UPDATE check_round SET asked_at = clock_timestamp()"),
        ("prove", "DELETE FROM check_round"),
    ],
)
def test_a_round_that_is_due_or_under_way_wakes_only_its_task(task: str, change: str, superuser: Any) -> None:
    superuser.execute(change)
    assert ASKED - idle() == {task}


@pytest.mark.parametrize(("state", "task"), [(State.UNKNOWN, "reconcile"), (State.QUARANTINED, "check")])
def test_a_waiting_item_wakes_its_workers_for_a_day_and_a_request_at_any_time(
    state: State, task: str, tenants: tuple[str, str], superuser: Any
) -> None:
    digest = make_item(state, tenants[0]).op_digest
    assert (task in idle(), task in idle(job_types=("test.other",))) == (False, True)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET updated_at = updated_at - interval '2 days'")
        superuser.execute("UPDATE job_type SET declared_at = declared_at - interval '2 days'")
    assert task in idle()

    assert act(add_person("ada", tenants[0]), task, digest, seen(tenants[0])).outcome == "applied"

    assert task not in idle()


def test_a_first_run_that_awaits_approval_is_checked(tenants: tuple[str, str]) -> None:
    enqueue(tenants[0], job_type=HELD)
    assert "check" not in idle()


def test_an_entry_is_sealed() -> None:
    add_entries()
    assert "seal" not in idle()
    run("seal")
    assert "seal" in idle()


def test_a_batch_that_starts_is_run(tenants: tuple[str, str]) -> None:
    ada = add_person("ada", tenants[0])
    batch = batches.preview(ada, "reconcile", [make_item(State.UNKNOWN, tenants[0]).op_digest])
    batches.start(ada, batch)
    assert "batches" not in idle()


def test_an_idle_task_is_recorded_as_run_but_not_each_time(superuser: Any) -> None:
    def read() -> dict[str, Any]:
        return dict(superuser.execute("SELECT task, seen_at FROM task_run"))

    before = read()
    idle()
    assert (read(), before.keys()) == (before, ASKED)
    superuser.execute("UPDATE task_run SET seen_at = seen_at - interval '16 seconds'")
    idle()
    assert all(at > before[name] for name, at in read().items())


def test_a_locked_table_does_not_hold_up_the_leader(superuser: Any) -> None:
    with superuser.transaction():
        superuser.execute("LOCK TABLE work_item")
        assert idle() == set()


def test_only_the_keeper_may_ask(database: Database) -> None:
    for role in set(LOGINS) - {"keeper"}:
        with signed_in_as(role, database) as session, pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute(IDLE, [[], [], []])
