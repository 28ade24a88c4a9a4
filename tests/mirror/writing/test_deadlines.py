"""How long a write holds the team's rows, and how long it waits for the team's other locks."""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import cache

import pytest

from fencewatch.workitems.maintenance import batch_task
from fencewatch.workitems.mirror.writing import session
from fencewatch.workitems.mirror.writing import transaction as their_row
from fencewatch.workitems.mirror.writing.writes import Unreachable
from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.mirror.batch_runs import (
    BEFORE,
    DONE,
    TRIGGER,
    allow_slow_groups,
    before,
    changed,
    groups,
    results,
    started,
    worker,
)
from tests.mirror.team import Team

WAITING = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
PARTITIONED = (
    "ALTER TABLE work_item RENAME TO former; CREATE TABLE work_item (LIKE former INCLUDING ALL) PARTITION BY LIST (tenant_id);"
    " CREATE TABLE part PARTITION OF work_item DEFAULT"
)


@pytest.fixture(autouse=True)
def without_hurry(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    allow_slow_groups(team, monkeypatch)


def count_updates(team: Team, first: str = "NULL") -> None:
    """Add a trigger that runs the statement `first`, and then updates the only row of a counter."""
    team.run(f"CREATE TABLE counter AS SELECT 0 AS n; GRANT UPDATE ON counter TO {team.role}")
    team.run(TRIGGER.format(f"{first}; UPDATE counter SET n = n + 1", BEFORE))


@pytest.mark.parametrize(
    ("layout", "migration"),
    [
        ("SELECT", "ALTER TABLE work_item ADD note text"),
        ("SELECT", "CREATE INDEX ON work_item (fence)"),
        (PARTITIONED, "CREATE INDEX ON part (fence)"),
    ],
    ids=["a column", "an index", "an index of a partition"],
)
def test_a_batch_waits_for_a_migration_and_spends_no_tries(team: Team, attach, monkeypatch, layout, migration) -> None:
    team.run(layout)
    team.add("quarantined", 2)
    attached = attach()
    started(attached, "reject")
    monkeypatch.setitem(their_row._SETTINGS, "lock_timeout", "20ms")
    with worker(team) as other:
        other.execute(migration)
        with pytest.raises(Unreachable, match="is locked"):
            attached.run_batches()
    assert attached.ours.execute("SELECT result, tries FROM batch_item").fetchall() == [("waiting", 0)] * 2


@pytest.mark.parametrize("is_batch", [True, False], ids=["a group", "a single action"])
def test_a_write_waits_its_turn_for_a_lock_that_its_trigger_needs(team: Team, attach, is_batch: bool) -> None:
    team.add("quarantined", 2)
    count_updates(team)
    attached = attach()
    with worker(team) as other, ThreadPoolExecutor(1) as thread:
        other.execute("UPDATE counter SET n = 1")

        def commit_later() -> None:
            wait_until(lambda: team.run(WAITING).rowcount, what="the write waits")
            time.sleep(0.2)  # the rest of the worker's transaction
            other.commit()

        thread.submit(commit_later)
        if is_batch:
            started(attached, "reject")
            attached.run_batches()
        else:
            attached.send(attached.form("quarantined-1", "reject"))
    assert changed(team) == ([1, 2] if is_batch else [1])


@pytest.mark.parametrize("trigger_seconds", [0, 0.7])
@pytest.mark.parametrize("is_batch", [True, False], ids=["a group", "a single action"])
def test_a_worker_is_not_the_victim_of_a_deadlock(team, attach, monkeypatch, is_batch, trigger_seconds) -> None:
    """The worker has the counter that our update needs, and has begun to wait for our row before that update."""
    team.add("quarantined", 2)
    team.run(f"ALTER DATABASE {team.role} RESET deadlock_timeout")
    count_updates(team, first=f"PERFORM pg_sleep({trigger_seconds})")
    attached = attach()
    with worker(team) as other, ThreadPoolExecutor(1) as thread:
        other.execute("UPDATE counter SET n = 1")

        @cache
        def claim():
            running = thread.submit(other.execute, "SELECT FROM work_item FOR UPDATE")
            wait_until(lambda: team.run(WAITING).rowcount, what="the worker waits")
            return running

        before(monkeypatch, "update", claim)
        if is_batch:
            batch = started(attached, "reject")
            attached.run_batches()
            assert results(attached, batch) == ["waiting"] * 2
        else:
            assert attached.send(attached.form("quarantined-1", "reject")).status_code == 503
        assert claim().result().rowcount == 2


def test_a_group_begins_no_update_once_a_worker_may_look_for_a_deadlock(team: Team, attach, monkeypatch) -> None:
    """A sequence also counts the updates that are rolled back."""
    team.add("quarantined", 4)
    team.run(f"CREATE SEQUENCE begun; GRANT USAGE ON begun TO {team.role}")
    team.run(TRIGGER.format("PERFORM nextval('begun')", BEFORE))
    team.run(f"ALTER DATABASE {team.role} SET deadlock_timeout = '200ms'")
    attached = attach()
    started(attached, "reject")
    before(monkeypatch, "update", lambda: time.sleep(0.2))  # as a slow network would
    batch_task.carry_out(seconds=600)
    assert (groups(attached), team.run("SELECT last_value FROM begun").fetchone()) == ([1] * 4, (4,))


def test_a_group_that_slow_triggers_keep_past_its_deadline_gives_way_to_smaller_ones(team, attach, monkeypatch) -> None:
    team.add("quarantined", 4)
    team.run(TRIGGER.format("PERFORM pg_sleep(0.2)", BEFORE))
    attached = attach()
    batch = started(attached, "reject")
    monkeypatch.setattr(their_row, "GROUP_SECONDS", 0.19)
    monkeypatch.setattr(session, "HOLD_SECONDS", 0.19)
    batch_task.carry_out(seconds=600)
    assert (batches.results(attached.ours, batch), groups(attached)) == ([DONE] * 4, [1] * 4)
    assert attached.ours.execute("SELECT DISTINCT tries FROM batch_item").fetchall() == [(1,)]


def test_a_deferred_trigger_gets_only_the_time_that_its_update_has_left(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 2)
    team.run(TRIGGER.format("PERFORM pg_sleep(0.3) WHERE NEW.operation_id = 'quarantined-2'", BEFORE))
    team.run(
        "CREATE CONSTRAINT TRIGGER later AFTER UPDATE ON work_item INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION theirs()"
    )
    attached = attach()
    started(attached, "reject")
    monkeypatch.setattr(their_row, "GROUP_SECONDS", 0.59)
    batch_task.carry_out(seconds=600)
    assert groups(attached) == [1, 1]


def test_the_deadline_of_a_group_includes_the_locking_of_its_rows(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 2)
    attached, sizes, update = attach(), set(), their_row.Transaction.update
    started(attached, "reject")
    team.run(
        "ALTER TABLE work_item ENABLE ROW LEVEL SECURITY; CREATE POLICY reads ON work_item FOR SELECT USING (true);"
        " CREATE POLICY writes ON work_item FOR UPDATE USING (pg_sleep(0.2 + 0 * fence) IS NOT NULL) WITH CHECK (true)"
    )
    monkeypatch.setattr(their_row, "GROUP_SECONDS", 0.39)
    monkeypatch.setattr(their_row.Transaction, "update", lambda one, rows: (sizes.add(len(rows)), update(one, rows))[1])
    batch_task.carry_out(seconds=600)
    assert (sizes, changed(team)) == ({1}, [1, 2])
