"""
Verbs that need a second person: another person decides about exactly the item that the first one saw, and only once.
"""

import hashlib
from collections import Counter
from typing import Any
from uuid import UUID, uuid4

import psycopg
import pytest
from django.contrib.auth import get_user_model
from django.db import connections, transaction

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership, add_to_team, remove_from_team, remove_membership
from fencewatch.workitems.operations import approvals
from fencewatch.workitems.queries.approvals.approval_requests import requests
from fencewatch.workitems.states import State
from fencewatch.workitems.worker import reconciler
from tests.factories.actions import (
    EVIDENCE,
    act,
    age_answers,
    age_items,
    answer_check,
    answer_waiting_run,
    check_payload_now,
    reconcile_with,
    rule_out,
    seen,
)
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, make_item, row
from tests.factories.people import add_person
from tests.factories.second_person import decide, ending_of, newest_request, send_request
from tests.fixtures.threads import AtOnce

BODY = b'{"version": 1, "amount": 3}'


@pytest.fixture
def bob(tenants: tuple[str, str]) -> Any:
    return add_person("bob", tenants[0])


@pytest.fixture
def type_d_claim(tenants: tuple[str, str], superuser: Any) -> protocol.Claim:
    """An unknown item of type D, whose settle time is over."""
    add_job_type(target="D", max_attempts=1, ceiling=2, settle_seconds=0, answer_valid_seconds=3600)
    enqueue(tenants[0])
    claim = claim_one()
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    return claim


def count_requests(person: Any) -> int:
    """The number of requests that the navigation shows to this person."""
    with operator_context(person.pk) as reader:
        return reader.requests_to_decide


def did_not_happen(person: Any, claim: protocol.Claim, tenant: str) -> None:
    answer = act(person, "verdict", claim.op_digest, seen(tenant), verdict="did_not_happen", evidence=EVIDENCE)
    assert answer.outcome == "applied"


@pytest.fixture
def request_id(ada: Any, type_d_claim: protocol.Claim, tenants: tuple[str, str], superuser: Any) -> UUID:
    did_not_happen(ada, type_d_claim, tenants[0])
    assert send_request(ada, "redrive", type_d_claim.op_digest, seen(tenants[0])).outcome == "applied"
    return newest_request(superuser)


def test_a_redrive_of_type_d_needs_two_persons(
    ada: Any, bob: Any, type_d_claim: protocol.Claim, request_id: UUID, tenants: tuple[str, str], superuser: Any
) -> None:
    before = row(tenants[0])
    alone = act(ada, "redrive", type_d_claim.op_digest, seen(tenants[0]))
    assert (alone.outcome, alone.because) == ("refused", "second_person_asked")
    assert row(tenants[0]) == before
    answer = decide(bob, request_id)
    assert (answer.outcome, answer.state_now) == ("applied", "queued")
    after = row(tenants[0])
    assert (after["state"], after["fence"]) == ("queued", answer.fence_now)
    assert after["fence"] > before["fence"]
    assert ending_of(superuser, request_id) == ("agreed", bob.pk)
    entries = superuser.execute(
        "SELECT verb, outcome, actor, second_person FROM audit_entry"
        " WHERE verb IN ('request', 'agree', 'redrive') ORDER BY entry_id"
    ).fetchall()
    assert entries == [
        ("request", "applied", ada.pk, None),
        ("redrive", "refused", ada.pk, None),
        ("redrive", "applied", bob.pk, ada.pk),
        ("agree", "applied", bob.pk, ada.pk),
    ]
    assert claim_one().cleared, "the two persons' decision clears one attempt"


def test_without_a_fresh_verdict_no_request_can_be_made(
    ada: Any, type_d_claim: protocol.Claim, tenants: tuple[str, str]
) -> None:
    answer = send_request(ada, "redrive", type_d_claim.op_digest, seen(tenants[0]))
    assert (answer.outcome, answer.because) == ("refused", "no_fresh_verdict")


def test_nobody_decides_about_their_own_request(
    ada: Any, request_id: UUID, tenants: tuple[str, str], superuser: Any
) -> None:
    before = row(tenants[0])
    answer = decide(ada, request_id)
    assert (answer.outcome, answer.because) == ("refused", "own_request")
    assert decide(ada, request_id, "decline").because == "own_request"
    assert row(tenants[0]) == before
    assert ending_of(superuser, request_id) == (None, None)


def test_two_accounts_of_one_human_are_one_person(ada: Any, request_id: UUID, tenants: tuple[str, str]) -> None:
    other = add_person("ada-admin", tenants[0])
    for name, mail in (("ada", "Ada@example.org"), ("ada-admin", " ada@EXAMPLE.org")):
        get_user_model().objects.filter(username=name).update(email=mail)
    assert decide(other, request_id).because == "own_request"


