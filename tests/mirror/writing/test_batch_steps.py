"""A batch connects and inspects the attached table once, and still notices what changes between two of its items."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import cache
from threading import Barrier
from unittest.mock import DEFAULT, Mock

import psycopg
import pytest
from django.db import connections, transaction

from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.maintenance import batch_task
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.writing import catching_up, session
from fencewatch.workitems.mirror.writing import transaction as their_row
from fencewatch.workitems.mirror.writing.writes import Unreachable
from tests.factories import batches
from tests.factories.people import new_token
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.mirror.attached import Attached
from tests.mirror.team import Team

SAFE = '[job_types.pay]\ntarget = "safe to repeat"\noperation_prefix = ""\n'
TWO_AT_MOST = """
table = "work_item"
key = ["tenant_id", "operation_id"]
write = { requeue = "state = 'queued'" }
[read]
state = "state"
claimable = "state = 'queued'"
why_not_requeue = "SELECT 'Two are queued.' FROM work_item o WHERE o.state = 'queued' HAVING count(*) > 1"
"""


def started(attached: Attached, verb: str, digests: list[bytes] | None = None, *, first: int = 3, speed: int = 10_000):
    assert attached.ada
    digests = digests or [digest for (digest,) in attached.ours.execute("SELECT op_digest FROM work_item")]
    batch = batches.preview(attached.people["ada"], verb, digests)
    attached.run_batches(len(digests) // 500)
    batches.start(attached.people["ada"], batch, first=first, speed=speed)
    return batch


def run_with(attached: Attached, between: Callable[[], object]) -> None:
    """Run the keeper's batch task once, and call `between` whenever it is between two items."""
    ours = "SELECT FROM batch_item WHERE result <> 'waiting'"

    def stop() -> bool:
        if attached.ours.execute(ours).rowcount:
            between()
        return False

    batch_task.carry_out(seconds=600, stop=stop)


def results(attached: Attached, batch) -> list[str]:
    return [one for one, _ in batches.results(attached.ours, batch)]


def spy(monkeypatch, owner, name: str) -> Mock:
    monkeypatch.setattr(owner, name, counted := Mock(wraps=getattr(owner, name)))
    return counted


def test_batch_items_share_connections_and_inspection_but_no_transaction(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 5)
    attached, states = attach(), set()
    started(attached, "reject", first=5)
    once = [spy(monkeypatch, *one) for one in ((their_row, "connect"), (Mirror, "connected"), (session, "inspect"))]
    steps = spy(monkeypatch, batch_task, "fetch_row")
    theirs = f"SELECT state FROM pg_stat_activity WHERE usename = '{team.role}'"
    run_with(attached, lambda: states.update(team.run(theirs)))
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
            (
                "ALTER TABLE work_item RENAME TO former; CREATE TABLE work_item (LIKE former INCLUDING ALL);"
                " INSERT INTO work_item TABLE former; GRANT UPDATE ON work_item TO {role}"
            ),
            "changed",
        ),
    ],
)
def test_a_batch_notices_a_database_change_between_two_items(team: Team, attach, change: str, result: str) -> None:
    team.add("quarantined", 2)
    team.run("UPDATE work_item SET outcome_code = NULL")
    attached = attach()
    batch = started(attached, "reject")
    with suppress(Unreachable):
        run_with(attached, cache(lambda: team.run(change.format(role=team.role))))
    assert results(attached, batch) == ["done", result]
    assert team.run("SELECT FROM work_item WHERE state = 'quarantined'").rowcount == (result != "done")


def test_a_batch_waits_while_the_table_is_read_only_and_says_so(team: Team, attach) -> None:
    team.add("quarantined", 2)
    attached = attach()
    batch = started(attached, "reject")
    team.run(f"REVOKE UPDATE (fence) ON work_item FROM {team.role}")
    attached.scan()
    attached.run_batches()
    team.run(f"GRANT UPDATE (fence) ON work_item TO {team.role}")
    attached.run_batches(2)
    assert "The table takes no change" in attached.text(f"/batches/{batch}/")
    attached.scan()
    attached.run_batches(2)
    assert results(attached, batch) == ["done", "done"]


