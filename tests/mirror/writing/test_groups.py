"""A batch on an attached table writes in groups. Each row keeps its own condition, check and audit entry."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import cache
from unittest.mock import Mock

import pytest
from django.db import connections, transaction

from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.maintenance import batch_task
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.writing import group, session
from fencewatch.workitems.mirror.writing import transaction as their_row
from fencewatch.workitems.mirror.writing.pipeline import Pipeline
from fencewatch.workitems.mirror.writing.writes import Unreachable
from tests.factories import batches
from tests.factories.people import new_token
from tests.fixtures.processes import WAIT_SECONDS
from tests.mirror.attached import Attached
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


BY_SERIAL = """
table = "work_item"
key = ["id"]
write = { requeue = "state = 'queued'" }
read = { state = "state", claimable = "state = 'queued'", operation_id = "operation_id", tenant_id = "tenant_id" }
"""
PARKS_FIRST = """
table = "work_item"
key = ["tenant_id", "operation_id"]
late_writes = "rejected"
write = { park = "state = 'unknown', fence = fence + 1", requeue = "state = 'queued'" }
read = { state = "state", claimable = "state = 'queued'", lease_expires_at = "lease_expires_at" }
"""


@pytest.fixture(autouse=True)
def without_hurry(team: Team, monkeypatch: pytest.MonkeyPatch) -> None:
    allow_slow_groups(team, monkeypatch)


def run_with(attached: Attached, between: Callable[[], object]) -> None:
    """Run the keeper's batch task once, and call `between` whenever it is between two groups."""
    ours = "SELECT FROM batch_item WHERE result <> 'waiting'"

    def stop() -> bool:
        if attached.ours.execute(ours).rowcount:
            between()
        return False

    batch_task.carry_out(seconds=600, stop=stop)


def spy(monkeypatch, owner, name: str) -> Mock:
    monkeypatch.setattr(owner, name, counted := Mock(wraps=getattr(owner, name)))
    return counted


def test_after_the_first_three_items_groups_of_fifty_share_a_transaction(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 110)
    attached, states, intents = attach(), set(), []
    batch = started(attached, "reject", first=3)
    once = [spy(monkeypatch, *one) for one in ((their_row, "connect"), (Mirror, "connected"), (session, "inspect"))]
    stored = "SELECT count(*), count(DISTINCT (xmin::text, their_xid::text)) FROM intent"
    before(monkeypatch, "commit", lambda: intents.extend(attached.ours.execute(stored)))
    theirs = f"SELECT state FROM pg_stat_activity WHERE usename = '{team.role}'"
    run_with(attached, lambda: states.update(team.run(theirs)))
    assert ([one.call_count for one in once], states) == ([1, 1, 1], {("idle",)})
    assert (groups(attached), intents) == ([3, 50, 50, 7], [(3, 1), (50, 1), (50, 1), (7, 1)])
    assert (batches.results(attached.ours, batch), changed(team)) == ([DONE] * 110, [*range(1, 111)])
    assert attached.ours.execute("SELECT stage, ended_well FROM batch").fetchone() == ("ended", 110)


@pytest.mark.parametrize("is_every_third_refused", [False, True])
def test_a_group_takes_four_round_trips_whatever_its_size(
    team, attach, monkeypatch, is_every_third_refused: bool
) -> None:
    team.add("quarantined", 57)
    if is_every_third_refused:
        team.run("ALTER TABLE work_item ADD CHECK (fence = 1 OR split_part(operation_id, '-', 2)::int % 3 > 0)")
    attached, counted, send = attach(), [], Mock()
    started(attached, "reject", first=2)
    monkeypatch.setattr(Pipeline, "send", lambda pipeline, real=Pipeline.send: (send(), real(pipeline)))
    run_with(attached, lambda: counted.append(send.call_count))
    assert groups(attached) == ([2, 33, 3] if is_every_third_refused else [2, 50, 5])
    assert (counted[1] - counted[0], send.call_count - counted[1]) == (4, 4)


