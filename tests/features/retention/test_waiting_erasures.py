"""When an erasure waits, what stops it, and that it reaches an item which was closed as unresolved."""

import json

import pytest

from fencewatch.workitems.audit import check_audit
from fencewatch.workitems.features.audit.kinds import KIND_OF
from fencewatch.workitems.features.retention import erasures, record, tasks
from fencewatch.workitems.features.retention.rules import drop_rule
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State
from tests.factories.actions import act_on, reconcile_with
from tests.factories.items import enqueue, make_item, row
from tests.factories.tombstones import age_history, age_items
from tests.features.retention.deciding import DONE, TOO_LATE, decide, operations, refused, stages
from tests.features.retention.erasing import keeper_works, preview, read
from tests.features.retention.rounds import found, hold, keep, lift_holds, pay, run_round


@pytest.fixture
def agreed(olga, otto, north, tenants):
    """The erasure of a tenant with one item, in its last hour."""
    pay(tenants[0], "op-1")
    erasure = preview(olga, north, None)
    assert [decide(olga, erasures.start, erasure), decide(otto, erasures.agree, erasure)] == [DONE, DONE]
    tasks.erase()
    return erasure


def test_a_hold_stops_a_tenants_erasure_until_it_has_ended(agreed, olga, tenants, superuser):
    hold(olga, superuser, tenants[0])
    keeper_works(superuser)
    assert operations(superuser) == found(superuser, "payload", "payload_ref") == {(tenants[0], "op-1")}
    assert record.wait_of(read(olga, agreed)) == record.WAITS["legal_hold"]
    lift_holds(olga)
    keeper_works(superuser)
    assert (stages(olga, agreed), operations(superuser)) == (["ended"], set())


def test_a_tenant_whose_erasure_is_cancelled_is_whole_and_takes_work(agreed, olga, tenants, superuser):
    assert read(olga, agreed).can_be_cancelled
    assert decide(olga, erasures.cancel, agreed) == DONE
    keeper_works(superuser)
    assert [enqueue(tenants[0], name).outcome for name in ("op-1", "op-2")] == [Answer.REPLAY, Answer.ENQUEUED]


def test_a_tenant_that_has_lost_an_item_never_opens_again(agreed, olga, superuser):
    superuser.execute("UPDATE tenant SET erased_since = erased_since - interval '2 hours'")
    superuser.execute("UPDATE erasure SET due_at = now(); SELECT erase(1, false)")
    assert (operations(superuser), read(olga, agreed).can_be_cancelled) == (set(), False)
    assert decide(olga, erasures.cancel, agreed) == TOO_LATE


@pytest.mark.parametrize("then", ["three days", "second approver", "cancel", "the requester leaves"])
def test_an_erasure_against_a_users_rule_says_so_and_waits(olga, otto, north, tenants, superuser, then):
    pay(tenants[0], "op-1")
    unruled = preview(olga, north, ["op-1"])
    assert "overrides" not in record.text_of(read(olga, unruled), {})
    keep("work", 3650, job_type="test.job")
    assert "overrides a retention rule" in record.text_of(read(olga, preview(olga, north, ["op-1"])), {})
    drop_rule(kind="work", job_type="test.job", state="", reason="no way round")
    assert [decide(olga, verb, unruled) for verb in (erasures.start, erasures.agree)] == [DONE, refused("same_person")]
    superuser.execute("UPDATE erasure SET started_at = started_at - interval '71 hours'")
    tasks.forget()
    keeper_works(superuser)
    assert found(superuser, "payload", "payload_ref") == {(tenants[0], "op-1")}
    if then == "the requester leaves":
        superuser.execute("UPDATE auth_user SET is_active = false WHERE id = %s", [olga.pk])
    elif then != "three days":
        assert decide(otto, erasures.cancel if then == "cancel" else erasures.agree, unruled) == DONE
    if then != "second approver":
        superuser.execute("UPDATE erasure SET started_at = started_at - interval '1 hour'")
    tasks.forget()
    superuser.execute("UPDATE auth_user SET is_active = true")
    tasks.forget()
    keeper_works(superuser)
    assert bool(operations(superuser)) == (then in ("cancel", "the requester leaves"))
    assert enqueue(tenants[0], "op-2").outcome == Answer.ENQUEUED


@pytest.mark.parametrize("by", ["erasure", "retention"])
def test_an_item_that_was_closed_as_unresolved_goes_and_never_runs_again(olga, ada, north, tenants, superuser, by):
    claim = make_item(State.UNKNOWN, tenants[0])
    make_item(State.UNKNOWN, tenants[1])
    PostgresPayloads().put(tenant_id=tenants[0], payload_ref=row(tenants[0])["payload_ref"], body=b"an IBAN")
    reconcile_with(ada, claim, "cannot_tell")
    assert act_on(ada, "verdict", claim, verdict="cannot_tell").because is None
    if by == "erasure":
        decide(olga, erasures.start, preview(olga, north, ["op-1"]))
        keeper_works(superuser, hours=0)
        hold(olga, superuser, tenants[0])
        keeper_works(superuser)
        assert act_on(ada, "verdict", claim, verdict="did_not_happen").because == "ended"
        lift_holds(olga)
        keeper_works(superuser)
    else:
        age_items(superuser, days=4000)
        run_round(superuser, times=2)
        assert len(operations(superuser)) == 2, "it was closed today"
        age_history(superuser, days=366)
        run_round(superuser, times=2)
    again = enqueue(tenants[0])
    assert (again.outcome, again.state) == (Answer.REPLAY, State.UNKNOWN)
    assert (operations(superuser), found(superuser, "payload", "payload_ref")) == ({(tenants[1], "op-1")}, set())


def test_destruction_is_an_exception_for_the_review_and_for_the_checker(agreed, olga, south, tenants, superuser):
    pay(tenants[1], "op-1")
    decide(olga, erasures.start, preview(olga, south, ["op-1"]))
    keep("work", 3650)
    keep("work", 1000)
    hold(olga, superuser, tenants[1])
    lift_holds(olga)
    entries = superuser.execute(f"SELECT to_jsonb(e), {KIND_OF} FROM audit_entry e ORDER BY entry_id").fetchall()
    destructive = [entry["verb"] for entry, kind in entries if kind == "destruction"]
    assert destructive == ["agree_erasure", "erase", "retention_shorten", "lift_legal_hold"]
    for entry, kind in entries:
        assert check_audit.kind_of(entry | {"subject": json.dumps(entry["subject"])}) == kind