def overlap(monkeypatch, action: Callable[[], object] | None = None) -> Mock:
    """Make the first two concurrent items wait for each other after reading their rows, and then run `action`.

    Returns a mock that is called once for each item that the batch takes while it catches up.
    """
    both, calls = Barrier(2, action, timeout=WAIT_SECONDS), iter(range(2))

    def turn(*arguments, **more):
        if next(calls, None) is not None:
            both.wait()
        return fetch_value(*arguments, **more)

    monkeypatch.setattr(catching_up, "fetch_value", counted := Mock(wraps=turn))
    return counted


def test_after_its_first_items_a_batch_takes_two_at_a_time_and_each_once(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 20)
    attached = attach()
    batch, turns = started(attached, "reject"), overlap(monkeypatch)
    batch_task.carry_out(seconds=600)
    assert (results(attached, batch), turns.call_count) == (["done"] * 20, 17)
    assert team.run("SELECT DISTINCT xmin::text FROM work_item WHERE fence = 2").rowcount == 20
    entries = "SELECT count(*), count(DISTINCT xid) FROM audit_entry WHERE verb = 'reject'"
    assert attached.ours.execute(entries).fetchone() == (20, 20)
    assert attached.ours.execute("SELECT stage, ended_well FROM batch").fetchone() == ("ended", 20)


def test_catching_up_counts_each_item_towards_the_pace_and_ignores_an_outage(team: Team, attach) -> None:
    team.add("quarantined", 8)
    attached = attach()
    started(attached, "reject", speed=4)
    attached.ours.execute("UPDATE batch SET ended_well = 3, due_at = made_at - interval '1 hour'")
    with closing(session.Session()) as own, catching_up.CatchUp(own, using="keeper") as catch_up:
        assert catch_up.run(stop=lambda: False) == 4
    assert attached.ours.execute("SELECT due_at >= made_at + interval '0.9 s' FROM batch").fetchone() == (True,)


def test_a_batch_changes_no_more_rows_once_its_token_is_revoked(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 6)
    attached = attach()
    batch, token = started(attached, "reject", first=1), new_token(attached.people["ada"])
    for verb in ("pause_batch", "resume_batch"):
        batches.decide_by_token(token, verb, batch)
    overlap(monkeypatch, lambda: attached.ours.execute("UPDATE personal_token SET revoked_at = now()"))
    batch_task.carry_out(seconds=600)
    assert batches.standing(attached.ours, batch) == ("stopped", "token_revoked")
    assert team.run("SELECT FROM work_item WHERE fence = 2").rowcount == 1


def test_pausing_a_batch_rolls_back_the_items_that_have_begun(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 6)
    attached = attach()
    batch = started(attached, "reject", first=1)
    overlap(monkeypatch, lambda: attached.ours.execute("BEGIN; UPDATE batch SET stage = 'paused'"))
    waiting = f"SELECT FROM pg_stat_activity WHERE datname = '{attached.ours.info.dbname}' AND wait_event_type = 'Lock'"
    with ThreadPoolExecutor(1) as keeper:
        run = keeper.submit(batch_task.carry_out, seconds=600)
        keeper.submit(connections.close_all)
        try:
            wait_until(lambda: team.run(waiting).rowcount == 2, what="both have acted on the mirror")
        finally:
            attached.ours.execute("COMMIT")
    assert (run.result(), results(attached, batch)) == (1, ["done", *["waiting"] * 5])
    assert team.run("SELECT FROM work_item WHERE fence = 2").rowcount == 1


