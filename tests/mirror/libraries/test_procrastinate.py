"""The built-in profile of procrastinate, on that library's own tables, functions and workers."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from django.db import connections

from fencewatch.workitems.mirror.profiles.built_in import recognise
from fencewatch.workitems.mirror.profiles.mistakes import UnfitSchema, check_profile
from fencewatch.workitems.mirror.scanning.reader import Reader, Scan
from fencewatch.workitems.mirror.store.attachment import set_longest_claim
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source
from fencewatch.workitems.mirror.table.rows import Row, look_up
from fencewatch.workitems.mirror.table.table import Table, inspect
from tests.mirror.libraries.adapter import VENV
from tests.mirror.libraries.bank import FAILS
from tests.mirror.procrastinate_queue import Queue
from tests.mirror.team import Team

BUILT_IN = 'extends = "procrastinate"\n'
# Teams that followed the guide of an earlier release have this view, so it must keep working.
VIEW = """
CREATE VIEW procrastinate_work AS
SELECT j.id AS operation_id, j.task_name AS job_type, j.attempts, j.worker_id AS lease_owner, e.at AS updated_at,
       CASE j.status WHEN 'todo' THEN 'queued' WHEN 'doing' THEN 'claimed' WHEN 'succeeded' THEN 'succeeded'
                     ELSE 'failed_terminal' END AS state,
       coalesce(w.last_heartbeat + interval '30 seconds', e.at) AS lease_expires_at
  FROM procrastinate_jobs j
  LEFT JOIN procrastinate_workers w ON w.id = j.worker_id
 CROSS JOIN LATERAL (SELECT max(at) AS at FROM procrastinate_events WHERE job_id = j.id) e
