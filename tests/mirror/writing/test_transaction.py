"""The team's row is the truth, and the mirror invents nothing. A worker is live, and the settle time is above zero."""

from collections.abc import Iterator

import pytest

from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.mirror import sync
from fencewatch.workitems.mirror.table import server
from fencewatch.workitems.mirror.table.rows import look_up
from fencewatch.workitems.mirror.writing import group, session
from fencewatch.workitems.mirror.writing import transaction as their_row
from fencewatch.workitems.mirror.writing.writes import Unreachable
from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.mirror.attached import FENCED, Attached, words
from tests.mirror.kinds import TOUCH, partitioned
from tests.mirror.live_worker import LiveWorker, working
from tests.mirror.team import Team

LONG_AGO = "UPDATE work_item SET updated_at = now() - interval '1 hour'"
DENIAL = {"verdict": "did_not_happen", "evidence": "not on the statement"}


@pytest.fixture
def worker(team: Team) -> Iterator[LiveWorker]:
    with working(team.superuser) as live:
        yield live


@pytest.fixture
def attached(team: Team, attach, worker: LiveWorker) -> Attached:
    """An attached table with one unknown row, whose settle time is over."""
    team.add("unknown")
    team.run(LONG_AGO)
    attached = attach()
    attached.declare()
    return attached


def row(team: Team, columns: str = "state, fence", operation: str = "unknown-1") -> tuple:
    return team.run(f"SELECT {columns} FROM work_item WHERE operation_id = '{operation}'").fetchone()


def test_a_redrive_runs_the_same_operation_once(team: Team, attached: Attached, worker: LiveWorker) -> None:
    attached.deny("unknown-1")
    form = attached.form("unknown-1", "redrive")
    assert [attached.send(form).status_code for _ in range(2)] == [303, 303], "the second is a double click"
    worker.wait_for("unknown-1")
    attached.scan()
    assert (worker.paid, attached.items()) == ({"unknown-1": 1}, {"unknown-1": "succeeded"})
    assert attached.entries("unknown-1") == [("verdict", "applied"), ("redrive", "applied")]


def test_a_scan_that_read_before_an_action_does_not_undo_it(attached: Attached, worker, monkeypatch) -> None:
    attached.deny("unknown-1")
    worker.end()

    def look_up_then_act(*arguments, **options):
        rows = look_up(*arguments, **options)
        attached.act("unknown-1", "redrive")
        return rows

    monkeypatch.setattr(attached.mirror, "versions", lambda: set())  # so that the scan reads the row
    monkeypatch.setattr(sync, "look_up", look_up_then_act)
    attached.scan()
    now = attached.ours.execute("SELECT state, fence, fencewatch.suspension() FROM work_item").fetchall()
    assert now == [("queued", 3, None)]


MOVES = {
    "attempts": "attempts = 0",
    "payload": "payload_hash = sha256('other')",
    "there and back": "updated_at = now() - interval '30 minutes'",
    "fence": "fence = fence + 1",
}


@pytest.mark.parametrize("is_scanned", [False, True], ids=["found by the action", "found by a scan"])
@pytest.mark.parametrize("move", MOVES.values(), ids=list(MOVES))
def test_the_teams_update_voids_the_verdict_and_each_form(team: Team, attached: Attached, move, is_scanned) -> None:
    attached.deny("unknown-1")
    forms = [attached.form("unknown-1", verb) for verb in ("redrive", "verdict")]
    team.run(f"UPDATE work_item SET {move}")
    before = row(team, "work_item::text")
    if is_scanned:
        attached.scan()
    assert [attached.send(form, **DENIAL).status_code for form in forms] == [409, 409]
    assert attached.form("unknown-1", "redrive") is None
    assert row(team, "work_item::text") == before


