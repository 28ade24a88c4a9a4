"""What an erasure and retention reach, and what they leave alone, where operations share something."""

from typing import Any
from uuid import uuid4

import pytest
from django.db import transaction

from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.features.retention import erasures, tasks
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.operations.causes import take
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.queries.overview.overview import overview
from fencewatch.workitems.states import State
from tests.factories import batches
from tests.factories.actions import WHY, act, ask_second_person, seen
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, make_item, quarantine
from tests.factories.people import add_person, user_of_token
from tests.factories.second_person import decide, newest_request, request_verb
from tests.factories.tombstones import age_items, hour_goes_by, retire
from tests.features.retention.erasing import agree, digest, keeper_works, paid_with_traces, preview, read, start
from tests.features.retention.rounds import days_pass, hold, lift_holds, pay


def payloads(superuser: Any) -> set[str]:
    return {name for (name,) in superuser.execute("SELECT payload_ref FROM payload")}


def erase(person: Any, superuser: Any, tenant: str, *operations: str) -> None:
    erasure = preview(person, digest(superuser, tenant), list(operations))
    assert start(person, erasure) == "Done."
    keeper_works(superuser)
    assert read(person, erasure).stage == "ended"


def test_an_erasure_goes_on_after_the_key_of_its_tenant_was_rotated(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    make_item(State.SUCCEEDED, tenants[0])
    erasure = preview(olga, digest(superuser, tenants[0]), ["op-1"])
    assert start(olga, erasure) == "Done."
    rotate_tenant_key(tenant_id=tenants[0])
    assert [step.changed for step in redigest(tenant_id=tenants[0])] == [1]
    keeper_works(superuser)
    assert (read(olga, erasure).stage, read(olga, erasure).erased["operations"]) == ("ended", 1)
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (0,)


def test_reasons_from_before_a_key_was_rotated_are_found_by_the_operation_they_are_about(
    ada: Any, olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for name in ("grace-1", "linus-1"):
        paid_with_traces(ada, tenants[0], name)
    rotate_tenant_key(tenant_id=tenants[0])
    assert [step.changed for step in redigest(tenant_id=tenants[0])] == [2]
    erase(olga, superuser, tenants[0], "grace-1")
    assert superuser.execute("SELECT count(*) FROM audit_text WHERE reason = %s", [WHY]).fetchone() == (1,)


def test_an_outcome_from_before_a_key_was_rotated_is_still_sent(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(publish_outcomes=True)
    for name in ("op-1", "op-2"):
        make_item(State.SUCCEEDED, tenants[0], name)
    rotate_tenant_key(tenant_id=tenants[0])
    assert [step.changed for step in redigest(tenant_id=tenants[0])] == [2]
    erasure = preview(olga, digest(superuser, tenants[0]), ["op-1"])
    assert start(olga, erasure) == "Done."
    for waits, stage in ((2, "running"), (1, "ended")):
        keeper_works(superuser)
        assert superuser.execute("SELECT count(*) FROM outbox").fetchone() == (waits,)
        assert read(olga, erasure).stage == stage
        superuser.execute("DELETE FROM outbox WHERE outbox_id = (SELECT min(outbox_id) FROM outbox)")  # as a relay does


def test_an_outcome_that_waits_is_sent_though_retention_has_removed_its_operation(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(publish_outcomes=True)
    make_item(State.SUCCEEDED, tenants[0])
    age_items(superuser)
    retire()
    hour_goes_by(superuser)
    assert retire() == (0, 1)
    assert start(olga, preview(olga, digest(superuser, tenants[0]), ["op-1"])) == "Done."
    keeper_works(superuser)
    assert superuser.execute("SELECT count(*) FROM outbox").fetchone() == (1,)


def test_the_id_of_a_replacement_goes_from_the_request_for_it(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(second_person=["replace"])
    pia, paul = (add_person(name, tenants[0], role="approver") for name in ("pia", "paul"))
    for old, new in (("old", "grace-2"), ("older", "alan-2")):
        quarantine(tenants[0], old)
        request = request_verb(pia, "replace", tenants[0], old, inputs={"operation": new})
        assert decide(paul, request).outcome == "applied"
        protocol.complete(claim_one(), outcome_code="done")
    erase(olga, superuser, tenants[0], "grace-2")
    left = superuser.execute("SELECT input ->> 'operation' FROM second_person_request ORDER BY requested_at").fetchall()
    assert left == [(None,), ("alan-2",)]
    erase(olga, superuser, tenants[0], "older")
    assert superuser.execute("SELECT input ->> 'operation' FROM second_person_request").fetchall() == [(None,)]


def test_the_reason_of_a_legal_hold_goes_with_its_operation(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for name in ("grace-1", "linus-1"):
        hold(olga, superuser, tenants[0], make_item(State.SUCCEEDED, tenants[0], name))
    lift_holds(olga)
    erase(olga, superuser, tenants[0], "grace-1")
    assert superuser.execute("SELECT why FROM legal_hold ORDER BY hold_id").fetchall() == [("",), ("court order",)]


def batch_about(ada: Any, superuser: Any, digests: list[bytes]) -> Any:
    """A batch with evidence, which is in the audit log too."""
    batch = batches.preview(ada, "verdict", digests)
    superuser.execute("UPDATE batch SET proof = 'Grace phoned' WHERE batch_id = %s", [batch])
    superuser.execute("SELECT fencewatch.enter('test', 'applied', why => 'Grace phoned', of_batch => %s)", [batch])
    return batch


def batches_with_evidence(superuser: Any) -> set[Any]:
    in_table, in_log = (
        {batch for (batch,) in superuser.execute(f"SELECT batch_id FROM {place}")}
        for place in (
            "batch WHERE proof = 'Grace phoned'",
            "audit_text JOIN audit_entry USING (entry_id) JOIN batch b ON b.batch_id = batch WHERE reason = 'Grace phoned'",
        )
    )
    assert in_table == in_log
    return in_table


def test_the_evidence_of_a_batch_goes_with_the_last_of_its_operations(
    ada: Any, olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    names = ("grace-1", "grace-2", "linus-1")
    grace, again, linus = (make_item(State.UNKNOWN, tenants[0], name).op_digest for name in names)
    batch, other = batch_about(ada, superuser, [grace, again]), batch_about(ada, superuser, [linus])
    rotate_tenant_key(tenant_id=tenants[1])
    make_item(State.SUCCEEDED, tenants[1])
    age_items(superuser, days=400)
    retire()
    rotate_tenant_key(tenant_id=tenants[1])
    assert [step.changed for step in redigest(tenant_id=tenants[1])] == [1]
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET state = 'succeeded' WHERE tenant_id = %s", [tenants[0]])
    for name, left in (("grace-1", {batch, other}), ("grace-2", {other})):
        assert start(olga, preview(olga, digest(superuser, tenants[0]), [name])) == "Done."
        tasks.erase()
        assert batches_with_evidence(superuser) == left
        keeper_works(superuser)


@pytest.mark.parametrize("other", ["removed from the batch", "with a new key", "removed by retention"])
def test_the_evidence_of_a_batch_stays_for_its_other_operation(
    ada: Any, olga: Any, tenants: tuple[str, str], superuser: Any, other: str
) -> None:
    """Retention removes the items of a large batch in parts. A key may change while a batch is made."""
    digests = [make_item(State.UNKNOWN, tenants[0], name).op_digest for name in ("grace-1", "linus-1")]
    batch = batch_about(ada, superuser, digests)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET state = 'succeeded'")
    if other == "with a new key":
        rotate_tenant_key(tenant_id=tenants[0])
        assert [step.changed for step in redigest(tenant_id=tenants[0])] == [2]
        superuser.execute(
            "UPDATE batch_item i SET op_digest = f.former FROM former_digest f WHERE f.op_digest = i.op_digest"
        )
    elif other == "removed by retention":
        age_items(superuser, days=400)
        for _ in range(2):
            retire()
            hour_goes_by(superuser)
    else:
        superuser.execute("DELETE FROM batch_item WHERE op_digest = %s", [digests[1]])
    erase(olga, superuser, tenants[0], "grace-1")
    assert batches_with_evidence(superuser) == {batch}


def test_the_common_payload_of_erased_operations_goes_with_the_last_of_them(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for name in ("grace-1", "grace-2"):
        pay(tenants[0], name, payload_ref="customers/grace")
    erase(olga, superuser, tenants[0], "grace-1", "grace-2")
    assert payloads(superuser) == set()


def test_a_payload_proposed_by_a_person_is_erased_too(olga: Any, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(second_person=["replace"])
    pia, paul = (add_person(name, tenants[0], role="approver") for name in ("pia", "paul"))
    digest_of_item = quarantine(tenants[0], "grace-1").op_digest
    with operator_context(pia.pk, writes=True):
        ask_second_person(
            "replace", digest_of_item, seen(tenants[0], "grace-1"), inputs={"operation": "new"}, body=b'{"name": "G"}'
        )
    decide(paul, newest_request(superuser), "decline", reason="no")
    assert act(pia, "reject", digest_of_item, seen(tenants[0], "grace-1")).outcome == "applied"
    assert len(payloads(superuser)) == 1
    erase(olga, superuser, tenants[0], "grace-1")
    assert payloads(superuser) == set()


def test_the_operation_that_replaced_an_erased_one_is_erased_too(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    pia = add_person("pia", tenants[0], role="approver")
    replaced = quarantine(tenants[0], "grace-1")
    assert act(pia, "replace", replaced.op_digest, seen(tenants[0], "grace-1")).outcome == "applied"
    protocol.complete(claim_one(), outcome_code="done")
    erase(olga, superuser, tenants[0], "grace-1")
    assert superuser.execute("SELECT count(*) FROM work_item").fetchone() == (0,)


def test_an_id_reaches_only_the_operation_with_exactly_this_id(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for name in ("4711", "test.job/4711"):
        make_item(State.SUCCEEDED, tenants[0], name)
    found = read(olga, preview(olga, digest(superuser, tenants[0]), ["4711", "never"]))
    assert (found.found, found.ids, found.unknown_lines) == ({"operations": 1}, 2, [2])


def test_an_id_that_ends_with_spaces_is_found(olga: Any, tenants: tuple[str, str], superuser: Any) -> None:
    """Databases with columns of a fixed length have such ids."""
    for name in ("order-1  ", "order-2"):
        make_item(State.SUCCEEDED, tenants[0], name)
    found = read(olga, preview(olga, digest(superuser, tenants[0]), ["order-1  ", "order-2 ", "  "]))
    assert (found.found, found.ids, found.unknown_lines) == ({"operations": 2}, 2, [])


def test_a_line_reaches_one_operation_among_those_that_look_the_same(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    for name in ("a", "a ", "b", "\ufeffb", "c", '"c"', "id"):
        enqueue(tenants[0], name)
    found = read(olga, preview(olga, digest(superuser, tenants[0]), ["id", "a ", "\ufeffb", '"c"', "---"]))
    assert (found.ids, found.unknown_lines) == (4, [])
    reached = superuser.execute("SELECT operation_id FROM erasure_item JOIN item_key USING (op_digest)").fetchall()
    assert {name for (name,) in reached} == {"id", "a ", "\ufeffb", '"c"'}


def test_a_payload_stays_for_waiting_work_that_has_its_name(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    """order-1 waits; its mail had the same payload, and ended long ago."""
    pay(tenants[0], "order-1-mail", payload_ref="order-1")
    age_items(superuser, days=400)
    enqueue(tenants[0], "order-1", payload_ref="order-1")
    retire()
    assert payloads(superuser) == {"order-1"}


def test_a_payload_stays_for_an_operation_that_is_just_being_enqueued(
    olga: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    pay(tenants[0], "old", payload_ref="price-list")
    age_items(superuser, days=400)
    with transaction.atomic(using="worker"):
        PostgresPayloads().put(tenant_id=tenants[0], payload_ref="price-list", body=b"{}")  # it is there already
        retire()  # and it waits for no producer
        enqueue(tenants[0], "new", payload_ref="price-list")
    superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '25 hours'")
    tasks.retain()
    assert payloads(superuser) == {"price-list"}
    assert superuser.execute("SELECT count(*) FROM payload_leftover").fetchone() == (0,)


def test_a_payload_that_no_item_has_goes_after_its_time(olga: Any, tenants: tuple[str, str], superuser: Any) -> None:
    make_item(State.QUEUED, tenants[0])
    for name in ("ref", "of-nobody", "young"):  # make_item uses `ref`
        PostgresPayloads().put(tenant_id=tenants[0], payload_ref=name, body=b"{}")
    superuser.execute("UPDATE payload SET stored_at = stored_at - interval '91 days' WHERE payload_ref <> 'young'")
    tasks.forget()
    assert payloads(superuser) == {"ref", "young"}


def test_conflicts_of_an_operation_on_legal_hold_stay(olga: Any, tenants: tuple[str, str], superuser: Any) -> None:
    held = make_item(State.SUCCEEDED, tenants[0])
    assert enqueue(tenants[0], payload_hash=b"\1" * 32).outcome == Answer.CONFLICT
    superuser.execute("UPDATE enqueue_conflict SET seen_to_at = clock_timestamp() - interval '91 days'")
    with operator_context(olga.pk, writes=True):
        erasures.place_hold(digest(superuser, tenants[0]), held.op_digest, reason="court order")
    tasks.forget()
    assert superuser.execute("SELECT count(*) FROM enqueue_conflict").fetchone() == (1,)


def test_what_people_do_for_several_tenants_goes_on_for_the_others(
    olga: Any, otto: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(settle_seconds=0, target="D", max_attempts=1)
    ada, sam = add_person("ada", *tenants), add_person("sam", tenants[1])
    token = tokens.make(user=ada, label="cron", days=1)
    digests = [make_item(State.UNKNOWN, tenant).op_digest for tenant in tenants]
    batch = batches.preview(ada, "verdict", digests)
    batches.start(ada, batch, verdict="cannot_tell")
    assert batches.decide(ada, "pause_batch", batch).outcome == "applied"
    with operator_context(ada.pk, writes=True):
        take("test.job", state="unknown", because="", fault="", note="I ask", later=0, token=uuid4())
    with operator_context(add_person("omar", None).pk, writes=True):
        take("test.job", state="unknown", because="", fault="", note="I too", later=0, token=uuid4())
    erasure = preview(olga, digest(superuser, tenants[0]), None)
    assert [start(olga, erasure), agree(otto, erasure)] == ["Done."] * 2
    keeper_works(superuser)
    assert (read(olga, erasure).stage, read(olga, erasure).erased.get("requests")) == ("ended", None)
    assert user_of_token(token) == ada
    with operator_context(sam.pk) as reader:
        (cause,) = overview(reader.scope).causes
    assert [mark.note for mark in cause.marks] == [""]
    notes = superuser.execute("SELECT note, note_tenants FROM taken_cause").fetchall()
    assert notes == [("", None)] * 2, "the notes were about the erased tenant too"
    assert batches.decide(sam, "resume_batch", batch).outcome == "applied", "a colleague of the other tenant sees it"
    batches.run(superuser=superuser)
    assert batches.results(superuser, batch) == [("refused", "no_such_item"), ("done", "unknown")]


@pytest.mark.parametrize("is_plain", [False, True])
def test_the_payload_of_a_removed_operation_that_comes_again_goes_after_a_day(
    olga: Any, tenants: tuple[str, str], superuser: Any, is_plain: bool
) -> None:
    pay(tenants[0], "order-1", payload_ref="order-1")
    age_items(superuser, days=400)
    retire()
    hour_goes_by(superuser)
    retire()
    for name in ("order-1", "order-2"):
        body_hash = PostgresPayloads().put(tenant_id=tenants[0], payload_ref=name, body=b"{}")
        if is_plain:
            superuser.execute(
                "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type)"
                " VALUES (%s, %s, %s, %s, 'test.job')",
                [tenants[0], name, body_hash, name],
            )
        else:
            enqueue(tenants[0], name, payload_hash=body_hash, payload_ref=name)
    tasks.retain()
    assert payloads(superuser) == {"order-1", "order-2"}, "a producer may be about to enqueue it"
    days_pass(superuser)
    assert payloads(superuser) == {"order-2"}
    assert superuser.execute("SELECT count(*) FROM payload_leftover").fetchone() == (0,)
