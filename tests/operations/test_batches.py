"""One verb for many items: frozen at the preview, a few first, each at most once."""

from threading import Thread
from typing import Any
from uuid import uuid4

import pytest
from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.maintenance.batch_task import carry_out
from fencewatch.workitems.models import Batch
from fencewatch.workitems.operations import batches
from fencewatch.workitems.states import State
from tests.factories import reconciles
from tests.factories.actions import WHY, act, answer_check, answer_waiting_run, seen
from tests.factories.batches import decide, preview, results, run, standing, start
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, row
from tests.factories.people import add_person

UNRESOLVED = {"verdict": "cannot_tell"}


def make_many(tenant: str, number: int, state: State = State.UNKNOWN, **job_type: Any) -> list[bytes]:
    add_job_type(**{"settle_seconds": 0, **job_type})
    return [make_item(state, tenant, f"op-{n}").op_digest for n in range(1, number + 1)]


def without_reconciler(tenant: str, number: int) -> list[bytes]:
    return make_many(tenant, number, target="D", max_attempts=1)


def forecasts(superuser: Any, batch: Any) -> list[str]:
    found = superuser.execute("SELECT forecast FROM batch_item WHERE batch_id = %s ORDER BY place", [batch])
    return [forecast for (forecast,) in found]


def test_unknown_items_are_asked_about_and_run_again_if_nothing_had_happened(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    batch = preview(ada, "redrive", make_many(tenants[0], 2))
    assert forecasts(superuser, batch) == ["asks", "asks"]
    start(ada, batch)
    run(superuser=superuser)
    assert results(superuser, batch) == [("asking", None)] * 2
    answer_waiting_run("happened")
    answer_waiting_run("did_not_happen")
    run(superuser=superuser)
    assert results(superuser, batch) == [("done", "happened"), ("running", "queued")]
    assert [row(tenants[0], f"op-{n}")["state"] for n in (1, 2)] == ["succeeded", "queued"]
    protocol.complete(claim_one(), outcome_code="paid")
    run(superuser=superuser)
    assert results(superuser, batch) == [("done", "happened"), ("done", "succeeded")]
    assert standing(superuser, batch) == ("ended", "finished")


def test_an_item_without_an_answer_is_left_as_it_is(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    batch = preview(ada, "redrive", make_many(tenants[0], 2))
    start(ada, batch)
    run(superuser=superuser)
    answer_waiting_run("cannot_tell")
    superuser.execute("UPDATE reconcile_run SET expires_at = clock_timestamp() WHERE ended_at IS NULL")
    run(superuser=superuser)
    assert results(superuser, batch) == [("failed", "cannot_tell"), ("failed", "no_answer")]
    assert [row(tenants[0], f"op-{n}")["state"] for n in (1, 2)] == ["unknown"] * 2


def test_only_items_that_are_as_they_were_are_changed(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    otto = add_person("otto", tenants[0])
    digests = without_reconciler(tenants[0], 3)
    batch = preview(ada, "verdict", digests)
    start(ada, batch, **UNRESOLVED)
    assert act(otto, "verdict", digests[1], seen(tenants[0], "op-2")).outcome == "applied"
    run(superuser=superuser)
    assert results(superuser, batch) == [("done", "unknown"), ("changed", "succeeded"), ("done", "unknown")]
    assert [row(tenants[0], f"op-{n}")["closed"] for n in (1, 2, 3)] == [True, False, True]
    assert row(tenants[0], "op-2")["outcome_code"] == "recorded_by_person"


def test_the_preview_says_for_each_item_why_nothing_will_be_done(tenants: tuple[str, str], superuser: Any) -> None:
    ada = add_person("ada", tenants[0])
    add_person("spare", tenants[1])
    superuser.execute(
        "INSERT INTO membership (user_id, tenant_id, role) VALUES (%s, %s, 'viewer')", [ada.pk, tenants[1]]
    )
    (open_item,) = without_reconciler(tenants[0], 1)
    ended = make_item(State.SUCCEEDED, tenants[0], "done").op_digest
    foreign = make_item(State.UNKNOWN, tenants[1], "op-1").op_digest
    batch = preview(ada, "verdict", [open_item, ended, foreign])
    assert forecasts(superuser, batch) == ["acts", "ended", "not_permitted"]
    start(ada, batch, **UNRESOLVED)
    run(superuser=superuser)
    assert results(superuser, batch) == [("done", "unknown"), ("refused", "ended"), ("refused", "not_permitted")]
    assert not row(tenants[1])["closed"]


def test_items_of_a_tenant_that_the_person_does_not_see_are_not_in_the_batch(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    batch = preview(ada, "redrive", [make_item(State.UNKNOWN, tenant).op_digest for tenant in tenants])
    assert len(results(superuser, batch)) == 1


def test_bad_outcomes_of_the_first_items_stop_it(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    batch = preview(ada, "reconcile", make_many(tenants[0], 6))
    start(ada, batch)
    run(3, superuser=superuser)
    assert [result for result, _ in results(superuser, batch)] == ["asking"] * 3 + ["waiting"] * 3
    for verdict in ("happened", "cannot_tell", "happened"):
        answer_waiting_run(verdict)
    run(2, superuser=superuser)
    assert standing(superuser, batch) == ("stopped", "failures")
    assert [result for result, _ in results(superuser, batch)] == ["done", "failed", "done"] + ["waiting"] * 3
    assert reconciles.take() is None

    assert decide(ada, "resume_batch", batch).outcome == "applied"
    run(superuser=superuser)
    for _ in range(3):
        answer_waiting_run("did_not_happen")
    run(2, superuser=superuser)
    assert standing(superuser, batch) == ("ended", "finished")
    assert results(superuser, batch)[3:] == [("done", "did_not_happen")] * 3


def test_a_first_item_that_nobody_runs_counts_as_failed(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(target="A")
    digests = []
    for n in (1, 2):
        enqueue(tenants[0], f"op-{n}")
        digests.append(claim_one().op_digest)
    batch = preview(ada, "revoke", digests)
    start(ada, batch, first=1)
    run(2, superuser=superuser)
    assert results(superuser, batch) == [("running", "queued"), ("waiting", None)]
    superuser.execute("UPDATE batch_item SET acted_at = acted_at - interval '6 minutes'")
    run(superuser=superuser)
    assert results(superuser, batch) == [("failed", "queued"), ("waiting", None)]
    assert standing(superuser, batch) == ("stopped", "failures")


def test_it_can_be_paused_resumed_and_cancelled(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    batch = preview(ada, "verdict", without_reconciler(tenants[0], 4))
    start(ada, batch, first=1, **UNRESOLVED)
    run(superuser=superuser)
    assert decide(ada, "pause_batch", batch).outcome == "applied"
    run(3, superuser=superuser)
    assert [result for result, _ in results(superuser, batch)] == ["done"] + ["waiting"] * 3
    assert decide(ada, "resume_batch", batch).outcome == "applied"
    run(superuser=superuser)
    assert decide(ada, "cancel_batch", batch).outcome == "applied"
    run(3, superuser=superuser)
    assert standing(superuser, batch) == ("ended", "cancelled")
    assert [result for result, _ in results(superuser, batch)] == ["done"] * 2 + ["waiting"] * 2
    assert decide(ada, "resume_batch", batch).outcome == "changed"


def test_after_a_cancel_a_question_is_followed_but_nothing_runs_again(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    batch = preview(ada, "redrive", make_many(tenants[0], 2))
    start(ada, batch)
    run(superuser=superuser)
    assert decide(ada, "cancel_batch", batch).outcome == "applied"
    answer_waiting_run("happened")
    answer_waiting_run("did_not_happen")
    run(2, superuser=superuser)
    assert results(superuser, batch) == [("done", "happened"), ("waiting", "did_not_happen")]
    assert standing(superuser, batch) == ("ended", "cancelled")
    assert row(tenants[0], "op-2")["state"] == "unknown"


def test_it_stops_when_its_person_loses_the_right(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    batch = preview(ada, "verdict", without_reconciler(tenants[0], 3))
    start(ada, batch, first=1, **UNRESOLVED)
    run(superuser=superuser)
    superuser.execute("UPDATE membership SET role = 'viewer' WHERE user_id = %s", [ada.pk])
    run(3, superuser=superuser)
    assert [code for _, code in results(superuser, batch)].count("unknown") == 1
    assert sum(row(tenants[0], f"op-{n}")["closed"] for n in (1, 2, 3)) == 1
    assert standing(superuser, batch) == ("stopped", "not_permitted")


def test_items_that_take_two_persons_make_the_whole_batch_take_two(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    otto = add_person("otto", tenants[0])
    viewer = add_person("vera", tenants[0], role="viewer")
    batch = preview(ada, "verdict", make_many(tenants[0], 2, target="D", max_attempts=1, second_person=["verdict"]))
    start(ada, batch, **UNRESOLVED)
    run(superuser=superuser)
    assert standing(superuser, batch) == ("asked", None)
    assert decide(ada, "agree_to_batch", batch).because == "own_request"
    assert decide(viewer, "agree_to_batch", batch).because == "not_permitted"
    assert decide(otto, "agree_to_batch", batch, items_hash="00").outcome == "changed"
    assert decide(otto, "agree_to_batch", batch).outcome == "applied"
    run(superuser=superuser)
    assert results(superuser, batch) == [("done", "unknown")] * 2
    entries = superuser.execute(
        "SELECT actor, second_person, batch FROM audit_entry WHERE verb = 'verdict' AND outcome = 'applied'"
    ).fetchall()
    assert entries == [(ada.pk, otto.pk, batch)] * 2


def test_a_question_that_takes_two_persons_makes_the_batch_take_two(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    otto = add_person("otto", tenants[0])
    batch = preview(ada, "redrive", make_many(tenants[0], 1, second_person=["reconcile"]))
    start(ada, batch)
    assert standing(superuser, batch) == ("asked", None)
    assert decide(otto, "agree_to_batch", batch).outcome == "applied"
    run(superuser=superuser)
    assert results(superuser, batch) == [("asking", None)]


def test_an_agreement_ends_when_the_second_person_loses_the_right(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    otto = add_person("otto", tenants[0])
    batch = preview(ada, "verdict", make_many(tenants[0], 1, target="D", max_attempts=1, second_person=["verdict"]))
    start(ada, batch, **UNRESOLVED)
    assert decide(otto, "agree_to_batch", batch).outcome == "applied"
    superuser.execute("DELETE FROM membership WHERE user_id = %s", [otto.pk])
    run(superuser=superuser)
    assert results(superuser, batch) == [("refused", "second_person_needed")]


def test_the_agreement_to_a_batch_counts_for_no_other_decision(ada: Any, tenants: tuple[str, str]) -> None:
    otto = add_person("otto", tenants[0])
    digests = make_many(tenants[0], 1, target="D", max_attempts=1, second_person=["verdict"])
    batch = preview(ada, "verdict", digests)
    start(ada, batch, **UNRESOLVED)
    assert decide(otto, "agree_to_batch", batch).outcome == "applied"
    assert act(ada, "verdict", digests[0], seen(tenants[0]), **UNRESOLVED).because == "second_person_needed"


def test_a_keeper_that_dies_leaves_no_item_half_done_and_none_twice(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    batch = preview(ada, "verdict", without_reconciler(tenants[0], 3))
    start(ada, batch, **UNRESOLVED)
    with connections["keeper"].cursor() as cursor:
        cursor.execute("BEGIN")
        cursor.execute("SELECT acted FROM fencewatch.run_batch('test')")
        assert cursor.fetchone() == (3,)
    connections["keeper"].close()
    assert results(superuser, batch) == [("waiting", None)] * 3
    run(3, superuser=superuser)
    assert results(superuser, batch) == [("done", "unknown")] * 3
    applied = "SELECT count(*) FROM audit_entry WHERE verb = 'verdict' AND outcome = 'applied'"
    assert superuser.execute(applied).fetchone() == (3,)


def test_two_keepers_never_have_the_same_batch(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    batch = preview(ada, "verdict", without_reconciler(tenants[0], 12))
    start(ada, batch, speed=10_000, **UNRESOLVED)

    def keep() -> None:
        carry_out(seconds=20, stop=lambda: standing(superuser, batch)[0] == "ended")
        connections["keeper"].close()

    keepers = [Thread(target=keep) for _ in range(2)]
    for keeper in keepers:
        keeper.start()
    for keeper in keepers:
        keeper.join()
    assert results(superuser, batch) == [("done", "unknown")] * 12
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE verb = 'verdict'").fetchone() == (12,)


def test_the_schedule_leaves_items_alone_that_a_batch_will_have(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    digests = make_many(tenants[0], 1, backoff_seconds=0)
    batch = preview(ada, "redrive", digests)
    superuser.execute("ALTER TABLE work_item DISABLE TRIGGER USER")
    superuser.execute("UPDATE work_item SET updated_at = updated_at - interval '1 hour'")
    assert reconciles.schedule() == 0
    superuser.execute("UPDATE batch SET holds_until = clock_timestamp()")
    superuser.execute("ALTER TABLE work_item ENABLE TRIGGER USER")
    assert reconciles.schedule() == 1
    assert batch


def test_a_question_of_the_schedule_that_is_under_way_is_not_asked_again(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    digests = make_many(tenants[0], 1)
    assert act(ada, "reconcile", digests[0], seen(tenants[0])).outcome == "applied"
    batch = preview(ada, "redrive", digests)
    start(ada, batch)
    run(superuser=superuser)
    assert results(superuser, batch) == [("asking", None)]
    answer_waiting_run("did_not_happen")
    run(superuser=superuser)
    assert results(superuser, batch) == [("running", "queued")]
    assert superuser.execute("SELECT count(*) FROM reconcile_run").fetchone() == (1,)


def test_a_locked_item_has_its_turn_later(ada: Any, tenants: tuple[str, str], superuser: Any, database: Any) -> None:
    batch = preview(ada, "verdict", without_reconciler(tenants[0], 2))
    start(ada, batch, **UNRESOLVED)
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item WHERE operation_id = 'op-1' FOR UPDATE")
        with connections["keeper"].cursor() as cursor:
            cursor.execute("SELECT acted FROM fencewatch.run_batch('test')")
            assert cursor.fetchone() == (1,)
    assert results(superuser, batch) == [("waiting", None), ("done", "unknown")]
    run(2, superuser=superuser)
    assert results(superuser, batch) == [("done", "unknown")] * 2


def test_the_log_has_one_entry_for_the_batch_and_one_for_each_item(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    batch = preview(ada, "verdict", without_reconciler(tenants[0], 2))
    start(ada, batch, **UNRESOLVED)
    run(superuser=superuser)
    entries = superuser.execute(
        "SELECT e.verb, e.outcome, e.actor, t.reason FROM audit_entry e JOIN audit_text t USING (entry_id)"
        " WHERE e.batch = %s ORDER BY e.entry_id",
        [batch],
    ).fetchall()
    assert entries == [(verb, "applied", ada.pk, WHY) for verb in ("start_batch", "verdict", "verdict")]


def test_payloads_are_checked_before_they_are_approved(pia: Any, tenants: tuple[str, str], superuser: Any) -> None:
    batch = preview(pia, "approve", make_many(tenants[0], 2, State.QUARANTINED))
    start(pia, batch)
    run(superuser=superuser)
    assert answer_check()
    assert answer_check(reason="schema_invalid")
    run(superuser=superuser)
    assert results(superuser, batch) == [("running", "queued"), ("refused", "not_understood")]


@pytest.mark.parametrize(
    ("verb", "state", "person", "left_as"),
    [
        ("abandon", State.QUEUED, "operator", "failed_terminal"),
        ("reject", State.QUARANTINED, "approver", "failed_terminal"),
        ("revoke", State.CLAIMED, "operator", "queued"),
    ],
)
def test_each_action_does_for_many_what_it_does_for_one(
    verb: str, state: State, person: str, left_as: str, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    enqueue(tenants[0])
    if state is not State.QUEUED:
        claim = claim_one()
        if state is State.QUARANTINED:
            protocol.quarantine(claim, reason="unparseable")  # type: ignore[arg-type]
    ann = add_person("ann", tenants[0], role=person)
    batch = preview(ann, verb, [row(tenants[0])["op_digest"]])
    start(ann, batch)
    run(superuser=superuser)
    assert row(tenants[0])["state"] == left_as


def test_an_action_that_is_not_for_many_items_begins_no_batch(ada: Any, pia: Any, tenants: tuple[str, str]) -> None:
    for person, verb in ((pia, "replace"), (ada, "reveal"), (ada, "approve"), (ada, "start_batch"), (ada, "no verb")):
        with operator_context(person.pk, writes=True):
            assert batches.open_batch(verb, chosen_by={}) is None


def test_nobody_else_can_change_or_see_a_batch(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    eve, vera = add_person("eve", tenants[1]), add_person("vera", tenants[0], role="viewer")
    digests = without_reconciler(tenants[0], 2)
    batch = preview(ada, "verdict", digests[:1])
    with operator_context(eve.pk, writes=True):
        assert batches.add(batch, digests) == 0
    otto = add_person("otto", tenants[0])
    assert decide(otto, "start_batch", batch, **UNRESOLVED).because == "no_such_batch"
    start(ada, batch, **UNRESOLVED)
    for verb in ("pause_batch", "cancel_batch", "resume_batch", "agree_to_batch"):
        assert decide(eve, verb, batch).because == "no_such_batch"
        assert decide(vera, verb, batch).because == "not_permitted"
    with operator_context(eve.pk):
        assert not Batch.objects.exists()
    with operator_context(ada.pk, writes=True):
        assert batches.add(batch, digests) == 0, "it has started"
    assert decide(otto, "pause_batch", batch).outcome == "applied", "a colleague with the right can stop it"


def test_it_starts_only_with_the_items_that_were_shown(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    digests = without_reconciler(tenants[0], 2)
    batch = preview(ada, "verdict", digests[:1])
    with operator_context(ada.pk):
        shown = bytes(Batch.objects.get(batch_id=batch).items_hash).hex()
    with operator_context(ada.pk, writes=True):
        batches.add(batch, digests)
        batches.examine(batch)
    assert decide(ada, "start_batch", batch, items_hash=shown, **UNRESOLVED).outcome == "changed"
    assert standing(superuser, batch) == ("preview", None)


def test_a_start_without_a_verdict_a_reason_or_an_item_that_can_change_is_refused(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    digests = without_reconciler(tenants[0], 1)
    batch = preview(ada, "verdict", digests)
    assert decide(ada, "start_batch", batch).because == "no_such_verdict"
    assert decide(ada, "start_batch", batch, reason=" ", **UNRESOLVED).because == "reason_missing"
    assert decide(ada, "start_batch", batch, verdict="happened").because == "evidence_missing"
    assert decide(ada, "start_batch", batch, reason="op-1 is lost", **UNRESOLVED).because == "reason_names_the_item"
    assert "op-1" not in str(superuser.execute("SELECT reason FROM audit_text").fetchall())
    assert decide(ada, "start_batch", preview(ada, "revoke", digests)).because == "nothing_to_do"


def test_a_double_click_starts_a_batch_once(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    batch, token = preview(ada, "verdict", without_reconciler(tenants[0], 1)), uuid4()
    first = decide(ada, "start_batch", batch, token=token, **UNRESOLVED)
    second = decide(ada, "start_batch", batch, token=token, **UNRESOLVED)
    assert (first.outcome, first.repeated, second.outcome, second.repeated) == ("applied", False, "applied", True)
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE verb = 'start_batch'").fetchone() == (1,)


def test_of_the_previews_that_nobody_started_the_newest_five_stay(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    digests = without_reconciler(tenants[0], 1)
    made = [preview(ada, "verdict", digests) for _ in range(7)]
    kept = superuser.execute("SELECT batch_id FROM batch ORDER BY made_at").fetchall()
    assert [batch for (batch,) in kept] == made[2:]
