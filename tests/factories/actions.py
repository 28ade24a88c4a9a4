"""Verbs as people use them on the pages, and the answers of reconciles and payload checks."""

import json
from collections.abc import Mapping
from typing import Any
from uuid import UUID, uuid4

from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.operations import actions
from fencewatch.workitems.operations.actions import ActionResult, ExpectedState
from fencewatch.workitems.operations.perform import perform_action, request_second_approval
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.verbs import VERBS
from tests.factories import reconciles
from tests.factories.items import HASH, JOB_TYPE, moving_times, row

NEW = {"operation": "order-4711"}
WHY = "the host is gone"
EVIDENCE = "the provider's desk looked it up: ticket 4711"


def seen(
    tenant_id: str, operation_id: str = "op-1", *, reason: str = WHY, token: UUID | None = None, **overrides: Any
) -> ExpectedState:
    """The item as a page shows it now."""
    item = row(tenant_id, operation_id)
    shown = {"state": item["state"], "fence": item["fence"], **overrides}
    return ExpectedState(reason=reason, token=token or uuid4(), **shown)


def form_values(verb: str) -> dict[str, str]:
    """The values with which a test fills in the form of a verb, unless it gives others."""
    usual = {"verdict": "happened", "evidence": EVIDENCE, "payload": '{"version": 1}', "field": "operation_id"}
    return {field.name: str(getattr(field, "usual", usual.get(field.name, ""))) for field in VERBS[verb].inputs}


def act(
    person: Any,
    verb: str,
    digest: bytes,
    item: ExpectedState,
    *,
    body: bytes = b"{}",
    operation_id: str = "",
    **more_inputs: Any,
) -> ActionResult:
    """
    Press a verb's button once, in a transaction of its own.

    `body` and `operation_id` are the payload and the operation of a replacement.
    """
    inputs = {field.name: field.read(form_values(verb)[field.name]) for field in VERBS[verb].inputs} | more_inputs
    if verb == "replace":
        inputs = {"payload": body, "operation": operation_id}
    with operator_context(person.pk, writes=True):
        if verb == "reveal":
            return actions.reveal(digest, reason=item.reason, token=item.token, **inputs)
        return perform_action(verb, digest, item, inputs)


def act_on(person: Any, verb: str, claim: Claim, **inputs: Any) -> ActionResult:
    """Press a verb's button on the page that shows this claim's item now."""
    return act(person, verb, claim.op_digest, seen(claim.tenant_id, claim.operation_id), **inputs)


def ask_second_person(
    verb: str,
    digest: bytes,
    item: ExpectedState,
    *,
    inputs: Mapping[str, str] | None = None,
    body: bytes | None = None,
    evidence: str = "",
) -> ActionResult:
    """
    Ask another person to agree, as the person whose context is open.

    `body` is the payload of a replacement, `evidence` that of a verdict.
    """
    values = {**(inputs or {}), "evidence": evidence} | ({} if body is None else {"payload": body})
    return request_second_approval(verb, digest, item, values)


def answer_check(
    *,
    reason: str | None = None,
    payload_hash: bytes = HASH,
    findings: Mapping[str, Any] | None = None,
    job_type: str = JOB_TYPE,
) -> bool:
    """Take the waiting payload check and answer it, in the reconciler's role. Returns whether the answer counts."""
    with connections["reconciler"].cursor() as cursor:
        cursor.execute("SELECT check_id FROM fencewatch.take_check(%s, 'host/9/chk')", [[job_type]])
        (check_id,) = cursor.fetchone()
        cursor.execute(
            "SELECT fencewatch.land_check(%s, 'host/9/chk', %s, %s, 2, %s::jsonb)",
            [check_id, reason, payload_hash, json.dumps(findings or {})],
        )
        return bool(cursor.fetchone()[0])


def check_payload_now(
    person: Any, digest: bytes, tenant_id: str, operation_id: str = "op-1", *, job_type: str = JOB_TYPE
) -> None:
    """Request a payload check and let it understand the payload."""
    assert act(person, "check", digest, seen(tenant_id, operation_id)).outcome == "applied"
    assert answer_check(job_type=job_type)


def reconcile_with(
    person: Any,
    claim: Claim,
    verdict: str,
    *,
    code: str | None = None,
    evidence: Mapping[str, Any] | None = None,
) -> str | None:
    """Let this person start a reconcile, and answer it with this verdict. Returns the item's new state."""
    seen_item = seen(claim.tenant_id, claim.operation_id)
    result = act(person, "reconcile", claim.op_digest, seen_item)
    assert result.outcome == "applied", result
    return answer_waiting_run(verdict, code=code, evidence=evidence)


def answer_waiting_run(
    verdict: str, *, code: str | None = None, evidence: Mapping[str, Any] | None = None, job_type: str = JOB_TYPE
) -> str | None:
    """Take the waiting reconcile run and answer it, in the reconciler's role. Returns the item's new state."""
    run = reconciles.take(job_type=job_type)
    assert run is not None
    return reconciles.land(run, verdict, code or ("paid" if verdict == "happened" else None), evidence=evidence)


def age_answers(superuser: Any, *, seconds: int) -> None:
    """Make the answers of all reconciles older."""
    superuser.execute(
        "UPDATE reconcile_run SET asked_at = asked_at - make_interval(secs => %s), started_at = started_at -"
        " make_interval(secs => %s),"
        " ended_at = ended_at - make_interval(secs => %s)",
        [seconds] * 3,
    )


def age_items(superuser: Any, *, seconds: int) -> None:
    """Make the last change of all items older, and their effects too."""
    with moving_times(superuser):
        superuser.execute(
            "UPDATE work_item SET updated_at = updated_at - make_interval(secs => %s), effect_at = effect_at"
            " - make_interval(secs => %s),"
            " first_effect_at = first_effect_at - make_interval(secs => %s)",
            [seconds] * 3,
        )


def rule_out(superuser: Any, person: Any, tenant_id: str, operation_id: str = "op-1") -> None:
    """Let the settle time pass, and record that a quarantined item did not happen."""
    age_items(superuser, seconds=3600)
    digest = row(tenant_id, operation_id)["op_digest"]
    answer = act(person, "verdict", digest, seen(tenant_id, operation_id), verdict="did_not_happen")
    assert answer.outcome == "applied", answer


def audit_entries(superuser: Any, verb: str) -> list[tuple[Any, ...]]:
    """The audit entries of a verb, oldest first: actor, verb, outcome, reason of a refusal, states, person's reason."""
    payload_hash = superuser.execute(
        "SELECT e.actor, e.verb, e.outcome, e.outcome_reason, e.state_before, e.state_after, t.reason"
        " FROM audit_entry e LEFT JOIN audit_text t USING (entry_id) WHERE e.verb = %s ORDER BY entry_id",
        [verb],
    )
    return list(payload_hash.fetchall())


# Written out, so that a right which a verb gets by mistake is noticed.
RIGHTS = {
    "operator": {
        "revoke",
        "confirm_exit",
        "reconcile",
        "redrive",
        "run_elsewhere",
        "run_now",
        "verdict",
        "abandon",
        "check",
        "reveal",
    },
    "approver": {"check", "approve", "replace", "reject", "reveal"},
}
CHANGE_NOTHING = {"check", "reveal"}