def test_a_group_has_fewer_subtransactions_than_either_server_caches(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 60)
    attached, seen = attach(), []
    started(attached, "reject")
    statement = (
        "SELECT s.subxact_count, s.subxact_overflowed FROM pg_stat_get_backend_idset() b, pg_stat_get_backend_subxact(b) s,"
        " pg_stat_get_activity(pg_stat_get_backend_pid(b)) a JOIN pg_database d ON d.oid = a.datid"
        f" WHERE d.datname IN ('{team.role}', current_database()) AND s.subxact_count > 0"
    )
    before(monkeypatch, "commit", lambda: seen.extend(attached.ours.execute(statement)))
    attached.run_batches()
    assert [(50 <= count < 64, has_overflowed) for count, has_overflowed in seen] == [(True, False)] * 2


def test_rows_that_need_two_updates_each_stay_below_the_cached_subtransactions(team: Team, attach, monkeypatch) -> None:
    """Each row is parked and then requeued. An overflow would also harm in a group that is rolled back."""
    team.add("claimed", 70)
    attached, seen = attach(profile=PARKS_FIRST), []
    attached.declare(SAFE.replace("safe to repeat", "same transaction"))
    batch = started(attached, "revoke")
    statement = (
        "SELECT s.subxact_count, s.subxact_overflowed FROM pg_stat_get_backend_idset() b, pg_stat_get_backend_subxact(b) s"
        " WHERE pg_stat_get_backend_dbid(b) = (SELECT oid FROM pg_database WHERE datname = current_database())"
        " AND s.subxact_count > 0"
    )
    for end in ("commit", "roll_back"):
        before(monkeypatch, end, lambda: seen.extend(team.run(statement)))
    attached.run_batches(3)
    assert [(count < 64, has_overflowed) for count, has_overflowed in seen] == [(True, False)] * 3
    assert (groups(attached), results(attached, batch)) == ([30, 30, 10], ["running"] * 70)
    assert team.run("SELECT DISTINCT state, fence FROM work_item").fetchall() == [("queued", 2)]


IS_THIRD = "NEW.operation_id = 'quarantined-3'"
REFUSALS = {
    "a constraint": "ALTER TABLE work_item ADD CHECK (fence = 1 OR operation_id <> 'quarantined-3')",
    "a trigger that raises": TRIGGER.format(f"IF {IS_THIRD} THEN RAISE 'no'; END IF", BEFORE),
    "a trigger that skips": TRIGGER.format(f"IF {IS_THIRD} THEN RETURN NULL; END IF", BEFORE),
    "a trigger that alters": TRIGGER.format(f"IF {IS_THIRD} THEN NEW.state := 'queued'; END IF", BEFORE),
    "a deferred trigger": TRIGGER.format(
        f"IF {IS_THIRD} THEN RAISE 'no'; END IF",
        "CONSTRAINT TRIGGER theirs AFTER UPDATE ON work_item INITIALLY DEFERRED",
    ),
    "a policy": "ALTER TABLE work_item ENABLE ROW LEVEL SECURITY; CREATE POLICY reads ON work_item FOR SELECT USING (true);"
    " CREATE POLICY writes ON work_item FOR UPDATE USING (operation_id <> 'quarantined-3')",
}


@pytest.mark.parametrize("refusal", REFUSALS.values(), ids=list(REFUSALS))
def test_a_refused_row_stays_as_it_was_and_undoes_no_other(team: Team, attach, refusal: str) -> None:
    team.add("quarantined", 5)
    attached = attach()
    batch, third = started(attached, "reject"), "SELECT t::text FROM work_item t WHERE operation_id = 'quarantined-3'"
    team.run(refusal)
    row = team.run(third).fetchone()
    attached.run_batches()
    assert batches.results(attached.ours, batch) == [DONE, DONE, ("refused", "table_refused"), DONE, DONE]
    assert (changed(team), groups(attached), team.run(third).fetchone()) == ([1, 2, 4, 5], [4], row)
    assert attached.entries("quarantined-3") == [("reject", "refused")]


