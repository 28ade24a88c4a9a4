"""The counters: each event is counted once, whoever counts and however late its transaction commits."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.features.alerting.metrics.tasks import count
from tests.factories.items import WORKER_VERBS, add_job_type, claim_one, enqueue, guard_off
from tests.fixtures.cluster import Database, signed_in_as


def totals(superuser: Any) -> dict[tuple[str, str], int]:
    found = superuser.execute("SELECT job_type, verb, events FROM event_total").fetchall()
    return {(job_type, verb): events for job_type, verb, events in found}


def durations(superuser: Any, what: str) -> list[tuple[float, int]]:
    found = superuser.execute("SELECT up_to, items FROM duration_total WHERE what = %s ORDER BY up_to", [what])
    return list(found.fetchall())


@pytest.fixture
def open_worker(database: Database) -> Iterator[psycopg.Connection[Any]]:
    """Another session of a worker, whose transaction stays open."""
    with signed_in_as("worker", database) as connection:
        yield connection


def enqueue_in(connection: psycopg.Connection[Any], tenant: str, operation: str) -> None:
    connection.execute(
        "SELECT * FROM fencewatch.enqueue(%s, %s, '\\x01', 'ref', 'test.job', NULL)", [tenant, operation]
    )


def test_each_change_is_counted_by_job_type_and_kind_of_event(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    for tenant in tenants:
        enqueue(tenant)
        enqueue(tenant)  # a replay changes nothing
        claim = claim_one()
        protocol.begin(claim)
        protocol.complete(claim, outcome_code="done")
    enqueue(tenants[0], "strange", job_type="canary-of-a-producer")
    expected = {("test.job", verb): 2 for verb in ("enqueue", "claim", "begin", "complete")}
    expected["unregistered", "enqueue"] = 1
    for _ in range(2):
        count()
        assert totals(superuser) == expected


def test_an_event_is_counted_when_its_transaction_commits_late(
    tenants: tuple[str, str], superuser: Any, open_worker: psycopg.Connection[Any]
) -> None:
    add_job_type()
    with open_worker.transaction():
        enqueue_in(open_worker, tenants[0], "late")
        with open_worker.transaction():  # a savepoint has a transaction id of its own
            enqueue_in(open_worker, tenants[0], "later")
        for number in range(3):
            enqueue(tenants[1], f"op-{number}")
            count()
        assert totals(superuser) == {("test.job", "enqueue"): 3}
    count()
    count()
    assert totals(superuser) == {("test.job", "enqueue"): 5}


def test_what_is_rolled_back_is_not_counted(
    tenants: tuple[str, str], superuser: Any, open_worker: psycopg.Connection[Any]
) -> None:
    add_job_type()
    with open_worker.transaction(force_rollback=True):
        enqueue_in(open_worker, tenants[0], "never")
        count()
    enqueue(tenants[1])
    count()
    assert totals(superuser) == {("test.job", "enqueue"): 1}


def test_a_keeper_that_dies_while_it_counts_leaves_everything_to_the_next(
    database: Database, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    enqueue(tenants[0])
    with signed_in_as("keeper", database) as dying, dying.transaction(force_rollback=True):
        assert dying.execute("SELECT fencewatch.count_events()").fetchone() == (1,)
    enqueue(tenants[1])
    count()
    assert totals(superuser) == {("test.job", "enqueue"): 2}


def test_a_second_keeper_does_not_wait_and_counts_nothing_twice(
    database: Database, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    count()
    enqueue(tenants[0])
    with signed_in_as("keeper", database) as other, other.transaction():
        assert other.execute("SELECT fencewatch.count_events()").fetchone() == (1,)
        enqueue(tenants[1])
        count()
    assert totals(superuser) == {("test.job", "enqueue"): 1}
    count()
    assert totals(superuser) == {("test.job", "enqueue"): 2}


def test_two_keepers_count_a_busy_table_exactly(database: Database, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()

    def produce(tenant: str) -> bool:
        with signed_in_as("worker", database) as producer:
            for number in range(0, 300, 3):
                with producer.transaction(force_rollback=number % 7 == 0):
                    for step in range(3):
                        enqueue_in(producer, tenant, f"op-{number + step}")
        return True

    def keep(producers: list[Any]) -> None:
        with signed_in_as("keeper", database) as keeper:
            while not all(producer.done() for producer in producers):
                keeper.execute("SELECT fencewatch.count_events()")

    with ThreadPoolExecutor(4) as pool:
        producers = [pool.submit(produce, tenant) for tenant in tenants]
        keepers = [pool.submit(keep, producers) for _ in range(2)]
        for future in (*producers, *keepers):
            future.result()
    count()
    (events,) = superuser.execute("SELECT count(*) FROM work_event").fetchone()
    assert 0 < events < 600
    assert totals(superuser) == {("test.job", "enqueue"): events}


def test_on_a_copy_whose_transactions_have_lower_numbers_counting_goes_on(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    superuser.execute(
        "INSERT INTO work_event (item_id, tenant_digest, verb, state_after, fence, attempts, job_type, xid)"
        " VALUES (1, '\\x01', 'enqueue', 'queued', 0, 0, 'test.job', txid_current() + 1000000000)"
    )
    superuser.execute("INSERT INTO event_total VALUES ('test.job', 'enqueue', 1)")
    superuser.execute("INSERT INTO counted (next_xid, up_to) VALUES (txid_current() + 2000000000, clock_timestamp())")
    enqueue(tenants[1])
    for _ in range(2):
        count()
        assert totals(superuser) == {("test.job", "enqueue"): 2}


def test_durations_run_from_due_to_claimed_and_from_claimed_to_the_end(
    tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    for tenant, verb in zip(tenants, ("complete", "park"), strict=True):
        enqueue(tenant)
        with guard_off(superuser):
            superuser.execute("UPDATE work_item SET available_at = available_at - interval '50 seconds'")
        claim = claim_one()
        with guard_off(superuser):
            superuser.execute("UPDATE work_item SET claimed_at = claimed_at - interval '2 hours'")
        WORKER_VERBS[verb](claim)
    count()
    assert durations(superuser, "waited") == [(60, 2)]
    assert durations(superuser, "ran") == [(21_600, 2)]
    found = superuser.execute("SELECT sum(seconds)::int / 100 FROM duration_total").fetchone()
    assert found == (145,)


def test_counting_reads_only_what_was_committed_since_the_last_count(tenants: tuple[str, str], superuser: Any) -> None:
    """The table has no statistics here."""
    add_job_type()
    enqueue(tenants[0])
    superuser.execute(
        "INSERT INTO work_event (item_id, tenant_digest, verb, state_after, fence, attempts)"
        " SELECT n, '\\x01', 'begin', 'claimed', 1, 1 FROM generate_series(1, 60000) n"
    )
    superuser.execute("SELECT brin_summarize_new_values('work_event_0_at_xid_idx')")
    read = "SELECT sum(seq_tup_read + idx_tup_fetch) FROM pg_stat_xact_user_tables WHERE relname ~ '^work_event'"
    count()
    enqueue(tenants[1])
    with superuser.transaction():
        (before,) = superuser.execute(read).fetchone()
        assert superuser.execute("SELECT fencewatch.count_events()").fetchone() == (1,)
        (after,) = superuser.execute(read).fetchone()
    assert after - before < 6_000
    connections["keeper"].close()
