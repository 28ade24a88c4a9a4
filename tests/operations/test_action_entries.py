"""Audit entries of reveals, pauses, verdicts and refused actions: their states, reasons and evidence."""

from uuid import uuid4

import psycopg
import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.operations.actions import submit_action
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.actions import EVIDENCE, WHY, act_on, reconcile_with
from tests.factories.items import JOB_TYPE, add_job_type, make_item, parked
from tests.factories.pauses import pause
from tests.factories.people import add_person
from tests.factories.second_person import decide, request_verb


def logged(superuser, action, columns):
    query = f"SELECT {columns} FROM audit_entry LEFT JOIN audit_text USING (entry_id) WHERE verb = %s ORDER BY entry_id"
    return superuser.execute(query, [action]).fetchall()


def test_only_an_applied_action_has_a_state_and_a_fence_afterwards(ada, claim, tenants, superuser):
    act_on(ada, "reveal", claim)
    act_on(add_person("vic", tenants[0], role="viewer"), "reveal", claim)
    assert logged(superuser, "reveal", "outcome, state_after, fence_after") == [
        ("applied", "unknown", claim.fence),
        ("refused", None, None),
    ]


def test_the_entry_of_a_pause_names_its_job_type(ada, tenants, superuser):
    add_job_type()
    pause(ada, tenants[0])
    pause(ada, tenants[0])
    assert logged(superuser, "hold", "outcome, subject ->> 'of'") == [("applied", JOB_TYPE), ("changed", JOB_TYPE)]


def test_evidence_is_stored_with_a_request_but_not_with_a_refusal(ada, tenants, superuser):
    claim = parked(tenants[0], target="D", max_attempts=1, second_person=["verdict"])
    assert act_on(ada, "verdict", claim).because == "second_person_needed"
    request_verb(ada, "verdict", tenants[0], inputs={"verdict": "happened"}, evidence=EVIDENCE)
    assert logged(superuser, "verdict", "reason, evidence") == [(WHY, "")]
    assert logged(superuser, "request", "reason, evidence") == [(WHY, EVIDENCE)]


def test_a_job_type_that_is_named_verdict_needs_no_evidence_to_be_paused(database):
    add_job_type("verdict")
    inputs = {"hours": 4, "verdict": "happened"}
    with operator_context(add_person("eve", None, role="operator").pk, writes=True):
        answer = submit_action("hold", subject="verdict", inputs=inputs, reason=WHY, token=uuid4(), using="default")
    assert answer.outcome == "applied"


@pytest.mark.parametrize(
    ("answer", "verdict", "is_against"),
    [
        ("did_not_happen", "happened", True),
        ("did_not_happen", "did_not_happen", False),
        ("cannot_tell", "happened", False),
    ],
)
def test_the_entry_of_a_verdict_says_whether_it_contradicts_the_target(
    ada, tenants, superuser, answer, verdict, is_against
):
    reconcile_with(ada, parked(tenants[0], second_person=["verdict"]), answer)
    request = request_verb(ada, "verdict", tenants[0], inputs={"verdict": verdict}, evidence=EVIDENCE)
    assert decide(add_person("bob", tenants[0]), request).outcome == "applied"
    assert logged(superuser, "verdict", "subject -> 'against_system'") == [(is_against,)]


def test_a_verdict_contradicts_only_the_answer_about_its_own_item(ada, claim, tenants, superuser):
    parked(tenants[1])
    reconcile_with(ada, claim, "did_not_happen")
    found = superuser.execute("SELECT tenant_id, is_against_system(op_digest, 'happened') FROM work_item")
    assert dict(found.fetchall()) == {tenants[0]: True, tenants[1]: None}


def test_the_reason_for_a_batch_cannot_name_one_of_its_items_by_a_common_word(ada, tenants):
    add_job_type()
    chosen, _ = (make_item(State.UNKNOWN, tenants[0], operation) for operation in ("march", "april"))
    batch = batches.preview(ada, "reconcile", [chosen.op_digest])
    refused = batches.decide(ada, "start_batch", batch, reason="the outage in March")
    assert (refused.because, refused.state_now) == ("reason_names_the_item", "preview")
    assert batches.decide(ada, "start_batch", batch, reason="the outage in April").outcome == "applied"


def test_retention_may_delete_a_reason_but_never_rewrite_it(ada, claim, superuser):
    act_on(ada, "reveal", claim)
    with superuser.transaction(force_rollback=True):
        superuser.execute("GRANT UPDATE ON audit_text TO fencewatch_keeping")
        superuser.execute("CREATE POLICY anybody ON audit_text USING (true); SET LOCAL ROLE fencewatch_keeping")
        with pytest.raises(psycopg.Error) as refused, superuser.transaction():
            superuser.execute("UPDATE audit_text SET reason = 'another'")
        assert refused.value.sqlstate == "FW003"
        assert superuser.execute("DELETE FROM audit_text WHERE reason = %s", [WHY]).rowcount == 1


def test_an_ordinary_redrive_is_not_entered_as_safe_to_repeat(ada, tenants, superuser):
    claim = parked(tenants[0], target="B")
    reconcile_with(ada, claim, "did_not_happen")
    assert act_on(ada, "redrive", claim).outcome == "applied"
    entries = superuser.execute("SELECT subject -> 'safe_to_repeat' FROM audit_entry WHERE verb = 'redrive'")
    assert entries.fetchall() == [(None,)]