def test_a_deferred_constraint_is_checked_after_each_rows_triggers_have_ended(team: Team, attach) -> None:
    team.add("quarantined", 3)
    team.run(
        "CREATE TABLE parent (id text PRIMARY KEY); CREATE TABLE child (id text REFERENCES parent INITIALLY DEFERRED)"
    )
    team.run(f"GRANT INSERT ON parent, child TO {team.role}")
    inserts = "INSERT INTO child VALUES (NEW.operation_id); INSERT INTO parent VALUES (NEW.operation_id)"
    team.run(TRIGGER.format(inserts, BEFORE))
    attached = attach()
    started(attached, "reject")
    attached.run_batches()
    assert changed(team) == [1, 2, 3]


def test_a_locked_row_is_tried_again_later_and_a_changed_one_is_left_out(team: Team, attach) -> None:
    team.add("quarantined", 4)
    attached = attach()
    batch = started(attached, "reject")
    team.run("UPDATE work_item SET payload_hash = sha256('mended') WHERE operation_id = 'quarantined-3'")
    with worker(team) as other:
        other.execute("SELECT FROM work_item WHERE operation_id = 'quarantined-1' FOR UPDATE")
        attached.run_batches(3)
        assert (results(attached, batch), changed(team)) == (["waiting", "done", "changed", "done"], [2, 4])
    attached.run_batches(2)
    assert (changed(team), attached.entries("quarantined-1")) == ([1, 2, 4], [("reject", "applied")])


def test_a_group_of_locked_rows_does_not_delay_the_next_one(team: Team, attach) -> None:
    team.add("quarantined", 51)
    attached = attach()
    started(attached, "reject")
    with worker(team) as other:
        other.execute("SELECT FROM work_item WHERE operation_id <> 'quarantined-51' FOR UPDATE")
        attached.run_batches()
        assert attached.ours.execute("SELECT at_place, due_at < now() FROM batch").fetchone() == (50, True)


def test_a_row_that_stays_locked_is_refused_in_the_end_with_one_entry(team: Team, attach) -> None:
    team.add("quarantined")
    attached = attach()
    batch = started(attached, "reject")
    attached.ours.execute("UPDATE batch_item SET tries = 19")
    with worker(team) as other:
        other.execute("SELECT FROM work_item FOR UPDATE")
        attached.run_batches(3)
    assert batches.results(attached.ours, batch) == [("refused", "locked")]
    assert attached.entries("quarantined-1") == [("reject", "busy")]


def test_items_for_which_a_slow_mirror_has_no_time_join_the_next_group(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 3)
    attached = attach()
    started(attached, "reject")
    monkeypatch.setattr(batch_task, "ACT_SECONDS", 0)
    batch_task.carry_out(seconds=600)
    assert (groups(attached), changed(team)) == ([1, 1, 1], [1, 2, 3])


def test_groups_stay_smaller_once_the_teams_trigger_has_overflowed_the_subtransactions(team: Team, attach) -> None:
    team.add("quarantined", 80)
    team.run(f"CREATE TABLE history (id text); GRANT INSERT ON history TO {team.role}")
    team.run(TRIGGER.format("BEGIN INSERT INTO history VALUES ('x'); EXCEPTION WHEN others THEN NULL; END", BEFORE))
    attached = attach()
    started(attached, "reject")
    batch_task.carry_out(seconds=600)
    assert (groups(attached), team.run("TABLE history").rowcount) == ([25, 25, 25, 5], 80)


def test_the_commit_may_wait_for_a_lock_as_long_as_usual(team: Team, attach, monkeypatch) -> None:
    """A trigger's NOTIFY makes the commit queue behind those of the workers."""
    team.add("quarantined", 2)
    attached, commit, seen = attach(), their_row.Transaction.commit, []
    started(attached, "reject")

    def show_and_commit(theirs: their_row.Transaction) -> None:
        seen.extend(theirs._pipeline.add("SHOW lock_timeout").rows())
        commit(theirs)

    monkeypatch.setattr(their_row.Transaction, "commit", show_and_commit)
    attached.run_batches()
    assert seen == [("2s",)]


