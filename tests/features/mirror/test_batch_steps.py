"""A batch on an attached table does each thing once, and still notices what changes between two of its items."""

from collections.abc import Callable
from contextlib import suppress
from unittest.mock import Mock

import pytest
from django.db import transaction

from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.features.mirror import session, their_row
from fencewatch.workitems.features.mirror.store import Mirror
from fencewatch.workitems.features.mirror.writes import Unreachable
from fencewatch.workitems.maintenance import batch_task
from tests.factories import batches
from tests.features.mirror.attached import Attached
from tests.features.mirror.team import Team

SAFE = '[job_types.pay]\ntarget = "safe to repeat"\noperation_prefix = ""\n'


def started(attached: Attached, verb: str, digests: list[bytes] | None = None):
    assert attached.ada
    digests = digests or [digest for (digest,) in attached.ours.execute("SELECT op_digest FROM work_item")]
    batch = batches.preview(attached.people["ada"], verb, digests)
    attached.run_batches(len(digests) // 500)
    batches.start(attached.people["ada"], batch, speed=10_000)
    return batch


def run_with(*between: Callable[[], object]) -> None:
    """One run of the keeper, which calls one of these after each step, and ends after one more."""
    calls = [lambda: None, *between]

    def stop() -> bool:
        if not calls:
            return True
        calls.pop(0)()
        return False

    batch_task.carry_out(seconds=600, stop=stop)


def spy(monkeypatch, owner, name: str) -> Mock:
    monkeypatch.setattr(owner, name, counted := Mock(wraps=getattr(owner, name)))
    return counted


def test_items_share_connections_and_the_inspection_but_no_transaction(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 5)
    attached, states = attach(), set()
    started(attached, "reject")
    once = [spy(monkeypatch, *one) for one in ((their_row, "connect"), (Mirror, "connected"), (session, "inspect"))]
    steps = spy(monkeypatch, batch_task, "fetch_row")
    theirs = f"SELECT state FROM pg_stat_activity WHERE usename = '{team.role}'"
    run_with(*[lambda: states.update(team.run(theirs))] * 4)
    assert ([one.call_count for one in once], steps.call_count, states) == ([1, 1, 1], 5, {("idle",)})
    assert team.run("SELECT DISTINCT xmin::text FROM work_item WHERE fence = 2").rowcount == 5
    assert attached.ours.execute("SELECT DISTINCT xid FROM audit_entry WHERE verb = 'reject'").rowcount == 5


@pytest.mark.parametrize(
    ("change", "result"),
    [
        ("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = '{role}'", "done"),
        ("ALTER TABLE work_item ALTER outcome_code TYPE varchar(3) USING NULL", "done"),
        ("REVOKE UPDATE (fence) ON work_item FROM {role}", "waiting"),
        ("ALTER TABLE work_item RENAME fence TO epoch", "waiting"),
        ("ALTER TABLE work_item RENAME operation_id TO id", "waiting"),
        (
            "ALTER TABLE work_item RENAME TO former; CREATE TABLE work_item (LIKE former INCLUDING ALL);"
            " INSERT INTO work_item TABLE former; GRANT UPDATE ON work_item TO {role}",
            "changed",
        ),
    ],
)
def test_a_change_between_two_items_is_noticed_before_the_write(team: Team, attach, change: str, result: str) -> None:
    team.add("quarantined", 2)
    team.run("UPDATE work_item SET outcome_code = NULL")
    attached = attach()
    batch = started(attached, "reject")
    with suppress(Unreachable):
        run_with(lambda: team.run(change.format(role=team.role)))
    assert [one for one, _ in batches.results(attached.ours, batch)] == ["done", result]
    assert team.run("SELECT FROM work_item WHERE state = 'quarantined'").rowcount == (result != "done")


def test_a_batch_waits_while_the_table_is_read_only_and_says_so(team: Team, attach) -> None:
    team.add("quarantined", 2)
    attached = attach()
    batch = started(attached, "reject")
    team.run(f"REVOKE UPDATE (fence) ON work_item FROM {team.role}")
    attached.scan()
    team.run(f"GRANT UPDATE (fence) ON work_item TO {team.role}")
    attached.run_batches(2)
    assert "The table takes no change" in attached.text(f"/batches/{batch}/")
    attached.scan()
    attached.run_batches(2)
    assert [one for one, _ in batches.results(attached.ours, batch)] == ["done", "done"]


def rows_read_by_a_step() -> dict[str, int]:
    """The tables and indexes of which one step reads many rows."""
    read = (
        "SELECT json_object_agg(relname, pg_stat_get_xact_tuples_returned(oid)) FROM pg_class"
        " WHERE relnamespace = 'fencewatch'::regnamespace"
    )
    with transaction.atomic(using="keeper"):
        before = fetch_value(read, using="keeper")
        execute("SELECT fencewatch.next_batch_item(), set_config('fencewatch.obstacles', '{}', true)", using="keeper")
        assert fetch_value("SELECT acted FROM fencewatch.run_batch('test')", using="keeper") == 1
        assert fetch_value("SELECT change FROM fencewatch.unsent_change()", using="keeper")
        after = fetch_value(read, using="keeper")
        transaction.set_rollback(True, using="keeper")
    return {name: rows - before[name] for name, rows in after.items() if rows - before[name] > 150}


@pytest.mark.parametrize("analyzed", ["never", "when empty", "after a small batch", "at the start"])
def test_a_step_reads_few_rows_whatever_the_statistics_say(team: Team, attach, analyzed: str) -> None:
    def analyze(moment: str) -> None:
        if moment == analyzed:
            attached.ours.execute("VACUUM ANALYZE batch, batch_item, audit_entry, action_token")

    team.add("unknown", 900)
    attached = attach()
    attached.declare(SAFE)
    attached.let_settle()
    analyze("when empty")
    if analyzed == "after a small batch":  # whose plans the keeper's connection keeps
        started(attached, "redrive", [attached.digest("unknown-900")])
        analyze("after a small batch")
        attached.run_batches(2)
        attached.ours.execute("UPDATE batch SET due_at = NULL")
    batch = started(attached, "redrive")
    analyze("at the start")
    attached.ours.execute("UPDATE batch SET at_place = 450, ended_well = 200 WHERE batch_id = %s", [batch])
    attached.ours.execute(
        "UPDATE batch_item SET result = CASE WHEN place <= 200 THEN 'done' ELSE 'running' END WHERE place <= 450"
    )
    rows_read_by_a_step()  # it passes the dead rows of that UPDATE
    assert rows_read_by_a_step() == {}
