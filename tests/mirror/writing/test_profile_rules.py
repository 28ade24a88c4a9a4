"""Actions on a table without a fence: stale forms, checked writes, and decisions that only the mirror stores."""

import pytest

from fencewatch.workitems.features.foreign.runner import Runner
from fencewatch.workitems.features.foreign.toml_file import BadFile
from fencewatch.workitems.mirror import sync
from fencewatch.workitems.mirror.scanning import limits
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.writing import transaction as their_row
from fencewatch.workitems.operations.messages import refusal_message
from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.mirror.attached import Attached, words
from tests.mirror.queues import ALERTS, EVENTS, LETTERS, MAILS, POLLS, RUNS, STEPS
from tests.mirror.team import Team

LOOKUP = """
[job_types.receipt.reconcile]
database = "${SHOP_URL}"
query = "SELECT 'succeeded' FROM sent WHERE id = :operation_id AND shop = :tenant_id"
not_found = "did not happen"
"""
HAPPENED = {"verdict": "happened", "evidence": "on the statement"}


def counts(attached: Attached, state: str) -> dict[str, int]:
    attached.scan()
    return dict(attached.ours.execute("SELECT flaw, items FROM mirror_count WHERE state = %s", [state]).fetchall())


def refused(attached: Attached, operation: str, verb: str, because: str, **given: str) -> bool:
    answer = attached.send(attached.form(operation, verb), **given)
    return answer.status_code == 422 and refusal_message(because) in words(answer)


def test_a_run_that_ends_with_equal_values_voids_forms_verdicts_and_requests(team: Team, attach) -> None:
    attached = RUNS.attached(team, attach)
    before = team.run("SELECT * FROM runs ORDER BY id").fetchall()
    for found_by in ("the form", "the agreement", "a scan"):
        attached.let_settle()
        attached.deny("4")
        forms = [(attached.form("4", "verdict"), attached.ada)]
        assert attached.send(attached.form("4", "redrive")).status_code == 303
        forms.insert(found_by == "the form", (attached.agreement(), attached.ben))

        team.run("UPDATE runs SET status = 'pending' WHERE id = 4")
        assert RUNS.claim(team, 4)
        team.run("UPDATE runs SET status = 'error', claimed_by = NULL, lease_expires_at = NULL WHERE id = 4")
        if found_by == "a scan":
            attached.scan()
        assert [attached.send(*form, **HAPPENED).status_code for form in forms] == [409, 409]
        assert (attached.form("4", "redrive"), attached.form("4", "verdict")) == (None, None), "it settles anew"
        assert team.run("SELECT * FROM runs ORDER BY id").fetchall() == before


def test_with_a_fencing_token_a_new_claim_voids_a_form_and_a_heartbeat_does_not(team: Team, attach) -> None:
    attached = STEPS.attached(team, attach)
    forms = [attached.form(row, "revoke") for row in "23"]
    team.run("UPDATE steps SET lease_expires_at = now() + interval '1 hour', updated_at = now() WHERE id = 2")
    assert STEPS.claim(team, 3)
    assert [attached.send(form).status_code for form in forms] == [303, 409]


def test_a_revoked_row_is_queued_at_once_only_if_its_old_worker_cannot_commit(team: Team, attach) -> None:
    attached, in_one = EVENTS.attached(team, attach), '[job_types.booking]\ntarget = "same transaction"'
    attached.declare(in_one)
    attached.act("3", "revoke")
    assert (EVENTS.complete(team, {"id": 3, "lease_token": "b"}), bool(EVENTS.claim(team, 3))) == (False, True)

    attached.map(profile=EVENTS.profile.replace('"rejected"', '"accepted"'))
    attached.scan()
    assert refused(attached, "2", "revoke", "table_refused")
    with pytest.raises(BadFile, match="needs late_writes"):
        attached.declare(in_one)
    with pytest.raises(BadFile, match=r"needs read\.fence"):
        attached.declare()


def test_without_a_fence_a_revoke_needs_a_lease_that_is_expired_under_the_row_lock(team: Team, attach) -> None:
    attached = POLLS.attached(team, attach)
    form = attached.form("3", "revoke")
    assert attached.form("2", "revoke") is None
    claim = POLLS.claim(team, 3)
    assert refusal_message("lease_not_expired") in words(attached.send(form))
    assert POLLS.complete(team, claim)