def test_the_second_person_needs_the_right_at_the_time_of_the_decision(
    bob: Any, request_id: UUID, tenants: tuple[str, str], superuser: Any
) -> None:
    with operator_context(bob.pk, writes=True):
        remove_membership(user_id=bob.pk, tenant_id=tenants[0], role="operator")
        add_membership(user_id=bob.pk, tenant_id=tenants[0], role="viewer")
        answer = approvals.decide(request_id, "agree", reason="x", token=uuid4())
    assert (answer.outcome, answer.because) == ("refused", "not_permitted")
    assert ending_of(superuser, request_id) == (None, None)


def test_a_person_of_another_tenant_cannot_see_a_request(
    request_id: UUID, tenants: tuple[str, str], superuser: Any
) -> None:
    stranger = add_person("sam", tenants[1])
    answer = decide(stranger, request_id)
    assert (answer.outcome, answer.because, answer.state_now) == ("refused", "no_such_request", None)
    assert decide(stranger, uuid4()) == answer
    with operator_context(stranger.pk), connections["default"].cursor() as cursor:
        cursor.execute("SELECT count(*) FROM second_person_request")
        assert cursor.fetchone() == (0,)


def test_a_request_is_declined_or_withdrawn_once(
    ada: Any, bob: Any, request_id: UUID, tenants: tuple[str, str], superuser: Any
) -> None:
    before = row(tenants[0])
    assert decide(bob, request_id, "withdraw").because == "not_your_request"
    assert decide(bob, request_id, "decline", reason="not yet").outcome == "applied"
    assert ending_of(superuser, request_id) == ("declined", bob.pk)
    late = decide(bob, request_id)
    assert (late.outcome, late.because) == ("changed", "decided_already")
    assert row(tenants[0]) == before
    assert send_request(ada, "redrive", row(tenants[0])["op_digest"], seen(tenants[0])).outcome == "applied"
    again = newest_request(superuser)
    assert decide(ada, again, "withdraw").outcome == "applied"
    assert ending_of(superuser, again) == ("withdrawn", ada.pk)


def test_an_expired_request_cannot_be_agreed_to(
    bob: Any, request_id: UUID, tenants: tuple[str, str], superuser: Any
) -> None:
    before = row(tenants[0])
    superuser.execute("UPDATE second_person_request SET expires_at = clock_timestamp()")
    answer = decide(bob, request_id)
    assert (answer.outcome, answer.because) == ("changed", "request_expired")
    assert row(tenants[0]) == before


def test_a_request_expires_with_the_answer_that_it_needs(request_id: UUID, superuser: Any) -> None:
    (left,) = superuser.execute(
        "SELECT extract(epoch FROM expires_at - clock_timestamp()) FROM second_person_request WHERE request_id = %s",
        [request_id],
    ).fetchone()
    assert 3000 < left <= 3600


def test_an_agreement_does_not_change_an_item_that_has_changed(
    ada: Any, bob: Any, type_d_claim: protocol.Claim, request_id: UUID, tenants: tuple[str, str], superuser: Any
) -> None:
    did_not_happen(ada, type_d_claim, tenants[0])  # another verdict raises the fence
    before = row(tenants[0])
    answer = decide(bob, request_id)
    assert (answer.outcome, answer.because) == ("changed", "changed_meanwhile")
    assert row(tenants[0]) == before
    assert ending_of(superuser, request_id)[0] == "overtaken"
    assert send_request(ada, "redrive", type_d_claim.op_digest, seen(tenants[0])).outcome == "applied", (
        "a new request is possible"
    )


def test_an_agreement_does_not_count_for_another_payload(
    bob: Any, request_id: UUID, tenants: tuple[str, str], superuser: Any
) -> None:
    """The guard lets no hash change. Even without the guard, an agreement counts only for the requested payload."""
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET payload_hash = sha256('other')")
    before = row(tenants[0])
    answer = decide(bob, request_id)
    assert (answer.outcome, answer.because) == ("changed", "changed_meanwhile")
    assert (row(tenants[0]), ending_of(superuser, request_id)[0]) == (before, "overtaken")


