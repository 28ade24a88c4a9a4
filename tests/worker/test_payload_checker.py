"""The checker examines quarantined payloads. It records their faults, but none of their values."""

import hashlib
import json
from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.jobs.stores import StoreUnreachable, store
from fencewatch.workitems.states import QuarantineReason, Target
from fencewatch.workitems.worker import payload_checker, tasks
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.actions import act, seen
from tests.factories.items import guard_off, row
from tests.factories.jobs import BODY, define_and_sync
from tests.factories.people import add_person

SECRET = "jane.doe@example.org"


def quarantined(
    tenant: str, job: Any, body: bytes, *, operation: str = "op-1", approved: bytes | None = None, keep: bool = True
) -> protocol.Claim:
    """Quarantine an item whose payload is `body`. Its hash is that of `approved`, or of `body` if that is not given."""
    if keep:
        store(tenant_id=tenant, payload_ref=f"ref-{operation}", body=body)
    protocol.enqueue(
        tenant_id=tenant,
        operation_id=operation,
        payload_hash=hashlib.sha256(body if approved is None else approved).digest(),
        payload_ref=f"ref-{operation}",
        job_type=job.name,
    )
    (claim,) = protocol.claim(job_type=job.name, worker="host/1/aaaa")
    protocol.quarantine(claim, reason=QuarantineReason.UNPARSEABLE)
    return claim


def run_checks(job: Any) -> int:
    payload_checker.schedule()
    return payload_checker.check_waiting({job.name: job}, seconds=60)


def test_payloads_of_a_removed_job_type_do_not_delay_other_checks(tenants: tuple[str, str], superuser: Any) -> None:
    with registry.isolated():
        gone = define_and_sync(Target.D, name="billing.gone")
    for number in range(20):
        quarantined(tenants[0], gone, BODY, operation=f"gone-{number}")
    quarantined(tenants[0], define_and_sync(Target.D), BODY)
    tasks.check()
    assert latest_check(superuser)[:1] == (None,)


def latest_check(superuser: Any) -> Any:
    return superuser.execute(
        "SELECT reason, hash_found, size_bytes, findings FROM payload_check WHERE ended_as = 'checked'"
        " ORDER BY check_id DESC LIMIT 1"
    ).fetchone()


def test_a_payload_that_is_understood_now_is_approved_and_runs(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.D)
    claim = quarantined(tenants[0], job, BODY)
    pia = add_person("pia", tenants[0], role="approver")
    assert run_checks(job) == 1
    reason, found, size, findings = latest_check(superuser)
    assert (reason, bytes(found), size) == (None, hashlib.sha256(BODY).digest(), len(BODY))
    assert findings["version"] == 1
    keys = {member["key"]: member["value"] for member in findings["structure"]["members"]}
    assert keys == {"version": {"type": "integer", "digits": 1}, "amount": {"type": "integer", "digits": 3}}
    assert act(pia, "approve", claim.op_digest, seen(tenants[0])).outcome == "applied"
    ran = run_one(job)
    assert ran is not None
    assert ran.ended in (ClaimOutcome.COMPLETED, ClaimOutcome.PARKED)


@pytest.mark.parametrize(
    ("body", "approved", "reason"),
    [
        (b'{"version": 1, "amount": "x"}', None, "schema_invalid"),
        (b'{"version": 9}', None, "unknown_version"),
        (b"\xff\xfe{", None, "unparseable"),
        (BODY, b"other", "hash_mismatch"),
    ],
)
def test_a_fault_is_recorded_by_path_and_rule(
    body: bytes, approved: bytes | None, reason: str, tenants: tuple[str, str], superuser: Any
) -> None:
    job = define_and_sync(Target.D)
    quarantined(tenants[0], job, body, approved=approved)
    assert run_checks(job) == 1
    found_reason, found, size, findings = latest_check(superuser)
    assert (found_reason, bytes(found), size) == (reason, hashlib.sha256(body).digest(), len(body))
    assert findings["rule"]
    assert (findings.get("line"), findings.get("column")) == ((1, 1) if reason == "unparseable" else (None, None))


def test_a_missing_payload_is_recorded_as_missing(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.D)
    quarantined(tenants[0], job, BODY, keep=False)
    store(
        tenant_id=tenants[1], payload_ref="ref-op-1", body=BODY
    )  # another tenant has a payload with the same reference
    assert run_checks(job) == 1
    assert latest_check(superuser)[:3] == ("payload_missing", None, None)


def test_a_check_records_no_values_and_no_undeclared_keys(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.D)
    body = json.dumps({"version": 1, "amount": SECRET, SECRET: {"a": [SECRET] * 5}}).encode()
    quarantined(tenants[0], job, body)
    assert run_checks(job) == 1
    (text,) = superuser.execute("SELECT string_agg(c::text, '') FROM payload_check c").fetchone()
    assert "jane" not in text
    findings = latest_check(superuser)[3]
    assert {(fault["path"], fault["rule"]) for fault in findings["faults"]} >= {("/amount", "type")}
    assert f"undeclared key of {len(SECRET)} characters" in text


def test_without_the_payload_store_nothing_is_recorded(tenants: tuple[str, str], superuser: Any) -> None:
    class UnreachableStore:
        def get(self, *, tenant_id: str, payload_ref: str) -> bytes:
            raise StoreUnreachable

    job = define_and_sync(Target.D)
    quarantined(tenants[0], job, BODY)
    payload_checker.schedule()
    taken = payload_checker.take({job.name: job}, owner="host/1/chk")
    assert taken is not None
    with pytest.raises(StoreUnreachable):
        payload_checker.carry_out(taken, job, store=UnreachableStore())  # type: ignore[arg-type]
    assert latest_check(superuser) is None


def test_the_check_of_an_item_that_changed_meanwhile_is_not_recorded(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.D)
    quarantined(tenants[0], job, BODY)
    payload_checker.schedule()
    taken = payload_checker.take({job.name: job}, owner="host/1/chk")
    assert taken is not None
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET fence = fence + 1")
    assert payload_checker.carry_out(taken, job) is False
    assert latest_check(superuser) is None


def test_a_process_with_other_code_checks_nothing(tenants: tuple[str, str], superuser: Any) -> None:
    """This process may have an outdated schema, so its answer would be a guess."""
    job = define_and_sync(Target.D)
    quarantined(tenants[0], job, BODY)
    superuser.execute("UPDATE job_type SET fingerprint = 'newer'")
    job_type_table.forget()
    assert run_checks(job) == 0


def test_a_worker_records_path_and_rule_of_a_quarantined_payload(tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.D)
    body = b'{"version": 1, "amount": 0}'
    store(tenant_id=tenants[0], payload_ref="ref", body=body)
    protocol.enqueue(
        tenant_id=tenants[0],
        operation_id="op-1",
        payload_hash=hashlib.sha256(body).digest(),
        payload_ref="ref",
        job_type=job.name,
    )
    ran = run_one(job)
    assert ran is not None
    assert ran.ended == ClaimOutcome.QUARANTINED
    found = row(tenants[0])
    assert (found["outcome_code"], found["fault"]) == ("schema_invalid", "/amount minimum 1")