@pytest.mark.parametrize("is_scanned", [False, True], ids=["found by the action", "found by a scan"])
def test_a_payload_that_changes_voids_the_request_to_approve_it(team: Team, attach, worker, is_scanned) -> None:
    team.add("quarantined")
    attached = attach()
    attached.rule_out("quarantined-1")
    assert attached.send(attached.form("quarantined-1", "approve")).status_code == 303
    agreement = attached.agreement()
    team.run("UPDATE work_item SET payload_hash = sha256('a million')")
    if is_scanned:
        attached.scan()
    assert attached.send(agreement, attached.ben).status_code == 409
    assert (row(team, operation="quarantined-1"), worker.paid) == (("quarantined", 1), {})


def test_a_run_that_no_scan_saw_voids_the_verdict(team: Team, attached: Attached, worker: LiveWorker) -> None:
    attached.deny("unknown-1")
    form = attached.form("unknown-1", "redrive")
    team.run("UPDATE work_item SET state = 'queued'")
    worker.wait_for("unknown-1")
    team.run("UPDATE work_item SET state = 'unknown'")
    assert attached.send(form).status_code == 409
    assert (attached.form("unknown-1", "redrive"), worker.paid) == (None, {"unknown-1": 1})


def test_a_batch_leaves_out_a_row_that_changed_and_kept_its_fence(team: Team, attach, worker) -> None:
    team.add("quarantined", 3)
    attached = attach()
    batch = attached.start_batch("reject", [f"quarantined-{n}" for n in (1, 2, 3)])
    team.run("UPDATE work_item SET payload_hash = sha256('mended') WHERE operation_id = 'quarantined-2'")
    attached.run_batches(4)
    assert sorted(result for result, _ in batches.results(attached.ours, batch)) == ["changed", "done", "done"]
    assert [row(team, "fence", f"quarantined-{n}") for n in (1, 2, 3)] == [(2,), (1,), (2,)]


def test_the_settle_time_counts_from_the_lease_just_read(team: Team, attach, worker: LiveWorker) -> None:
    worker.thawed.clear()
    team.add("queued")
    wait_until(lambda: worker.holds, what="the claim")
    attached = attach()
    attached.declare(FENCED.replace("2m", "1s"))
    form = attached.form("queued-1", "revoke")
    team.run("UPDATE work_item SET lease_expires_at = now() + interval '1 hour', updated_at = now()")  # a heartbeat
    assert attached.send(form).status_code == 303
    settles = "SELECT fencewatch.settles_at(w, 1) - now() > '59 minutes' FROM work_item w"
    assert attached.ours.execute(settles).fetchall() == [(True,)]
    assert attached.form("queued-1", "verdict") is None
    worker.thawed.set()
    worker.wait_for("queued-1")
    assert (worker.lost, row(team, operation="queued-1")) == ({"queued-1": 1}, ("unknown", 2))


@pytest.mark.parametrize(
    ("change", "their_clock", "is_settled"),
    [
        ("", "0", True),
        (", lease_expires_at = now() - interval '1 minute'", "0", False),
        ("", "-59 minutes", False),
        (", lease_expires_at = now() + interval '50 minutes'", "1 hour", True),
    ],
)
def test_the_settle_time_counts_on_the_teams_clock_and_from_an_unknown_rows_lease(
    team: Team, attach, worker, monkeypatch, change, their_clock, is_settled
) -> None:
    monkeypatch.setattr(server, "_CLOCK", server._CLOCK.replace("stamp()", f"stamp() + interval '{their_clock}'"))
    team.add("unknown")
    team.run(LONG_AGO + change)
    attached = attach()
    attached.declare()
    assert (attached.form("unknown-1", "verdict") is not None) == is_settled


def test_verdicts_do_not_restart_the_settle_time_despite_an_updated_at_trigger(team: Team, attached: Attached) -> None:
    team.run(TOUCH)
    for _ in range(2):
        attached.deny("unknown-1")
        attached.scan()
    assert row(team, "fence, updated_at > now() - interval '1 minute'") == (3, True)
    assert attached.form("unknown-1", "redrive") is not None


def test_a_change_that_leaves_updated_at_alone_restarts_the_settle_time(team: Team, attached: Attached) -> None:
    team.run("UPDATE work_item SET fence = fence + 1, attempts = attempts + 1, lease_expires_at = NULL")
    attached.scan()
    assert attached.form("unknown-1", "verdict") is None