def test_a_lease_in_another_table_counts_until_the_update_and_only_for_a_claim(team: Team, attach, monkeypatch) -> None:
    attached = LETTERS.attached(team, attach)
    attached.let_settle()
    form, update = attached.form("4", "verdict"), their_row.Transaction.update
    team.run("INSERT INTO lanes VALUES (4, now() + interval '1 hour')")
    attached.scan()
    assert attached.send(form, **HAPPENED).status_code == 303

    def renew_first(*arguments):
        team.run("UPDATE lanes SET held_until = now() + interval '1 hour'")
        return update(*arguments)

    monkeypatch.setattr(their_row.Transaction, "update", renew_first)
    assert attached.send(attached.form("3", "revoke")).status_code == 409
    assert team.run("SELECT attempts FROM letters WHERE id = 3").fetchone() == (0,)


def test_a_write_with_a_wrong_result_is_rolled_back_and_the_requester_learns_why(team: Team, attach) -> None:
    attached = ALERTS.attached(team, attach)
    before = team.run("SELECT xmin::text, * FROM alerts ORDER BY id").fetchall()
    for right, wrong, row, verb, because in [
        ("park = \"state = 'indeterminate', ", 'park = "', 3, "revoke", "state_not_reached"),
        ("OR state = 'leased'", "OR state = 'indeterminate' OR state = 'leased'", 3, "revoke", "still_claimable"),
        ("[write]", "payload = 'ROW(fencing_token)'\n[write]", 3, "revoke", "identity_changed"),
        ("least(attempts_started, 2)", "attempts_started", 4, "redrive", "not_claimable"),
        ("least(attempts_started, 2)", "attempts_started + 1", 4, "redrive", "table_refused"),
    ]:
        attached.map(profile=ALERTS.profile.replace(right, wrong))
        attached.scan()
        attached.let_settle()
        if verb == "redrive":
            attached.deny("(4,sms)")
            assert "/request/" in attached.form("(4,sms)", verb)[0]
        assert refused(attached, f"({row},sms)", verb, because), because
    batch = batches.preview(attached.people["ada"], "redrive", [attached.digest("(4,sms)")])
    assert batches.decide(attached.people["ada"], "start_batch", batch).because == "table_refused"
    assert attached.agreement() is None
    assert team.run("SELECT xmin::text, * FROM alerts ORDER BY id").fetchall() == before

    team.run("UPDATE alerts SET fencing_token = 2 WHERE id = 4")
    attached.scan()
    assert attached.ours.execute("SELECT fencewatch.suspension()").fetchone() == ("table_restored",)


def test_a_decision_outlasts_a_backfill_and_a_clean_up_but_not_another_run(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, profile=MAILS.profile.partition("succeed =")[0], scans=False)
    team.run("INSERT INTO mails (id, status, last_error) SELECT n, 'failed', 'timeout' FROM generate_series(6, 9) n")
    attached.scan()
    attached.let_settle()
    attached.act("3", "revoke")
    attached.deny("4")
    attached.act("4", "abandon")
    for row in "679":
        attached.act(row, "verdict", **HAPPENED)
    attached.act("8", "verdict", verdict="cannot_tell")
    decided = "SELECT operation_id, state, outcome_code, closed FROM work_item WHERE operation_id > '2' ORDER BY 1"
    decisions = attached.ours.execute(decided).fetchall()
    assert [one[1] for one in decisions] == [
        "unknown",
        "failed_terminal",
        "succeeded",
        "succeeded",
        "unknown",
        "succeeded",
    ]
    assert team.run("SELECT DISTINCT status FROM mails WHERE id > 2 AND id <> 5").fetchall() == [("failed",)]

    team.run("UPDATE mails SET last_error = NULL, shop = NULL, run_at = now(); DELETE FROM mails WHERE id = 7")
    attached.scan()
    assert (attached.ours.execute(decided).fetchall(), attached.alarms()) == (decisions, {})

    team.run(
        "UPDATE mails SET attempts = attempts + 1 WHERE id IN (4, 8); UPDATE mails SET status = 'queued' WHERE id = 6"
    )
    assert [MAILS.complete(team, {"id": row}) for row in (3, 9)] == [True, True]
    attached.scan()
    now = {row: (state, closed) for row, state, _, closed in attached.ours.execute(decided)}
    assert [now[row] for row in "3468"] == [
        ("succeeded", False),
        ("unknown", False),
        ("queued", False),
        ("unknown", False),
    ]
    assert attached.alarms() == dict.fromkeys("346", "contradicted")
    for _ in range(2):
        team.run("UPDATE mails SET id = -id, shop = 'acme' WHERE abs(id) = 4")
        attached.scan()
    assert attached.alarms()["4"] == "contradicted", "also after its row was away"
    team.run("INSERT INTO mails (id, status) VALUES (7, 'failed')")
    attached.scan()
    assert attached.items()["7"] == "unknown", "a new row with the key of a deleted one"