def test_a_row_is_not_refused_for_the_update_of_a_later_one(team: Team, attach) -> None:
    team.add("unknown", 4)
    is_oldest = "NOT EXISTS (SELECT FROM work_item o WHERE o.state = 'queued' AND o.updated_at < t.updated_at)"
    attached = attach(
        profile=TWO_AT_MOST.partition("claimable")[0] + f"claimable = \"state = 'queued' AND {is_oldest}\""
    )
    attached.declare(SAFE)
    attached.let_settle()
    batch = started(attached, "redrive")
    batch_task.carry_out(seconds=600, stop=lambda: "waiting" not in results(attached, batch))
    assert results(attached, batch) == ["running"] * 4


def test_a_row_is_not_refused_for_an_update_that_is_undone(team: Team, attach) -> None:
    team.add("unknown", 2)
    team.run(TRIGGER.format("IF NEW.operation_id = 'unknown-1' THEN NEW.payload_ref := 'other'; END IF", BEFORE))
    attached = attach(profile=TWO_AT_MOST.replace("> 1", "> 0") + 'payload_ref = "payload_ref"')
    attached.declare(SAFE)
    attached.let_settle()
    batch = started(attached, "redrive")
    attached.run_batches()
    assert batches.results(attached.ours, batch) == [("refused", "identity_changed"), ("running", "queued")]


def test_a_row_that_cannot_be_read_is_found_by_halving_its_group(team: Team, attach) -> None:
    team.add("unknown", 9)
    attached = attach(profile=TWO_AT_MOST.partition("why_not")[0] + 'max_attempts = "10 / max_attempts"')
    attached.declare(SAFE)
    attached.let_settle()
    batch = started(attached, "redrive")
    team.run("UPDATE work_item SET max_attempts = 0 WHERE operation_id = 'unknown-6'")
    batch_task.carry_out(seconds=600, stop=lambda: "waiting" not in results(attached, batch))
    running = [("running", "queued")]
    assert batches.results(attached.ours, batch) == [*running * 5, ("refused", "row_unreadable"), *running * 3]


def test_a_group_is_no_larger_than_a_second_of_the_pace_and_an_outage_earns_no_credit(team: Team, attach) -> None:
    team.add("quarantined", 8)
    attached = attach()
    started(attached, "reject", speed=4)
    attached.ours.execute("UPDATE batch SET due_at = made_at - interval '1 hour'")
    assert batch_task.carry_out(seconds=0) == 4
    assert attached.ours.execute("SELECT due_at >= made_at + interval '0.9 s' FROM batch").fetchone() == (True,)


def test_a_batch_changes_no_more_rows_once_its_token_is_revoked(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 6)
    attached = attach()
    batch, token = started(attached, "reject", first=1), new_token(attached.people["ada"])
    for verb in ("pause_batch", "resume_batch"):
        batches.decide_by_token(token, verb, batch)
    attached.run_batches()
    before(monkeypatch, "lock", lambda: attached.ours.execute("UPDATE personal_token SET revoked_at = now()"))
    batch_task.carry_out(seconds=600)
    assert (batches.standing(attached.ours, batch), changed(team)) == (("stopped", "token_revoked"), [1])


def test_a_batch_can_be_paused_while_its_group_is_being_locked(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 6)
    attached = attach()
    batch = started(attached, "reject")
    before(monkeypatch, "lock", lambda: batches.decide(attached.people["ada"], "pause_batch", batch))
    batch_task.carry_out(seconds=600)
    assert (batches.standing(attached.ours, batch), changed(team)) == (("paused", None), [])


def test_a_second_keeper_leaves_a_batch_alone_while_the_first_has_its_rows(team: Team, attach, monkeypatch) -> None:
    team.add("quarantined", 3)
    attached, others = attach(), []
    started(attached, "reject")

    def second_keeper() -> int:
        with closing(connections["keeper"]):
            return batch_task.carry_out(seconds=0)

    def identify(*given, real=group.identify, **more):
        monkeypatch.setattr(group, "identify", real)
        with ThreadPoolExecutor(1) as thread:
            others.append(thread.submit(second_keeper).result())
        return real(*given, **more)

    monkeypatch.setattr(group, "identify", identify)
    assert (batch_task.carry_out(seconds=0), others) == (3, [0])