@pytest.mark.long
def test_the_last_of_many_stuck_rows_can_be_redriven(team: Team, attach, worker: LiveWorker) -> None:
    team.add("unknown", 12_000)
    team.run("UPDATE work_item SET updated_at = updated_at - interval '1 hour'")
    attached = attach()
    attached.declare()
    attached.deny("unknown-1")
    attached.act("unknown-1", "redrive")
    worker.wait_for("unknown-1")
    assert len(attached.items()) == 12_000


def test_a_vanished_row_is_gone_and_keeps_its_history(team: Team, attached: Attached, worker: LiveWorker) -> None:
    attached.deny("unknown-1")
    batch = attached.start_batch("redrive", ["unknown-1"])
    attached.run_batches()
    worker.wait_for("unknown-1")
    team.run("DELETE FROM work_item")
    attached.scan()
    attached.run_batches()
    assert batches.results(attached.ours, batch) == [("failed", "gone")]
    history = attached.ours.execute("SELECT verb, state_after FROM work_event ORDER BY event_id").fetchall()
    assert history == [("seen", "unknown"), ("verdict", "unknown"), ("redrive", "queued"), ("seen", "gone")]


def test_a_batch_does_not_count_an_item_that_left_no_trace_as_succeeded(attached: Attached, worker: LiveWorker) -> None:
    worker.end()
    attached.deny("unknown-1")
    batch = attached.start_batch("redrive", ["unknown-1"])
    attached.run_batches()
    attached.ours.execute("DELETE FROM item_key")
    attached.run_batches()
    assert batches.results(attached.ours, batch) == [("failed", "gone")]


def test_a_form_for_a_vanished_row_is_stale_and_a_row_that_returns_is_the_same_item(team, attached: Attached) -> None:
    digest, form = attached.digest("unknown-1"), attached.form("unknown-1", "verdict")
    team.run("DELETE FROM work_item")
    assert attached.send(form, **DENIAL).status_code == 409
    team.add("unknown")
    attached.scan()
    assert (attached.items(), attached.digest("unknown-1")) == ({"unknown-1": "unknown"}, digest)


def test_an_idempotency_key_of_unknown_age_counts_as_expired(
    team: Team, attached: Attached, worker: LiveWorker
) -> None:
    attached.declare('[job_types.payout]\ntarget = "drops repeats"\nremembers_keys = "30d"')
    attached.deny("unknown-1")
    assert "/request/" in attached.form("unknown-1", "redrive")[0]
    attached.act("unknown-1", "redrive")
    worker.wait_for("unknown-1")


def test_rows_that_share_an_identity_are_all_shown_and_none_is_changed(team: Team, attach) -> None:
    team.run(
        "ALTER TABLE work_item ADD created_at timestamptz NOT NULL DEFAULT clock_timestamp();"
        + partitioned("RANGE (created_at)", "tenant_id, operation_id, created_at", "DEFAULT")
        + "; ALTER TABLE work_item ALTER created_at SET DEFAULT clock_timestamp()"
    )
    team.add("quarantined", name="op")
    attached = attach()
    form = attached.form("op-1", "reject")
    team.add("succeeded", name="op")  # no scan meets a succeeded row
    assert attached.send(form).status_code == 409
    team.add("unknown", name="op")
    attached.scan()
    assert attached.items() == {"op-1": "quarantined", "op-1 (row 2)": "succeeded", "op-1 (row 3)": "unknown"}
    assert (attached.form("op-1", "reject"), attached.form("op-1 (row 3)", "verdict")) == (None, None)
    assert team.run("SELECT max(fence) FROM work_item").fetchone() == (1,)

    team.run("DELETE FROM work_item WHERE state <> 'quarantined'")
    attached.scan()
    attached.act("op-1", "reject")
    assert attached.items()["op-1 (row 3)"] == "gone"


