"""Job types whose twins wait for a person: the second item with the same payload does not run by itself."""

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs.registration.registry import isolated, job_type
from fencewatch.workitems.protocol import Answer, NewItem
from fencewatch.workitems.states import SideEffect, Target
from tests.factories.actions import act, check_payload_now, seen
from tests.factories.items import HASH, JOB_TYPE, add_job_type, enqueue, row
from tests.fixtures.cluster import Database, signed_in_as

ENQUEUE = "SELECT FROM fencewatch.enqueue(%s, %s, %s, 'ref', 'test.job')"


def waits(tenant: str, operation: str) -> bool:
    return row(tenant, operation)["start_when_approved"] is not None


def claimed() -> list[str]:
    return [claim.operation_id for claim in protocol.claim(job_type=JOB_TYPE, worker="host/1/aaaa", limit=100)]


@pytest.fixture
def held(tenants: tuple[str, str]) -> str:
    """Make a job type that holds twins, and return the first tenant."""
    add_job_type(hold_twins_seconds=3600)
    return tenants[0]


def test_the_second_item_with_the_same_payload_waits_for_a_person(held: str, pia: Any) -> None:
    enqueue(held, "first")
    twin = enqueue(held, "second")
    assert (twin.outcome, twin.state) == (Answer.ENQUEUED, "queued")  # it is never refused
    assert claimed() == ["first"]
    check_payload_now(pia, twin.op_digest, held, "second")
    assert act(pia, "approve", twin.op_digest, seen(held, "second")).outcome == "applied"
    assert claimed() == ["second"]


def test_a_replay_is_no_suspected_duplicate_and_neither_are_other_payloads_tenants_and_job_types(
    held: str, tenants: tuple[str, str]
) -> None:
    add_job_type("other.job", hold_twins_seconds=3600)
    add_job_type("free.job")
    enqueue(held, "first")
    assert enqueue(held, "first").outcome == Answer.REPLAY
    enqueue(held, "another payload", payload_hash=b"\1" * 32)
    enqueue(held, "another job type", job_type="other.job")
    enqueue(held, "free", job_type="free.job")
    enqueue(held, "free again", job_type="free.job")
    enqueue(tenants[1], "first")
    found = [*((held, name) for name in ("first", "another payload", "another job type", "free", "free again"))]
    assert not [where for where in [*found, (tenants[1], "first")] if waits(*where)]


def test_a_conflict_does_not_make_a_later_item_a_suspected_duplicate(held: str) -> None:
    enqueue(held, "first")
    assert enqueue(held, "first", payload_hash=b"\1" * 32).outcome == Answer.CONFLICT
    enqueue(held, "second", payload_hash=b"\1" * 32)
    assert not waits(held, "second")


def test_of_many_items_in_one_statement_only_the_first_runs(held: str) -> None:
    items = [
        NewItem(tenant_id=held, operation_id=name, payload_hash=HASH, payload_ref="ref", job_type=JOB_TYPE)
        for name in ("a", "b", "c")
    ]
    protocol.enqueue_many(items)
    assert [waits(held, name) for name in ("a", "b", "c")] == [False, True, True]


def test_only_suspected_duplicates_of_such_job_types_wait_if_a_statement_has_others_too(
    held: str, tenants: tuple[str, str]
) -> None:
    add_job_type("free.job")
    enqueue(held, "first")
    items = [(tenants[1], "same", JOB_TYPE), (held, "same", JOB_TYPE), *((held, name, "free.job") for name in "ab")]
    protocol.enqueue_many(
        [
            NewItem(tenant_id=tenant, operation_id=name, payload_hash=HASH, payload_ref="ref", job_type=job)
            for tenant, name, job in items
        ]
    )
    assert [waits(tenant, name) for tenant, name, _ in items] == [False, True, False, False]


def test_an_approved_suspected_duplicate_starts_when_it_was_to_start_if_every_first_run_waits(
    tenants: tuple[str, str],
) -> None:
    add_job_type(hold_twins_seconds=3600, approve_first_run=True)
    enqueue(tenants[0], "first")
    enqueue(tenants[0], "second")
    assert row(tenants[0], "second")["start_when_approved"] <= datetime.now(UTC)


def test_a_payload_that_was_not_accepted_makes_no_suspected_duplicate(held: str, database: Database) -> None:
    with signed_in_as("worker", database) as producer:
        producer.execute(
            "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, state,"
            " outcome_code) VALUES (%s, 'first', %s, 'ref', 'test.job', 'quarantined', 'unknown_version')",
            [held, HASH],
        )
    enqueue(held, "second")
    assert not waits(held, "second")


def test_a_plain_insert_is_held_too(held: str, database: Database) -> None:
    enqueue(held, "first")
    with signed_in_as("worker", database) as producer:
        producer.execute(
            "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type)"
            " VALUES (%s, 'second', %s, 'ref', 'test.job')",
            [held, HASH],
        )
        producer.execute(
            "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type,"
            " available_at) VALUES (%s, 'never', %s, 'ref', 'test.job', '8999-12-31 12:00Z')",
            [held, HASH],
        )
    assert waits(held, "second")
    assert not waits(held, "never")


def test_after_the_time_an_equal_request_is_a_new_one(held: str, superuser: Any) -> None:
    enqueue(held, "first")
    superuser.execute("UPDATE payload_seen SET until = clock_timestamp() - interval '1 second'")
    enqueue(held, "second")
    enqueue(held, "third")
    assert [waits(held, name) for name in ("second", "third")] == [False, True]
    found = superuser.execute("SELECT first_digest FROM twin").fetchall()
    assert found == [(row(held, "second")["op_digest"],)]


@pytest.mark.parametrize("first_is_committed", [True, False])
def test_two_enqueues_at_the_same_moment_do_not_both_pass(
    held: str, database: Database, superuser: Any, first_is_committed: bool
) -> None:
    with (
        signed_in_as("worker", database) as one,
        signed_in_as("worker", database) as two,
        ThreadPoolExecutor(1) as pool,
    ):
        one.autocommit = False
        one.execute(ENQUEUE, [held, "first", HASH])
        second = pool.submit(two.execute, ENQUEUE, [held, "second", HASH])
        await_lock(superuser, two)
        one.commit() if first_is_committed else one.rollback()
        second.result(timeout=20)
    assert waits(held, "second") is first_is_committed


def await_lock(superuser: Any, waiting: psycopg.Connection[Any]) -> None:
    """Return as soon as this session waits for another one."""
    asked = "SELECT cardinality(pg_blocking_pids(%s)) > 0"
    while not superuser.execute(asked, [waiting.info.backend_pid]).fetchone()[0]:
        pass


@pytest.mark.parametrize(
    ("more", "says"),
    [
        ({"hold_twins": 3600}, "hold_twins must be a timedelta"),
        ({"hold_twins": timedelta(days=2)}, "hold_twins must be a timedelta"),
        ({"hold_twins": timedelta(hours=1), "foreign_claims": True}, "hold_twins cannot be enforced"),
        ({"hold_twins": timedelta(hours=1), "target": Target.E}, "hold_twins is of no use"),
    ],
)
def test_a_definition_that_cannot_hold_suspected_duplicates_is_refused(more: dict[str, Any], says: str) -> None:
    usual = {"target": Target.A, "side_effect": SideEffect.IDEMPOTENT, "owner": "billing", "lease": 60}
    with isolated(), pytest.raises(BadJobType, match=says):
        job_type("a.job", **usual | {"max_attempts": 1, "schema": {1: {"type": "object"}}} | more)(lambda work: "done")