def test_of_two_simultaneous_decisions_only_one_counts(
    ada: Any, bob: Any, type_d_claim: protocol.Claim, tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    eve = add_person("eve", tenants[0])
    did_not_happen(ada, type_d_claim, tenants[0])
    for number in range(10):
        assert send_request(
            ada, "abandon" if number == 9 else "redrive", type_d_claim.op_digest, seen(tenants[0])
        ).outcome in {
            "applied",
            "refused",
        }
        request = newest_request(superuser)
        answers = at_once(lambda: decide(bob, request, "decline"), lambda: decide(eve, request, "decline"))  # noqa: B023
        assert Counter(answer.outcome for answer in answers) in (Counter(applied=1, changed=1), Counter(changed=2))
    assert superuser.execute(
        "SELECT count(*) FROM audit_entry WHERE verb = 'decline' AND outcome = 'applied'"
    ).fetchone() == (9,)


def test_two_simultaneous_agreements_apply_the_action_once(
    ada: Any, bob: Any, request_id: UUID, tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    eve = add_person("eve", tenants[0])
    answers = at_once(lambda: decide(bob, request_id), lambda: decide(eve, request_id))
    assert Counter(answer.outcome for answer in answers) == Counter(applied=1, changed=1)
    assert superuser.execute("SELECT count(*) FROM work_event WHERE verb = 'redrive'").fetchone() == (1,)


def test_a_decision_that_is_sent_twice_counts_once(bob: Any, request_id: UUID) -> None:
    token = uuid4()
    first, second = decide(bob, request_id, token=token), decide(bob, request_id, token=token)
    assert (first.outcome, second.outcome, second.repeated) == ("applied", "applied", True)


def test_a_job_type_may_demand_a_second_approver_for_any_action(
    ada: Any, bob: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(
        second_person=["revoke", "reconcile", "verdict", "abandon", "approve", "reject", "replace"], settle_seconds=0
    )
    pia, paul = (add_person(name, tenants[0], role="approver") for name in ("pia", "paul"))
    enqueue(tenants[0])
    digest = claim_one().op_digest
    assert act(ada, "revoke", digest, seen(tenants[0])).because == "second_person_needed"
    assert send_request(ada, "revoke", digest, seen(tenants[0])).outcome == "applied"
    assert decide(bob, newest_request(superuser)).state_now == "queued"
    protocol.complete(claim_one(), outcome_code="done")

    unknown = make_item(State.UNKNOWN, tenants[0], "op-3").op_digest
    assert reconciler.schedule() == 0, "the schedule starts nothing that needs a second person"
    assert send_request(ada, "reconcile", unknown, seen(tenants[0], "op-3")).outcome == "applied"
    assert decide(bob, newest_request(superuser)).outcome == "applied"
    answer_waiting_run("cannot_tell")
    more = {"verdict": "happened", "outcome_code": "paid"}
    assert (
        send_request(ada, "verdict", unknown, seen(tenants[0], "op-3"), inputs=more, evidence=EVIDENCE).outcome
        == "applied"
    )
    assert decide(bob, newest_request(superuser)).state_now == "succeeded"
    assert row(tenants[0], "op-3")["outcome_code"] == "paid"

    quarantined = make_item(State.QUARANTINED, tenants[0], "op-2").op_digest
    check_payload_now(pia, quarantined, tenants[0], "op-2")
    assert act(pia, "approve", quarantined, seen(tenants[0], "op-2")).because == "second_person_needed"
    assert send_request(pia, "approve", quarantined, seen(tenants[0], "op-2")).outcome == "applied"
    assert decide(ada, newest_request(superuser)).because == "not_permitted", "an operator does not approve payloads"
    assert decide(paul, newest_request(superuser)).state_now == "queued"
    claim = claim_one()
    protocol.quarantine(claim, reason="unparseable")
    request_id = send_request(
        pia, "replace", quarantined, seen(tenants[0], "op-2"), inputs={"operation": "op-2b"}, body=BODY
    )
    assert request_id.outcome == "applied"
    assert superuser.execute("SELECT count(*) FROM work_item WHERE operation_id = 'op-2b'").fetchone() == (0,)
    assert decide(paul, newest_request(superuser)).outcome == "applied"
    assert row(tenants[0], "op-2b")["payload_hash"] == hashlib.sha256(BODY).digest()
    assert row(tenants[0], "op-2")["outcome_code"] == "superseded"


def test_a_request_stays_open_until_there_is_a_fresh_check(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(second_person=["approve"])
    pia, paul = (add_person(name, tenants[0], role="approver") for name in ("pia", "paul"))
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest
    check_payload_now(pia, digest, tenants[0])
    assert send_request(pia, "approve", digest, seen(tenants[0])).outcome == "applied"
    request = newest_request(superuser)
    superuser.execute("UPDATE payload_check SET checked_at = checked_at - interval '1 hour'")
    assert decide(paul, request).because == "no_fresh_check"
    assert ending_of(superuser, request) == (None, None)
    assert act(paul, "check", digest, seen(tenants[0])).outcome == "applied"
    answer_check()
    assert decide(paul, request).outcome == "applied"


def test_no_request_can_be_made_if_one_person_is_enough(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0])
    claim = claim_one()
    answer = send_request(ada, "revoke", claim.op_digest, seen(tenants[0]))
    assert (answer.outcome, answer.because) == ("refused", "one_person_is_enough")


def test_a_replacement_that_may_repeat_an_effect_needs_two_persons(tenants: tuple[str, str], superuser: Any) -> None:
    """A foreign worker claimed and quarantined the item. Nobody knows whether it acted before."""
    add_job_type(foreign_claims=True, target="D", max_attempts=1, ceiling=1, settle_seconds=0)
    pia = add_person("pia", tenants[0], role="approver")
    made = enqueue(tenants[0])
    with connections["worker"].cursor() as cursor:
        cursor.execute("SELECT set_config('fencewatch.worker', '', false)")
        try:
            cursor.execute(
                "UPDATE work_item SET state = 'claimed', fence = fence + 1, lease_owner = 'x', attempts = attempts + 1,"
                " lease_expires_at = now() + interval '1 minute' WHERE state = 'queued'"
            )
            cursor.execute("UPDATE work_item SET state = 'quarantined' WHERE state = 'claimed'")
        finally:
            cursor.execute("SELECT set_config('fencewatch.worker', 'stamps', false)")
    assert act(pia, "replace", made.op_digest, seen(tenants[0])).because == "verdict_needed"
    rule_out(superuser, pia, tenants[0])
    answer = act(pia, "replace", made.op_digest, seen(tenants[0]))
    assert (answer.outcome, answer.because) == ("refused", "second_person_needed")
    request_id = send_request(
        pia, "replace", made.op_digest, seen(tenants[0]), inputs={"operation": "op-2"}, body=b"{}"
    )
    assert request_id.outcome == "applied"
    assert decide(add_person("pat", tenants[0], role="approver"), newest_request(superuser)).state_now == "unknown"
    ada = add_person("ada", tenants[0])
    act(ada, "verdict", made.op_digest, seen(tenants[0]), verdict="did_not_happen")
    # a replaced item never runs again
    assert act(ada, "redrive", made.op_digest, seen(tenants[0])).because == "replaced_already"


def test_an_agreement_counts_only_if_the_decision_itself_wrote_it(
    request_id: UUID, tenants: tuple[str, str], superuser: Any, bob: Any
) -> None:
    with (
        operator_context(bob.pk, writes=True),
        connections["default"].cursor() as cursor,
        pytest.raises(Exception, match="permission denied"),
    ):
        cursor.execute("UPDATE second_person_request SET ended_as = 'agreed'")
    superuser.execute(
        "UPDATE second_person_request SET ended_at = clock_timestamp(), ended_as = 'agreed', ended_by = %s,"
        " ended_xid = pg_current_xact_id()",
        [bob.pk],
    )
    answer = act(bob, "redrive", row(tenants[0])["op_digest"], seen(tenants[0]))
    assert answer.because == "second_person_needed", "an agreement counts only in its own transaction"
    with pytest.raises(psycopg.Error, match="request_two_persons"):
        superuser.execute("UPDATE second_person_request SET ended_by = requested_by")


def test_both_persons_must_give_a_reason(
    ada: Any, bob: Any, type_d_claim: protocol.Claim, request_id: UUID, tenants: tuple[str, str]
) -> None:
    assert decide(bob, request_id, reason="  ").because == "reason_missing"
    assert send_request(ada, "abandon", type_d_claim.op_digest, seen(tenants[0], reason="")).because == "reason_missing"


def test_the_first_person_must_still_have_the_right(
    ada: Any, bob: Any, request_id: UUID, tenants: tuple[str, str], superuser: Any
) -> None:
    before = row(tenants[0])
    remove_membership(user_id=ada.pk, tenant_id=tenants[0], role="operator")
    answer = decide(bob, request_id)
    assert (answer.outcome, answer.because) == ("refused", "requester_may_no_longer")
    assert row(tenants[0]) == before


@pytest.mark.parametrize("how", ["left the team", "was deactivated", "was deleted"])
def test_a_request_of_a_person_without_the_right_does_not_count(
    tenants: tuple[str, str], superuser: Any, how: str
) -> None:
    add_job_type(second_person=["approve"])
    pia, paul, petra = (add_person(name, tenants[0], role="approver") for name in ("pia", "paul", "petra"))
    for person in (pia, paul, petra):
        add_to_team(user_id=person.pk, team="checkout")
    digest = make_item(State.QUARANTINED, tenants[0]).op_digest
    check_payload_now(pia, digest, tenants[0])
    assert send_request(pia, "approve", digest, seen(tenants[0])).outcome == "applied"
    request = newest_request(superuser)
    assert count_requests(paul) == 1
    if how == "left the team":
        remove_from_team(user_id=pia.pk, team="checkout")
    elif how == "was deactivated":
        get_user_model().objects.filter(pk=pia.pk).update(is_active=False)
    else:
        pia.delete()
    assert count_requests(paul) == 0
    answer = decide(paul, request)
    assert (answer.outcome, answer.because) == ("refused", "requester_may_no_longer")
    assert row(tenants[0])["state"] == "quarantined"
    assert send_request(paul, "approve", digest, seen(tenants[0])).outcome == "applied", (
        "the old request does not block a new one"
    )
    assert decide(petra, newest_request(superuser)).state_now == "queued"


def test_the_schedule_does_not_reconcile_an_item_while_a_request_waits(
    ada: Any, bob: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(second_person=["verdict"], settle_seconds=0, backoff_seconds=1)
    claim = make_item(State.UNKNOWN, tenants[0])
    reconcile_with(ada, claim, "cannot_tell")
    more = {"verdict": "happened", "outcome_code": "paid"}

    def asks() -> UUID:
        request_id = send_request(ada, "verdict", claim.op_digest, seen(tenants[0]), inputs=more, evidence=EVIDENCE)
        assert request_id.outcome == "applied"
        age_items(superuser, seconds=3600)
        age_answers(superuser, seconds=1800)
        return newest_request(superuser)

    request = asks()
    assert reconciler.schedule() == 0
    assert decide(bob, request, "decline").outcome == "applied"
    assert reconciler.schedule() == 1, "no request waits any more"
    answer_waiting_run("cannot_tell")
    request = asks()
    assert reconciler.schedule() == 0
    assert decide(bob, request).state_now == "succeeded"


def test_a_request_is_busy_while_the_schedule_starts_a_run(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(second_person=["verdict"], settle_seconds=0, backoff_seconds=1)
    claim = make_item(State.UNKNOWN, tenants[0])
    reconcile_with(ada, claim, "cannot_tell")
    age_items(superuser, seconds=3600)
    age_answers(superuser, seconds=1800)
    seen_item = seen(tenants[0])
    with transaction.atomic(using="reconciler"):
        assert reconciler.schedule() == 1
        request_id = send_request(
            ada, "verdict", claim.op_digest, seen_item, inputs={"verdict": "happened"}, evidence=EVIDENCE
        )
        assert (request_id.outcome, request_id.because) == ("busy", "locked")


def test_a_deactivated_person_cannot_agree(bob: Any, request_id: UUID, tenants: tuple[str, str]) -> None:
    get_user_model().objects.filter(pk=bob.pk).update(is_active=False)
    assert decide(bob, request_id).because == "not_permitted"
    assert row(tenants[0])["state"] == "unknown"


def test_each_person_sees_the_number_of_requests_to_decide(
    ada: Any, bob: Any, request_id: UUID, tenants: tuple[str, str]
) -> None:
    vera, sam = add_person("vera", tenants[0], role="viewer"), add_person("sam", tenants[1])
    assert [count_requests(person) for person in (ada, bob, vera, sam)] == [0, 1, 0, 0]
    assert decide(bob, request_id).outcome == "applied"
    assert count_requests(bob) == 0


def test_only_a_verdict_stores_evidence(
    ada: Any, type_d_claim: protocol.Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    did_not_happen(ada, type_d_claim, tenants[0])
    assert (
        send_request(ada, "redrive", type_d_claim.op_digest, seen(tenants[0]), evidence="it is op-1 " * 2_000).outcome
        == "applied"
    )
    (text,) = superuser.execute("SELECT string_agg(proof, '') FROM second_person_request").fetchone()
    assert text == ""


def test_outdated_requests_do_not_hide_a_waiting_one(ada: Any, bob: Any, request_id: UUID, superuser: Any) -> None:
    superuser.execute(
        "INSERT INTO second_person_request (item_id, op_digest, tenant_digest, job_type, verb, state, fence,"
        " payload_hash, why,"
        " requested_by, requested_at, expires_at)"
        " SELECT -n, op_digest, tenant_digest, job_type, verb, state, fence - 1, payload_hash, why,"
        " requested_by, requested_at - interval '1 hour', expires_at"
        " FROM second_person_request, generate_series(1, 300) n"
    )
    with operator_context(bob.pk) as person:
        found = requests(person.scope)
    assert [request.request_id for request in found.waiting] == [request_id]