def test_a_row_that_a_worker_locks_is_busy_and_the_same_form_works_later(team: Team, attached: Attached) -> None:
    form = attached.form("unknown-1", "verdict")
    with team.superuser.transaction():
        team.run("SELECT FROM work_item FOR UPDATE")
        assert attached.send(form, **DENIAL).status_code == 503
    assert attached.send(form, **DENIAL).status_code == 303
    assert attached.entries("unknown-1") == [("verdict", "busy"), ("verdict", "applied")]


VETO = (
    "CREATE FUNCTION veto() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {}; END $$; CREATE {} EXECUTE FUNCTION veto()"
)
BEFORE = "TRIGGER veto BEFORE UPDATE ON work_item FOR EACH ROW"
OBSTACLES = {
    "a constraint": "ALTER TABLE work_item ADD CHECK (fence < 2)",
    "a trigger that raises": VETO.format("RAISE 'not %', OLD.operation_id", BEFORE),
    "a trigger that names another class of error": VETO.format(
        "RAISE '%', OLD.operation_id USING ERRCODE = '28000'", BEFORE
    ),
    "a trigger that skips": VETO.format("RETURN NULL", BEFORE),
    "a trigger that keeps the fence": VETO.format("NEW.fence := OLD.fence; RETURN NEW", BEFORE),
    "a deferred trigger": VETO.format(
        "RAISE 'no'", "CONSTRAINT TRIGGER veto AFTER UPDATE ON work_item INITIALLY DEFERRED FOR EACH ROW"
    ),
    "a policy for other rows": "ALTER TABLE work_item ENABLE ROW LEVEL SECURITY;"
    " CREATE POLICY reads ON work_item FOR SELECT USING (true);"
    " CREATE POLICY writes ON work_item FOR UPDATE USING (fence > 9)",
}


@pytest.mark.parametrize("obstacle", OBSTACLES.values(), ids=list(OBSTACLES))
def test_a_change_that_the_table_refuses_is_audited_as_refused(
    team: Team, attached: Attached, obstacle, caplog
) -> None:
    team.run(obstacle)
    answer = attached.send(attached.form("unknown-1", "verdict"), **DENIAL)
    assert (answer.status_code, "The table refused the change" in words(answer)) == (422, True)
    assert (attached.entries("unknown-1"), row(team)) == ([("verdict", "refused")], ("unknown", 1))
    assert attached.ours.execute("SELECT state, fence FROM work_item").fetchall() == [("unknown", 1)]
    assert "was not changed" in caplog.text
    assert "unknown-1" not in caplog.text


def test_while_the_teams_table_is_unreachable_a_form_is_busy_and_a_batch_waits(team: Team, attached: Attached) -> None:
    attached.deny("unknown-1")
    form, batch = attached.form("unknown-1", "redrive"), attached.start_batch("redrive", ["unknown-1"])
    team.run(f"ALTER ROLE {team.role} NOLOGIN")
    try:
        assert attached.send(form).status_code == 503
        with pytest.raises(Unreachable):
            attached.run_batches()
    finally:
        team.run(f"ALTER ROLE {team.role} LOGIN")
    assert batches.results(attached.ours, batch) == [("waiting", None)]
    attached.run_batches()
    assert [outcome for _, outcome in attached.entries("unknown-1")] == ["applied", "busy", "applied"]


@pytest.mark.parametrize(("step", "is_applied"), [("lock", False), ("update", True), ("commit", True)])
def test_row_and_log_agree_if_the_signed_context_ends_during_an_action(team, attached, monkeypatch, step, is_applied):
    """A context ends early if the machine sleeps, or if its clock is set forward."""
    form, real = attached.form("unknown-1", "verdict"), getattr(their_row.Transaction, step)

    def without_context(*arguments, **options):
        execute("SET LOCAL fencewatch.context = ''", using="default")
        return real(*arguments, **options)

    monkeypatch.setattr(their_row.Transaction, step, without_context)
    assert (attached.send(form, **DENIAL).status_code == 303) is is_applied
    applied = "SELECT actor IS NOT NULL FROM audit_entry WHERE verb = 'verdict' AND outcome = 'applied'"
    assert attached.ours.execute(applied).fetchall() == [(True,)] * is_applied
    assert row(team) == ("unknown", 1 + is_applied)