def test_a_late_write_contradicts_the_verdicts_happened_and_did_not_happen(team: Team, attach) -> None:
    attached = EVENTS.attached(team, attach, scans=False)
    team.run("UPDATE events SET status = 'failed' WHERE id = 5")
    attached.scan()
    attached.let_settle()
    attached.act("4", "verdict", **HAPPENED)
    attached.deny("5")
    assert team.run("UPDATE events SET status = 'pending' WHERE status = 'published' RETURNING id").fetchall() == [(4,)]
    team.run("UPDATE events SET status = 'published' WHERE id = 5; DELETE FROM events WHERE id < 4")
    attached.scan()
    assert attached.alarms() == dict.fromkeys("45", "contradicted")


def test_a_scan_that_began_under_another_profile_stores_nothing(team: Team, attach, monkeypatch) -> None:
    attached = MAILS.attached(team, attach, profile=MAILS.profile.replace('tenant_id = "shop"', ""), scans=False)
    look_up = sync.look_up
    with monkeypatch.context() as patched:
        patched.setattr(sync, "look_up", lambda *given, **_: attached.map(profile=MAILS.profile) or look_up(*given))
        attached.scan()
    attached.scan()
    assert attached.ours.execute("SELECT DISTINCT tenant_id FROM work_item").fetchall() == [("acme",)]


def test_rows_with_one_operation_id_are_all_shown_and_none_is_redriven(team: Team, attach) -> None:
    profile = MAILS.profile.replace("[write]", "operation_id = \"payload->>'order'\"\n[write]")
    attached = MAILS.attached(team, attach, profile=profile, scans=False)
    team.run("""UPDATE mails SET payload = jsonb_build_object('order', ('{a,a,b,c,c}'::text[])[id]),
                                 status = CASE id WHEN 5 THEN status ELSE 'failed' END""")
    for _ in range(2):
        team.run("UPDATE mails SET run_at = now()")
        attached.scan()
        assert attached.items() == dict.fromkeys(["a", "a (key 2)", "b", "c"], "unknown")
    attached.let_settle()
    for operation in ("a", "a (key 2)", "c", "b"):
        attached.deny(operation)
    assert attached.form("a (key 2)", "redrive") is None
    team.run("DELETE FROM mails WHERE id = 2")
    attached.scan()
    assert attached.form("a", "redrive") is None, "its twin may have run before it was deleted"
    assert [refused(attached, operation, "redrive", "identity_shared") for operation in "cb"] == [True, False]
    assert attached.agree().status_code == 303
    assert team.run("SELECT id FROM mails WHERE status = 'queued'").fetchall() == [(3,)]


def test_a_lookup_sends_no_id_that_fencewatch_has_made_up(team: Team, attach, monkeypatch) -> None:
    monkeypatch.setenv("SHOP_URL", team.url)
    profile = MAILS.profile.replace("[write]", 'operation_id = "id % 4"\n[write]')
    attached = MAILS.attached(team, attach, profile=profile.replace('tenant_id = "shop"', ""), scans=False)
    with pytest.raises(BadFile, match="sends tenant_id"):
        attached.declare(LOOKUP)
    attached.map(profile=profile)
    team.run("""UPDATE mails SET status = 'failed', shop = CASE id WHEN 5 THEN shop END WHERE id > 3;
                CREATE TABLE sent AS SELECT '1' AS id, 'acme' AS shop""")
    attached.scan()
    keeper = Runner(attached.declare(LOOKUP))
    attached.let_settle()
    answers = "SELECT DISTINCT operation_id, verdict FROM reconcile_run WHERE ended_at IS NOT NULL"
    wait_until(lambda: (keeper.step(), attached.ours.execute(answers).rowcount)[1] == 2, what="both are looked up")
    assert dict(attached.ours.execute(answers).fetchall()) == {"0": "cannot_tell", "1": "cannot_tell"}
    found = "SELECT DISTINCT operation_id FROM reconcile_run WHERE evidence ? 'open_records'"
    assert attached.ours.execute(found).fetchall() == [("1",)], "row 1 has this id too"