def test_an_item_is_refused_if_a_concurrent_item_makes_its_requeue_unsafe(team: Team, attach, monkeypatch) -> None:
    team.add("unknown", 3)
    attached = attach(profile=TWO_AT_MOST)
    attached.declare(SAFE)
    attached.let_settle()
    batch = started(attached, "redrive")
    attached.ours.execute("UPDATE batch SET ended_well = 3")
    overlap(monkeypatch)
    batch_task.carry_out(seconds=600, stop=lambda: "waiting" not in results(attached, batch))
    assert sorted(batches.results(attached.ours, batch)) == [
        ("refused", "unsafe_for_row"),
        *[("running", "queued")] * 2,
    ]


def test_batch_items_that_wait_for_each_others_rows_go_on_one_at_a_time(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 10)
    team.run(
        "CREATE FUNCTION siblings() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = '200ms'"
        " AS $$ BEGIN PERFORM FROM work_item FOR UPDATE; RETURN NULL; END $$;"
        " CREATE TRIGGER siblings AFTER UPDATE ON work_item FOR EACH ROW EXECUTE FUNCTION siblings()"
    )
    attached = attach()
    batch = started(attached, "reject", first=1)
    overlap(monkeypatch)
    batch_task.carry_out(seconds=600)
    assert results(attached, batch) == ["done"] * 10
    assert attached.ours.execute("SELECT FROM audit_entry WHERE outcome = 'busy'").rowcount in (1, 2)


def test_a_batch_that_only_awaits_outcomes_keeps_no_connection(team: Team, attach) -> None:
    team.add("unknown", 4)
    attached = attach()
    attached.declare(SAFE)
    attached.let_settle()
    attached.source.close()
    batch, theirs = started(attached, "redrive"), f"SELECT FROM pg_stat_activity WHERE usename = '{team.role}'"
    attached.ours.execute("UPDATE batch SET ended_well = 3")
    seen = []

    def stop() -> bool:
        seen.append((results(attached, batch), team.run(theirs).rowcount))
        return seen[-1] == (["running"] * 4, 0)

    batch_task.carry_out(seconds=WAIT_SECONDS, stop=stop)
    assert seen[-1] == (["running"] * 4, 0)


def test_a_batch_without_a_second_connection_takes_one_item_at_a_time(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 8)
    attached = attach()
    batch, full = started(attached, "reject"), psycopg.OperationalError("too many connections")
    connect = spy(monkeypatch, their_row, "connect")
    connect.side_effect = [DEFAULT, full, DEFAULT]  # the last is for the item of the second thread
    batch_task.carry_out(seconds=600)
    assert (results(attached, batch), connect.call_count > 1) == (["done"] * 8, True)


def rows_read_by_a_step() -> dict[str, int]:
    """Run one batch step, roll it back, and return the tables and indexes of which it read over 150 rows."""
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
def test_a_batch_step_reads_few_rows_whatever_the_statistics_say(team: Team, attach, analyzed: str) -> None:
    def analyze(moment: str) -> None:
        if moment == analyzed:
            attached.ours.execute("VACUUM ANALYZE batch, batch_item, audit_entry, action_token")

    team.add("unknown", 900)
    attached = attach()
    attached.declare(SAFE)
    attached.let_settle()
    analyze("when empty")
    if analyzed == "after a small batch":  # the keeper's connection keeps the small batch's query plans
        started(attached, "redrive", [attached.digest("unknown-900")])
        analyze("after a small batch")
        attached.run_batches(2)
        attached.ours.execute("UPDATE batch SET due_at = NULL")
    batch = started(attached, "redrive")
    analyze("at the start")
    attached.ours.execute("UPDATE batch SET at_place = 450, ended_well = 200 WHERE batch_id = %s", [batch])
    attached.ours.execute(
        "UPDATE batch_item SET result = CASE WHEN place <= 430 THEN 'done' ELSE 'running' END WHERE place <= 450"
    )
    rows_read_by_a_step()  # the first step also reads the dead tuples that the UPDATE left
    assert rows_read_by_a_step() == {}