def test_a_change_that_a_scan_stores_during_an_action_makes_its_form_stale(team: Team, attached, monkeypatch) -> None:
    team.add("quarantined")
    attached.scan()
    form, inspect = attached.form("quarantined-1", "reject"), session.inspect

    def move_then_inspect(*arguments):
        team.run("UPDATE work_item SET payload_hash = sha256('other')")
        attached.scan()
        return inspect(*arguments)

    monkeypatch.setattr(session, "inspect", move_then_inspect)
    assert attached.send(form).status_code == 409


def test_an_action_that_has_lost_its_lock_does_not_store_what_it_read(team: Team, attached, monkeypatch) -> None:
    form = attached.form("unknown-1", "verdict")

    def move_after_the_reading(*arguments, **options):
        found = server.identify(*arguments, **options)  # in the same round trip as the rows
        holder = f"SELECT pid FROM pg_stat_activity WHERE usename = '{team.role}' AND state = 'idle in transaction'"
        team.run(f"SELECT pg_terminate_backend(pid, 5000) FROM ({holder}) h; UPDATE work_item SET fence = 9")
        attached.scan()
        return found

    monkeypatch.setattr(group, "identify", move_after_the_reading)
    assert attached.send(form, **DENIAL).status_code in (409, 503)
    assert attached.ours.execute("SELECT fence, fencewatch.suspension() FROM work_item").fetchall() == [(9, None)]


@pytest.mark.parametrize(
    ("change", "code", "stored"),
    [
        ("varchar(8)", "refund_found_at_bank", "refund_f"),
        ("int USING 504", "200", "200"),
        ("int USING 504", "ok", "504"),
    ],
)
def test_the_item_has_the_outcome_code_that_its_row_could_take(team: Team, attach, change, code, stored) -> None:
    team.add("unknown")
    team.run(f"ALTER TABLE work_item ALTER outcome_code TYPE {change}; {LONG_AGO}")
    attached = attach()
    attached.act("unknown-1", "verdict", verdict="happened", outcome_code=code, evidence="on the statement")
    assert row(team, "outcome_code::text") == attached.ours.execute("SELECT outcome_code FROM work_item").fetchone()
    assert row(team, "outcome_code::text") == (stored,)


def test_a_redrive_that_would_get_no_attempt_is_refused(team: Team, attach) -> None:
    team.add("unknown")
    team.run(f"{LONG_AGO}, attempts = 5; {VETO.format('NEW.max_attempts := OLD.max_attempts; RETURN NEW', BEFORE)}")
    attached = attach()
    attached.declare()
    attached.deny("unknown-1")
    assert (attached.send(attached.form("unknown-1", "redrive")).status_code, row(team)) == (422, ("unknown", 2))


def test_a_key_that_an_inheriting_table_repeats_is_listed_twice_without_actions(team: Team, attached: Attached) -> None:
    form = attached.form("unknown-1", "verdict")
    team.run("CREATE TABLE old () INHERITS (work_item); INSERT INTO old SELECT * FROM ONLY work_item")
    assert attached.send(form, **DENIAL).status_code == 409
    assert (len(attached.items()), attached.form("unknown-1", "verdict")) == (2, None)


def test_a_form_without_a_revision_is_stale_if_the_row_changed_under_the_same_fence(team: Team, attach) -> None:
    team.add("claimed", 2, name="op")
    attached = attach()
    for change in ("state = 'quarantined'", "payload_hash = sha256('other') WHERE operation_id = 'op-2'"):
        team.run(f"UPDATE work_item SET {change}")
        attached.scan()

    def reject(operation: str, **more: str) -> int:
        address, fields = attached.form(operation, "reject")
        del fields["revision"]
        return attached.send((address, fields), **more).status_code

    assert [reject("op-1"), reject("op-2"), reject("op-2", revision="1")] == [303, 409, 303]