def test_an_item_is_refused_if_an_earlier_one_of_its_group_makes_its_requeue_unsafe(team: Team, attach) -> None:
    team.add("unknown", 4)
    attached = attach(profile=TWO_AT_MOST)
    attached.declare(SAFE)
    attached.let_settle()
    batch = started(attached, "redrive")
    attached.run_batches(2)
    assert batches.results(attached.ours, batch) == [("running", "queued")] * 2 + [("refused", "unsafe_for_row")] * 2


def test_a_group_requeues_no_row_whose_operation_id_another_row_has(team: Team, attach) -> None:
    team.add("unknown", 3)
    team.run("ALTER TABLE work_item DROP CONSTRAINT work_item_pkey, ADD id serial PRIMARY KEY")
    attached = attach(profile=BY_SERIAL)
    attached.declare(SAFE)
    attached.let_settle()
    batch = started(attached, "redrive")
    team.add("succeeded", 2, name="unknown", tenant="other")
    team.run("UPDATE work_item SET tenant_id = 'acme' WHERE tenant_id = 'other' AND operation_id = 'unknown-2'")
    attached.run_batches()
    running = ("running", "queued")
    assert batches.results(attached.ours, batch) == [running, ("refused", "identity_shared"), running]
    assert team.run("SELECT FROM work_item WHERE state = 'queued'").rowcount == 2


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
def test_a_batch_notices_a_database_change_between_two_groups(team: Team, attach, change: str, result: str) -> None:
    team.add("quarantined", 2)
    team.run("UPDATE work_item SET outcome_code = NULL")
    attached = attach()
    batch = started(attached, "reject", first=1)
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


def test_a_batch_that_only_awaits_outcomes_keeps_no_connection(team: Team, attach) -> None:
    team.add("unknown", 4)
    attached = attach()
    attached.declare(SAFE)
    attached.let_settle()
    attached.source.close()
    batch, theirs = started(attached, "redrive"), f"SELECT FROM pg_stat_activity WHERE usename = '{team.role}'"
    seen = []

    def stop() -> bool:
        seen.append((results(attached, batch), team.run(theirs).rowcount))
        return seen[-1] == (["running"] * 4, 0)

    batch_task.carry_out(seconds=WAIT_SECONDS, stop=stop)
    assert seen[-1] == (["running"] * 4, 0)


def rows_read_by_a_step() -> dict[str, int]:
    """Run one batch step, roll it back, and return the tables and indexes of which it read over 300 rows.

    A step lists its 50 candidates twice. While an older transaction is open anywhere on the server, it also meets a dead
    index entry for each. A scan would read at least 450.
    """
    read = (
        "SELECT json_object_agg(relname, pg_stat_get_xact_tuples_returned(oid)) FROM pg_class"
        " WHERE relnamespace = 'fencewatch'::regnamespace"
    )
    with transaction.atomic(using="keeper"):
        before = fetch_value(read, using="keeper")
        execute("SELECT set_config('fencewatch.obstacles', '{}', true)", using="keeper")
        step = (
            "SELECT r.acted FROM fencewatch.follow_batch() f, fencewatch.choose_group(f.batch_id, 2) c,"
            " fencewatch.run_group('test', f.batch_id, c.digests) r"
        )
        assert fetch_value(step, using="keeper") == 2
        assert fetch_value("SELECT change FROM fencewatch.unsent_change()", using="keeper")
        after = fetch_value(read, using="keeper")
        transaction.set_rollback(True, using="keeper")
    return {name: rows - before[name] for name, rows in after.items() if rows - before[name] > 300}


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
    batch = started(attached, "redrive", first=3)
    analyze("at the start")
    attached.ours.execute("UPDATE batch SET at_place = 450, ended_well = 200 WHERE batch_id = %s", [batch])
    attached.ours.execute(
        "UPDATE batch_item SET result = CASE WHEN place <= 430 THEN 'done' ELSE 'running' END WHERE place <= 450"
    )
    rows_read_by_a_step()  # the first step also reads the dead tuples that the UPDATE left
    assert rows_read_by_a_step() == {}