"""


@pytest.fixture
def queue(team: Team, tmp_path: Path) -> Iterator[Queue]:
    with Queue.installed(team, tmp_path) as made:
        yield made


@pytest.fixture
def table(queue: Queue, source: Source) -> Table:
    return inspect(source, recognise(source))


def rows(source: Source, table: Table, *jobs: str) -> dict[str, Row]:
    return {row.operation_id: row for row in look_up(source, table, [(job,) for job in jobs])}


def long_due(source: Source, table: Table) -> int:
    list(Reader(source).read(scan := Scan(table=table)))
    return sum(items for group, (items, _) in scan.counts.items() if group.flaw == "overdue")


def test_procrastinate_is_recognised_without_a_privilege_and_in_any_schema(queue: Queue, source: Source) -> None:
    team = queue.team
    queue.create_tables('"Our.jobs"')
    team.run(f'REVOKE ALL ON ALL TABLES IN SCHEMA public, "Our.jobs" FROM {team.role}')
    assert (recognise(source).source, recognise(source).table) == ("procrastinate", "public.procrastinate_jobs")
    assert recognise(source, '"Our.jobs".procrastinate_jobs').table == '"Our.jobs".procrastinate_jobs'
    assert [recognise(source, other) for other in ("procrastinate_events", "missing")] == [None, None]

    team.run("ALTER SCHEMA public RENAME TO old")
    with pytest.raises(CannotWatch, match=r"several queues.*old\.procrastinate_jobs.*--table"):
        recognise(source)
    team.run(f'DROP SCHEMA old CASCADE; REVOKE ALL ON SCHEMA "Our.jobs" FROM {team.role}')
    with pytest.raises(CannotWatch, match=r'GRANT USAGE ON SCHEMA "Our\.jobs"'):
        check_profile(source, recognise(source), acts=True)


@pytest.mark.parametrize(
    "older", ["DROP TABLE procrastinate_workers CASCADE", "ALTER TABLE procrastinate_jobs DROP abort_requested CASCADE"]
)
def test_tables_that_lack_what_the_profile_uses_do_not_fit(queue: Queue, source: Source, older: str) -> None:
    queue.team.run(older)
    with pytest.raises(UnfitSchema):
        check_profile(source, recognise(source), acts=True)


def test_every_schema_of_procrastinate_since_3_1_is_known(queue: Queue, source: Source) -> None:
    queue.team.run("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    known = {}
    for file in sorted(VENV.glob("lib/*/site-packages/procrastinate/sql/migrations/*.sql")):
        queue.team.run(file.read_text())
        if file.name > "03":
            known[file.name] = inspect(source, recognise(source)).is_known
    assert set(known.values()) == {False, True}
    assert known == {name: name > "03.01" for name in known}


def test_a_job_that_ended_badly_is_dead_unless_a_user_stopped_it(queue: Queue, source: Source, table: Table) -> None:
    again = queue.retry(queue.finish(queue.abort(queue.running()), "failed"))
    assert queue.claim() == again
    expected = {
        queue.finish(again, "aborted"): "dead",  # the request to abort was for the job's earlier run
        queue.finish(queue.running(), "aborted"): "dead",
        queue.finish(queue.running(), "failed"): "dead",
        queue.finish(queue.running(), "succeeded"): "succeeded",
        queue.finish(queue.abort(queue.running()), "aborted"): "failed_terminal",
        queue.retry(queue.abort(queue.running())): "failed_terminal",
        queue.abort(queue.enqueue()): "failed_terminal",
        queue.abort(queue.running()): "claimed",
        queue.retry(queue.running()): "queued",
    }
    assert {job: row.state for job, row in rows(source, table, *expected).items()} == expected


def test_only_jobs_that_a_worker_could_claim_count_as_overdue(queue: Queue, source: Source, table: Table) -> None:
    queue.running(lock="held")
    jobs = [queue.enqueue(lock="later", later=True)]
    jobs += [queue.enqueue(lock=lock) for lock in (None, "held", "later", "free", "free", "urgent")]
    jobs += [queue.enqueue(lock="mutex", mode="mutex", later=later) for later in (True, False, False)]
    jobs += [queue.enqueue(lock="urgent", priority=1), queue.enqueue(later=True)]
    queue.let_pass("1 hour")
    queue.let_pass("23 hours", jobs[-1])
    claimable = {job for job, row in rows(source, table, *jobs).items() if row.is_claimable}
    assert (len(claimable), long_due(source, table)) == (5, 4), "the last one has only just become due"
    assert set(iter(queue.claim, "")) == claimable
    assert long_due(source, table) == 0


def test_a_later_job_holds_its_lock_in_a_schema_without_lock_modes(queue: Queue, source: Source, table: Table) -> None:
    jobs = [queue.enqueue(lock="ledger", later=True), queue.enqueue(lock="ledger"), queue.enqueue(lock="free")]
    queue.let_pass("1 hour")
    queue.team.run("ALTER TABLE procrastinate_jobs DROP lock_mode")
    assert [job for job, row in rows(source, table, *jobs).items() if row.is_claimable] == [jobs[2]]


def test_a_new_claim_of_the_same_worker_differs_from_a_heartbeat(queue: Queue, source: Source, table: Table) -> None:
    job = queue.running()
    first, worker = rows(source, table, job)[job], queue.of(job, "worker_id")
    queue.call(f"update_heartbeat_v1({worker})")
    assert rows(source, table, job)[job].claim == first.claim
    queue.team.run("UPDATE procrastinate_jobs SET status = 'todo'")
    queue.call(f"fetch_job_v2(NULL, {worker})")
    assert rows(source, table, job)[job].claim != first.claim


@pytest.mark.parametrize("how", [{"profile": BUILT_IN}, {"table": "procrastinate_work"}], ids=["profile", "view"])
def test_a_silent_workers_job_is_stalled_also_once_that_worker_is_pruned(queue: Queue, watch, how: dict) -> None:
    queue.team.run(VIEW)
    healthy, silent = queue.running(), queue.running()
    queue.let_pass("1 hour")
    attached = watch(scans=False, **how)
    set_longest_claim(connections["owner"].connection, seconds=21_600)
    for seconds in (7_200, 600):
        queue.call(f"update_heartbeat_v1({queue.of(healthy, 'worker_id')})")
        queue.team.run(f"SELECT procrastinate_prune_stalled_workers_v1({seconds})")
        attached.scan()
        listed = attached.ada.get("/work/?stalled=yes").text
        assert [attached.page(job) in listed for job in (healthy, silent)] == [False, True]
    assert queue.of(silent, "worker_id") is None


def test_a_redrive_equals_procrastinates_own_retry_and_respects_its_locks(queue: Queue, attach) -> None:
    stalled, stalled_twin = queue.running(), queue.running()
    failed, failed_twin, single = (queue.finish(queue.running(lock="a", once=o), "failed") for o in (None, None, "b"))
    holder = queue.running(lock="a")
    queue.let_pass("1 hour")
    attached = attach(profile=BUILT_IN)
    attached.act(stalled, "revoke")
    attached.let_settle()
    attached.deny(stalled)
    queue.call("unregister_worker_v1(1)")  # removing the worker must not void the verdict
    attached.scan()
    attached.act(stalled, "redrive")
    attached.redrive(failed)
    same = "(status, attempts, abort_requested, scheduled_at <= now(), lock, priority, queue_name, args)"
    for job, twin in ((stalled, stalled_twin), (failed, failed_twin)):
        assert queue.of(job, same) == queue.of(queue.retry(twin), same)
    assert list(iter(queue.claim, "")) == [stalled, stalled_twin]
    queue.finish(holder, "succeeded")
    assert list(iter(queue.claim, "")) == [failed]

    waiting = queue.enqueue(once="b")
    attached.deny(single)
    assert "A later job has its queueing lock" in attached.text(attached.page(single))
    queue.team.run(f"UPDATE procrastinate_jobs SET status = 'cancelled' WHERE id = {waiting}")
    attached.ours.execute("UPDATE mirrored_row SET relabel_at = relabel_at - interval '1 minute'")
    attached.scan()
    attached.act(single, "redrive")
    assert queue.of(single) == "todo"


def test_a_profile_adds_ids_from_the_arguments_to_a_queue_in_another_schema(queue: Queue, attach) -> None:
    queue.create_tables('"Our.jobs"')
    jobs = [queue.finish(queue.running({"shop": "north", "order": one}), one) for one in ("failed", "aborted")]
    jobs += [queue.finish(queue.running(), "aborted"), queue.enqueue({"shop": "south", "order": "waiting"})]
    attached = attach(
        profile=f"""{BUILT_IN}table = '"Our.jobs".procrastinate_jobs'
        [read]
        tenant_id = "args->>'shop'"
        operation_id = "coalesce(args->>'order', id::text)"
        """
    )
    tenants = dict(attached.ours.execute("SELECT operation_id, tenant_id FROM work_item").fetchall())
    assert tenants == {"failed": "north", "aborted": "north", "3": "(no tenant)", "waiting": "south"}
    attached.act("waiting", "abandon")
    attached.redrive("3")
    for order in ("failed", "aborted"):
        attached.act(order, "verdict", verdict="happened", evidence="it is on the statement")
    assert list(iter(queue.claim, "")) == ["3"]
    assert [queue.of(job) for job in jobs] == ["succeeded", "succeeded", "doing", "aborted"]


def test_deleting_a_job_raises_an_alarm_only_if_it_was_unresolved(queue: Queue, attach) -> None:
    running, failed = queue.running(), queue.finish(queue.running(), "failed")
    queue.abort(queue.enqueue())
    attached = attach(profile=BUILT_IN)
    queue.call(f"finish_job_v1({running}, 'succeeded', true)")  # as a worker with `delete_jobs` does
    queue.team.run("DELETE FROM procrastinate_jobs WHERE status IN ('failed', 'cancelled')")  # as remove_old_jobs does
    attached.scan()
    alarms = attached.ours.execute("SELECT operation_id, alarm FROM mirrored_row WHERE alarm IS NOT NULL")
    assert alarms.fetchall() == [(failed, "vanished")]


@pytest.mark.programs
def test_a_frozen_worker_can_write_again_once_its_job_is_redriven(queue: Queue, attach) -> None:
    claimed, waiting = ([queue.enqueue(), queue.enqueue(FAILS, retries=True)] for _ in range(2))
    worker = queue.freeze_worker(*claimed, *waiting)
    queue.let_pass("1 hour")
    attached = attach(profile=BUILT_IN)
    assert attached.table.profile.late_writes == "rejected while parked"
    for job in claimed + waiting:
        attached.act(job, "revoke")
    attached.redrive(*claimed, *waiting)
    assert [queue.claim(), queue.claim()] == claimed
    worker.wake()
    assert [queue.of(job) for job in claimed + waiting] == ["succeeded", "todo"] * 2