@pytest.mark.parametrize(
    ("column", "shop", "verdict"),
    [("", ":tenant_id", "cannot_tell"), ("tenant_id", ":tenant_id", "did_not_happen"), ("", "shop", "did_not_happen")],
)
def test_a_lookup_that_finds_nothing_for_a_made_up_tenant_proves_nothing(
    team: Team, attach, monkeypatch, column: str, shop: str, verdict: str
) -> None:
    monkeypatch.setenv("SHOP_URL", team.url)
    team.add("unknown", 2, tenant="main")
    team.add("succeeded", tenant="main")
    team.run("UPDATE work_item SET updated_at = now() - interval '1 day' WHERE state = 'succeeded'")
    team.run("""CREATE UNIQUE INDEX ON work_item (operation_id);
                CREATE TABLE sent AS SELECT unnest(ARRAY['unknown-1', 'succeeded-1']) AS id, 'main' AS shop""")
    attached = attach(columns=[f"tenant_id={column}"])
    keeper = Runner(attached.declare(LOOKUP.replace(":tenant_id", shop) + "unique_across_tenants = true"))
    attached.let_settle()
    answers = "SELECT DISTINCT operation_id, verdict FROM reconcile_run WHERE ended_at IS NOT NULL"
    wait_until(lambda: (keeper.step(), attached.ours.execute(answers).rowcount)[1] == 2, what="both are looked up")
    assert dict(attached.ours.execute(answers).fetchall()) == {"unknown-1": "happened", "unknown-2": verdict}


def test_dead_letters_are_worked_off_on_a_queue_that_deletes_its_successes(team: Team, attach, monkeypatch) -> None:
    monkeypatch.setattr(limits, "FEW", 0)
    profile = RUNS.profile.replace("[write]", 'attempts = "note::int"\n[write]')
    attached = RUNS.attached(team, attach, profile=profile, limits=LIMITS | {"dead": 2})
    team.run("INSERT INTO runs VALUES (6, 'error'), (7, 'error')")
    assert counts(attached, "dead") == {"unlisted": 1}
    attached.let_settle()
    attached.act(max(attached.items()), "verdict", **HAPPENED)
    assert counts(attached, "dead") == {}, "a decided row makes room"

    attached.deny("4")
    batch = attached.start_batch("redrive", ["4"])
    assert attached.ben
    assert batches.decide(attached.people["ben"], "agree_to_batch", batch).outcome == "applied"
    attached.run_batches()
    assert RUNS.claim(team, 4)
    team.run("DELETE FROM runs WHERE id = 4")
    attached.scan()
    attached.run_batches()
    assert (batches.results(attached.ours, batch), attached.alarms()) == ([("done", "gone")], {})

    team.run("UPDATE runs SET note = 'no number' WHERE id = 1")
    assert counts(attached, "") == {"unreadable": 1}
    attached.act("3", "revoke")


def test_a_row_without_a_time_is_overdue_once_it_was_claimable_for_long(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach)
    assert counts(attached, "queued") == {"overdue": 1}, "nothing tells for how long it has waited"
    assert MAILS.claim(team, 1)
    team.run(
        "INSERT INTO mails (id, status, run_at) VALUES (6, 'queued', now()), (7, 'queued', now() + interval '1 day')"
    )
    assert counts(attached, "queued") == {}
    attached.ours.execute("UPDATE mirrored_row SET due_at = due_at - interval '6 minutes'")
    assert counts(attached, "queued") == {"overdue": 1}

    team.run("ALTER TABLE mails RENAME locked_by TO worker")
    attached.scan()
    assert 'read.lease_owner: column "locked_by" does not exist' in attached.said[0]
    assert attached.form("3", "revoke") is None
