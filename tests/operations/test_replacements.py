"""Replace: an item is ended, and a new operation with a new payload is enqueued."""

import hashlib
from typing import Any

import pytest

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.operations import approvals
from fencewatch.workitems.operations.perform import explain_refusal
from fencewatch.workitems.states import QuarantineReason, State
from tests.factories.actions import act, ask_second_person, audit_entries, seen
from tests.factories.items import HASH, JOB_TYPE, add_job_type, claim_one, enqueue, make_item, row
from tests.factories.tombstones import age_items, hour_goes_by, retire

BODY = b'{"version": 1, "amount": 3}'


def test_a_replacement_is_a_new_operation_with_a_link_to_the_old_one(
    pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    answer = act(pia, "replace", quarantined.op_digest, seen(tenants[0]), body=BODY, operation_id="op-1-mended")
    assert (answer.outcome, answer.state_now) == ("applied", "failed_terminal")
    old, new = row(tenants[0]), row(tenants[0], "op-1-mended")
    assert (old["state"], old["outcome_code"], old["payload_hash"]) == ("failed_terminal", "superseded", HASH)
    assert (new["state"], new["payload_hash"], new["attempts"]) == ("queued", hashlib.sha256(BODY).digest(), 0)
    assert new["payload_ref"].startswith("replacement/")
    kept = superuser.execute("SELECT body FROM payload WHERE payload_ref = %s", [new["payload_ref"]]).fetchone()
    assert bytes(kept[0]) == BODY
    links = superuser.execute("SELECT replaced_digest, new_digest, by_person FROM replacement").fetchall()
    assert [(bytes(a), bytes(b), c) for a, b, c in links] == [
        (bytes(old["op_digest"]), bytes(new["op_digest"]), pia.pk)
    ]
    again = act(pia, "replace", quarantined.op_digest, seen(tenants[0]), body=BODY)
    assert (again.outcome, again.because) == ("refused", "replaced_already")


def test_a_replacement_without_an_operation_id_gets_one(
    pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    assert act(pia, "replace", quarantined.op_digest, seen(tenants[0]), body=BODY).outcome == "applied"
    (made,) = superuser.execute("SELECT operation_id FROM work_item WHERE operation_id <> 'op-1'").fetchone()
    assert made.startswith("replacement/")


def test_a_failed_item_is_replaced_too(pia: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    failed = make_item(State.FAILED_TERMINAL, tenants[0])
    assert act(pia, "replace", failed.op_digest, seen(tenants[0]), body=BODY, operation_id="anew").outcome == "applied"
    assert row(tenants[0])["outcome_code"] == "superseded"


@pytest.mark.parametrize("taken", ["op-1", "other"])
def test_a_replacement_whose_identity_exists_changes_nothing(
    taken: str, pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    enqueue(tenants[0], "other")
    before = row(tenants[0])
    answer = act(pia, "replace", quarantined.op_digest, seen(tenants[0]), body=BODY, operation_id=taken)
    assert (answer.outcome, answer.because) == ("refused", "key_exists")
    assert row(tenants[0]) == before
    assert superuser.execute("SELECT count(*) FROM payload").fetchone() == (0,)


def test_a_new_id_that_misleads_is_refused_by_name_and_with_an_audit_entry(
    pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    faults = {
        "pay\u200b-9": "an invisible character, U+200B (zero width space), at position 4",
        "\u202apay-9\u202c": "U+202A (left-to-right embedding)",
        "pay\u00ad-9": "U+00AD (soft hyphen)",
        "pay\u00a09": "U+00A0 (no-break space)",
        "pay-9\x1a": "U+001A (control character)",
        "pay-9\npay-10": "a second line",
        "pay\u20139": "a dash that looks like a hyphen, U+2013 (en dash)",
        '"pay-9"': "a quotation mark",
        "pay-9;": "a separator at its end",
    }
    for typed, fault in faults.items():
        answer = act(pia, "replace", quarantined.op_digest, seen(tenants[0]), body=BODY, operation_id=typed)
        assert fault in explain_refusal(answer, quarantined.op_digest, {"operation": typed})
    refused = superuser.execute("SELECT count(*) FROM audit_entry WHERE outcome_reason = 'operation_unfit'")
    assert refused.fetchone() == (len(faults),)
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (1,)


def test_a_new_id_is_refused_if_a_program_stored_one_that_looks_the_same(
    pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    alike = {
        "a-1": "\ufeffa-1",
        "b-1": "b-1\r",
        "c-1": "c\u20111",
        "d 1": "d\u00a01",
        "\u00e9-1": "e\u0301-1",
        "e\u0301-2": "\u00e9-2",
        "\uff46-1": "f-1",
    }
    for typed, stored in alike.items():
        enqueue(tenants[0], stored)
        answer = act(pia, "replace", quarantined.op_digest, seen(tenants[0]), body=BODY, operation_id=typed)
        assert (answer.outcome, answer.because) == ("refused", "look_alike_exists")
    assert {name for (name,) in superuser.execute("SELECT operation_id FROM work_item")} == {"op-1", *alike.values()}
    enqueue(tenants[1], "\ufeffg-1")
    assert act(pia, "replace", quarantined.op_digest, seen(tenants[0]), body=BODY, operation_id="g-1").because is None


def test_an_id_that_retention_has_removed_still_has_look_alikes(
    pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0], "\ufeffpay-9")
    age_items(superuser, days=400)
    retire()
    hour_goes_by(superuser)
    retire()
    assert superuser.execute("SELECT count(*) FROM item_key").fetchone() == (0,)
    failed = make_item(State.FAILED_TERMINAL, tenants[0])
    answer = act(pia, "replace", failed.op_digest, seen(tenants[0]), body=BODY, operation_id="pay-9")
    assert answer.because == "look_alike_exists"


def test_a_replacement_may_use_an_operation_id_that_another_tenant_has(
    pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str]
) -> None:
    enqueue(tenants[1], "same")
    assert (
        act(pia, "replace", quarantined.op_digest, seen(tenants[0]), body=BODY, operation_id="same").outcome
        == "applied"
    )
    assert row(tenants[1], "same")["payload_hash"] == HASH


@pytest.mark.parametrize(
    ("body", "operation_id", "because"),
    [
        (b"", "x", "payload_unfit"),
        (b" " * 1_048_577, "x", "payload_unfit"),
        (b"{}", "x" * 1001, "operation_unfit"),
        (b"{}", "  ", "operation_unfit"),
    ],
)
def test_an_invalid_replacement_is_refused_with_a_reason(
    body: bytes, operation_id: str, because: str, pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str]
) -> None:
    before = row(tenants[0])
    answer = act(pia, "replace", quarantined.op_digest, seen(tenants[0]), body=body, operation_id=operation_id)
    assert (answer.outcome, answer.because) == ("refused", because)
    assert row(tenants[0]) == before


def test_the_same_form_twice_makes_one_new_operation(
    pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    seen_item = seen(tenants[0])
    first = act(pia, "replace", quarantined.op_digest, seen_item, body=BODY)
    second = act(pia, "replace", quarantined.op_digest, seen_item, body=BODY)
    assert (first.outcome, second.outcome, second.repeated) == ("applied", "applied", True)
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (2,)
    assert act(pia, "replace", quarantined.op_digest, seen_item, body=b"{}").because == "token_reused"


def test_payload_and_id_of_a_replacement_are_not_in_log_or_history(
    pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    act(
        pia,
        "replace",
        quarantined.op_digest,
        seen(tenants[0]),
        body=b'{"version": 1, "name": "canary"}',
        operation_id="canary-op",
    )
    assert audit_entries(superuser, "replace")[-1][2] == "applied"
    for table in ("audit_entry", "audit_text", "work_event", "action_token"):
        (text,) = superuser.execute(f"SELECT coalesce(string_agg(t::text, ''), '') FROM {table} t").fetchone()
        assert "canary" not in text, table
    (shown,) = superuser.execute(
        "SELECT count(*) FROM pg_stat_activity WHERE query LIKE '%canary%' AND pid <> pg_backend_pid()"
    ).fetchone()
    assert shown == 0


@pytest.mark.parametrize("target", ["B", "C"])
def test_an_item_that_may_have_acted_is_not_replaced_before_its_lookup_and_is_unknown_after_a_reject(
    target: str, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(target=target)
    enqueue(tenants[0])
    first = claim_one()
    protocol.begin(first)
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second'")
    (second,) = protocol.claim(job_type=JOB_TYPE, worker="host/2/bbbb")
    if target == "C":  # a late call may arrive even after such an answer
        protocol.note_reconcile(second, verdict="did_not_happen", evidence={})
    protocol.quarantine(second, reason=QuarantineReason.UNPARSEABLE)
    assert act(pia, "replace", first.op_digest, seen(tenants[0])).because == "reject_first"
    assert act(pia, "reject", first.op_digest, seen(tenants[0])).state_now == "unknown"


def test_a_reason_cannot_name_the_new_operation(
    pia: Any, quarantined: protocol.Claim, tenants: tuple[str, str], superuser: Any
) -> None:
    seen_item = seen(tenants[0], reason="sent again as Order-Canary")
    answer = act(pia, "replace", quarantined.op_digest, seen_item, operation_id="order-canary")
    assert (answer.outcome, answer.because) == ("refused", "reason_names_the_item")
    (text,) = superuser.execute("SELECT coalesce(string_agg(lower(t::text), ''), '') FROM audit_text t").fetchone()
    assert "canary" not in text


SCHEMAS = {"1": {"type": "object", "required": ["account"], "properties": {"amount": {"type": "integer"}}}}


@pytest.mark.parametrize(
    ("body", "fault"),
    [
        (b'{"version": 1, "account": "x", "amount": "3"}', "/amount must be an integer"),
        (b'{"version": 1}', "/account is missing"),
        (b'{"version": 7, "account": "x"}', "/version must be 1"),
        (b"[1]", "Payload is not a JSON object"),
    ],
)
def test_a_replacement_with_a_fault_is_refused_before_anything_is_written(
    body: bytes, fault: str, pia: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(schemas=SCHEMAS)
    claim = make_item(State.QUARANTINED, tenants[0])
    before = row(tenants[0])
    refused = act(pia, "replace", claim.op_digest, seen(tenants[0]), body=body, operation_id="anew")
    assert (refused.outcome, refused.because) == ("refused", "payload_unfit")
    add_job_type(schemas=SCHEMAS, second_person=["replace"])
    with operator_context(pia.pk, writes=True):
        request = ask_second_person(
            "replace", claim.op_digest, seen(tenants[0]), inputs={"operation": "anew"}, body=body
        )
    assert (request.outcome, request.because) == ("refused", "payload_unfit")
    with operator_context(pia.pk):
        assert approvals.payload_faults(claim.op_digest, body) == (fault,)
    assert row(tenants[0]) == before
    assert superuser.execute("SELECT count(*) FROM payload").fetchone() == (0,)
    assert [entry[2:4] for entry in audit_entries(superuser, "replace")] == [("refused", "payload_unfit")]


def test_a_replacement_that_follows_the_schema_is_queued(pia: Any, tenants: tuple[str, str]) -> None:
    add_job_type(schemas=SCHEMAS)
    claim = make_item(State.QUARANTINED, tenants[0])
    fit = b'{"version": 1, "account": "x", "amount": 3}'
    assert act(pia, "replace", claim.op_digest, seen(tenants[0]), body=fit, operation_id="anew").outcome == "applied"
    assert row(tenants[0], "anew")["state"] == "queued"


def test_a_replacement_inherits_the_priority(pia: Any, tenants: tuple[str, str]) -> None:
    add_job_type(priority=7)
    enqueue(tenants[0], priority=-4)
    claim = claim_one()
    protocol.quarantine(claim, reason=QuarantineReason.UNPARSEABLE)
    act(pia, "replace", claim.op_digest, seen(tenants[0]), body=BODY, operation_id="op-1-mended")
    assert row(tenants[0], "op-1-mended")["claim_priority"] == -4
