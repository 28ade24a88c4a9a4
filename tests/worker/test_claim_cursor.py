"""Under an old snapshot, a worker does not read the index entries of finished items again and again, and misses nothing."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import JobType, Target
from fencewatch.workitems.protocol.lease import COUNTED
from fencewatch.workitems.worker import claim_cursor, tasks
from fencewatch.workitems.worker.claim_cursor import ClaimCursor, Throttle
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.history import old_snapshot
from tests.factories.items import claim_one, guard_off, let_leases_run_out
from tests.factories.jobs import define_and_sync, enqueue
from tests.fixtures.cluster import Cluster, Database

FINISHED = 2_000
RAN_AN_HOUR_AGO = f"""
INSERT INTO work_item (tenant_id, tenant_digest, operation_id, op_digest, payload_hash, payload_ref, job_type, available_at)
SELECT tenant_id, tenant_digest, n, sha256(n::text::bytea), '', n, 'billing.refund', now() - interval '1 hour'
  FROM (SELECT * FROM tenant LIMIT 1) t, generate_series(1, {FINISHED}) n;
UPDATE work_item
   SET state = 'claimed', attempts = 1, lease_owner = 'w', lease_expires_at = now(), claimed_at = available_at;
UPDATE work_item SET state = 'succeeded', lease_owner = NULL, lease_expires_at = NULL
"""


@pytest.fixture
def job(
    tenants: tuple[str, str], superuser: Any, cluster: Cluster, database: Database, monkeypatch: pytest.MonkeyPatch
) -> Iterator[JobType]:
    """Many items of this job type ran an hour ago, under a snapshot that is still held. Each search counts as slow."""
    monkeypatch.setattr(claim_cursor, "SHARE", 1e-9)
    monkeypatch.setattr(claim_cursor, "QUICK_SECONDS", 0)
    defined = define_and_sync(Target.E)
    with old_snapshot(cluster, database):
        with guard_off(superuser):
            superuser.execute(RAN_AN_HOUR_AGO)
        yield defined


def entries_read(superuser: Any) -> int:
    connections["worker"].cursor().execute("SELECT pg_stat_force_next_flush()")
    ((read,),) = superuser.execute(
        "SELECT sum(idx_tup_read) FROM pg_stat_user_indexes"
        " WHERE indexrelname IN ('work_item_queued', 'work_item_in_flight', 'work_item_partition')"
    )
    return int(read)


@pytest.mark.parametrize("concurrency", [1, 4])
def test_wake_ups_and_claims_do_not_read_what_has_finished(
    job: JobType, tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch, concurrency: int
) -> None:
    monkeypatch.setattr(tasks, "_cursor", ClaimCursor())
    monkeypatch.setattr("django.conf.settings.WORKER_CONCURRENCY", concurrency)
    at_first = entries_read(superuser)
    tasks.wake()
    before = entries_read(superuser)
    for number in range(3):
        enqueue(tenants[0], f"op-{number}", job=job)
        tasks.wake()
    assert entries_read(superuser) - before < FINISHED / 10 < before - at_first
    assert superuser.execute("SELECT DISTINCT state FROM work_item").fetchall() == [("succeeded",)]


def test_the_search_for_partitions_does_not_read_what_has_finished(
    job: JobType, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("fencewatch.workitems.protocol.lease.COUNTED", 2)
    ((tenant, since),) = superuser.execute("SELECT DISTINCT tenant_id, now() FROM work_item")
    for number in range(3):
        enqueue(tenant, f"op-{number}", job=job)
    before = entries_read(superuser)
    assert [one.tenant_id for one in protocol.due({job.name: since})[job.name].partitions] == [tenant]
    assert entries_read(superuser) - before < FINISHED / 10


def test_a_late_commit_is_found_at_once_and_all_else_after_the_longest_rest(
    job: JobType, tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    mine = ClaimCursor()
    work_until_idle([job], seconds=60, lookout=mine)
    for operation, seconds in (("loses its worker", 600), ("very late", 60), ("late", 1)):
        enqueue(tenants[0], operation, job=job)
        with guard_off(superuser):
            superuser.execute(
                "UPDATE work_item SET available_at = %s - make_interval(secs => %s) WHERE operation_id = %s",
                [mine.since[job.name], seconds, operation],
            )
    claim_one(job_type=job.name)
    let_leases_run_out(superuser)
    assert work_until_idle([job], seconds=60, lookout=mine).total() == 1
    monkeypatch.setattr(claim_cursor, "LONGEST_REST_SECONDS", 0)
    assert work_until_idle([job], seconds=60, lookout=mine).total() == 2


def test_a_long_backlog_is_not_counted_again(tenants: tuple[str, str], superuser: Any) -> None:
    defined = define_and_sync(Target.E)
    name = defined.name
    with guard_off(superuser):
        superuser.execute(RAN_AN_HOUR_AGO.partition(";")[0].replace(str(FINISHED), str(COUNTED)))
    superuser.execute("ANALYZE work_item")
    mine = ClaimCursor()
    mine.poll([name], is_idle=True, seconds_ago=0, using="worker")
    (other,) = superuser.execute("SELECT tenant_id FROM tenant EXCEPT SELECT tenant_id FROM work_item").fetchone()
    enqueue(other, "newcomer", job=defined)
    before = entries_read(superuser)
    found = mine.poll([name], is_idle=True, seconds_ago=0, using="worker")
    assert entries_read(superuser) - before < COUNTED / 10 < before
    assert {partition.tenant_id for partition in found[name].partitions} == set(tenants)


def test_the_keeper_rests_after_two_slow_sweeps_that_found_nothing(
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(claim_cursor, "SHARE", 1e-12)
    monkeypatch.setattr(tasks, "SLOW_SWEEP_SECONDS", 0)
    monkeypatch.setattr(tasks, "_sweeps", Throttle())
    moved = [0, 1, 0, 0, 7]
    monkeypatch.setattr(
        protocol, "sweep", lambda **_: protocol.Swept(queued=moved.pop(0), failed_terminal=0, unknown=0)
    )
    for _ in range(5):
        tasks.sweep()
    assert moved == [7]


def test_an_item_that_a_claim_passed_over_is_found_when_its_backlog_ends(tenants, superuser, monkeypatch):
    monkeypatch.setattr(Throttle, "is_throttled", lambda _: True)
    defined, cursor = define_and_sync(Target.E), ClaimCursor()
    for number in range(3):
        enqueue(tenants[0], f"op-{number}", job=defined)

    def poll_and_claim():
        cursor.poll([defined.name], is_idle=False, seconds_ago=0, using="worker")
        shares = cursor.backlogs[defined.name].shares(9)
        claims = protocol.claim(job_type=defined.name, worker="w", limit=9, shares=shares)
        cursor.claimed(defined.name, shares, claims)
        return [claim.operation_id for claim in claims]

    monkeypatch.setattr("fencewatch.workitems.worker.claim_cursor.OVERLAP", timedelta(0))
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item WHERE operation_id = 'op-0' FOR UPDATE")
        assert poll_and_claim() == ["op-1", "op-2"]
    assert poll_and_claim() == ["op-0"]
