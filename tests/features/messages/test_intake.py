"""Taking in messages: items, replays, conflicts and rejected messages in one commit, or nothing at all."""

from functools import partial
from typing import Any

import psycopg
import pytest
from django.db import connections, transaction

from fencewatch.demo import servers
from fencewatch.workitems import protocol
from fencewatch.workitems.features.messages import intake
from fencewatch.workitems.features.messages.intake import (
    MAX_DELIVERIES,
    Outcome,
    Received,
    Result,
    Unavailable,
    store_messages,
)
from fencewatch.workitems.jobs.s3_payloads import S3Payloads
from fencewatch.workitems.jobs.stores import PostgresPayloads, StoreUnreachable
from fencewatch.workitems.states import State
from fencewatch.workitems.worker import tasks
from tests.factories.items import add_job_type, claim_one, enqueue, row
from tests.factories.messages import JOB, items, message, register_job_type, rejected, take_in
from tests.factories.tombstones import age_items, hour_goes_by, retire
from tests.fixtures.cluster import Database
from tests.fixtures.threads import AtOnce


def outcomes(taken: list[Result]) -> list[str]:
    return [str(message.outcome) for message in taken]


def test_messages_become_items_with_their_payloads(tenants: tuple[str, str], superuser: Any) -> None:
    register_job_type()
    add_job_type("other.job", max_attempts=9, ceiling=9)

    taken = take_in(message(tenants[0]), message(tenants[1], job_type="other.job"))

    assert outcomes(taken) == ["enqueued", "enqueued"]
    assert items(superuser) == [
        (tenants[0], "op-1", JOB, "queued", None),
        (tenants[1], "op-1", "other.job", "queued", None),
    ]
    found = row(tenants[0])
    assert [found["max_attempts"], row(tenants[1])["max_attempts"]] == [3, 9]  # from their job types
    body = PostgresPayloads().get(tenant_id=tenants[0], payload_ref=found["payload_ref"])
    assert body == b'{"amount":250,"version":1}'
    assert taken[0].op_digest == bytes(found["op_digest"])


def test_a_repeated_message_gets_the_stored_outcome_also_after_retention(
    tenants: tuple[str, str], superuser: Any
) -> None:
    register_job_type()
    take_in(message(tenants[0]))
    protocol.complete(claim_one(), outcome_code="paid")

    (again,) = take_in(message(tenants[0]))
    assert superuser.execute("SELECT count(*) FROM payload").fetchone() == (1,)
    age_items(superuser)
    retire()
    hour_goes_by(superuser)
    assert retire() == (0, 1)
    (much_later,) = take_in(message(tenants[0]))

    for taken in (again, much_later):
        assert (taken.outcome, taken.state, taken.outcome_code) == (Outcome.REPLAY, State.SUCCEEDED, "paid")


def test_another_payload_is_a_conflict_and_leaves_only_a_record_of_it(tenants: tuple[str, str], superuser: Any) -> None:
    register_job_type()
    take_in(message(tenants[0]))

    other, *beside = take_in(
        message(tenants[0], payload={"version": 1, "amount": 1}), message(tenants[1]), message(tenants[0], "op-2")
    )

    assert (other.outcome, other.state) == (Outcome.CONFLICT, State.QUEUED)
    assert outcomes(beside) == ["enqueued", "enqueued"]
    assert superuser.execute("SELECT count(*) FROM payload").fetchone() == (3,)
    assert superuser.execute("SELECT count(*) FROM enqueue_conflict").fetchone() == (1,)


def test_an_operation_that_comes_twice_in_one_batch_makes_one_item(tenants: tuple[str, str], superuser: Any) -> None:
    register_job_type()

    taken = take_in(message(tenants[0]), message(tenants[0]), message(tenants[0], payload={"version": 2}))

    assert outcomes(taken) == ["enqueued", "replay", "conflict"]
    assert len(items(superuser)) == 1


def test_a_producers_idle_transaction_ends_after_a_minute(
    database: Database,
) -> None:
    with psycopg.connect(
        database.url("FENCEWATCH_WORKER_DATABASE_URL")
    ) as producer:  # without the settings of Fencewatch's own programs
        assert producer.execute("SHOW idle_in_transaction_session_timeout").fetchone() == ("1min",)


def test_a_message_and_a_producers_own_enqueue_share_the_operation_id(tenants: tuple[str, str]) -> None:
    register_job_type()
    enqueue(tenants[0])

    (taken,) = take_in(message(tenants[0]))

    assert taken.outcome == Outcome.CONFLICT  # `enqueue` uses another payload hash


def test_an_unreadable_payload_is_quarantined_with_its_bytes_and_its_fault(
    tenants: tuple[str, str], superuser: Any
) -> None:
    register_job_type()
    body = message(tenants[0]).replace(b"250", b"NaN")

    taken, again = take_in(body)[0], take_in(body)[0]

    assert (taken.outcome, taken.state, taken.outcome_code, taken.fault) == (
        Outcome.ENQUEUED,
        State.QUARANTINED,
        "unparseable",
        "finite_numbers",
    )
    assert (again.outcome, again.state) == (Outcome.REPLAY, State.QUARANTINED)
    ref = row(tenants[0])["payload_ref"]
    assert PostgresPayloads().get(tenant_id=tenants[0], payload_ref=ref) == body
    assert superuser.execute("SELECT verb, state_after FROM work_event").fetchall() == [("quarantine", "quarantined")]


@pytest.mark.parametrize("way", ["a message", "Python", "SQL"])
def test_work_of_an_unregistered_job_type_waits_until_it_is_registered(
    tenants: tuple[str, str], foreign: Any, way: str
) -> None:
    match way:
        case "a message":
            (taken,) = take_in(message(tenants[0], "op-1", job_type="test.new"))
            assert (taken.outcome, taken.state, taken.fault) == (Outcome.ENQUEUED, State.QUEUED, "")
        case "Python":
            assert enqueue(tenants[0], job_type="test.new").state == State.QUEUED
        case "SQL":
            made = "SELECT outcome, state FROM fencewatch.enqueue(%s, 'op-1', sha256('{}'), 'ref', 'test.new')"
            assert foreign.execute(made, [tenants[0]]).fetchone() == ("enqueued", "queued")
    add_job_type("test.new", max_attempts=2)
    assert protocol.release(claim_one(job_type="test.new")) == State.QUEUED  # with the attempts of its job type


def test_a_message_without_an_identity_is_stored_and_its_repeats_are_counted(
    tenants: tuple[str, str], superuser: Any
) -> None:
    for _ in range(3):
        assert outcomes(take_in(b"\xff\x00")) == ["rejected"]

    assert rejected(superuser) == [(None, "queue:test", "utf8", b"\xff\x00", 3)]
    assert items(superuser) == []


def test_a_bad_message_does_not_affect_the_others(tenants: tuple[str, str], superuser: Any) -> None:
    register_job_type()

    taken = take_in(message(tenants[0]), message("nobody"), b"{", message(tenants[1]))

    assert outcomes(taken) == ["enqueued", "rejected", "rejected", "enqueued"]
    assert [entry.reason for entry in taken] == ["", "unknown_tenant", "json", ""]
    assert [entry[0] for entry in items(superuser)] == list(tenants)
    assert sorted(reason for _, _, reason, _, _ in rejected(superuser)) == ["json", "unknown_tenant"]


@pytest.mark.parametrize(
    "operation", ["'; DROP TABLE work_item; --", "🧾" * 600, "=HYPERLINK()", "%s", "\\", "a" * 1_000]
)
def test_any_text_can_be_an_operation_id(operation: str, tenants: tuple[str, str], superuser: Any) -> None:
    register_job_type()

    take_in(message(tenants[0], operation))

    assert [item[1] for item in items(superuser)] == [operation]


def test_a_message_that_the_database_cannot_hold_is_rejected_and_never_tried_again(
    tenants: tuple[str, str], superuser: Any
) -> None:
    register_job_type()
    superuser.execute("ALTER TABLE work_item ADD CONSTRAINT no_such_name CHECK (operation_id <> 'cursed')")

    taken = take_in(message(tenants[0]), message(tenants[0], "cursed"))

    assert outcomes(taken) == ["enqueued", "rejected"]
    assert taken[1].reason == "not_storable"


def test_a_message_at_which_the_reader_fails_is_rejected(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    register_job_type()
    original = intake.read

    def broken(body: bytes, **options: Any) -> Any:
        if b"cursed" in body:
            raise ZeroDivisionError
        return original(body, **options)

    monkeypatch.setattr(intake, "read", broken)

    taken = take_in(message(tenants[0], "cursed"), message(tenants[0]))

    assert [entry.reason for entry in taken] == ["not_readable", ""]


def test_sixteen_intakes_of_one_message_make_one_row(tenants: tuple[str, str], superuser: Any, at_once: AtOnce) -> None:
    register_job_type()

    answers = at_once(*[lambda: outcomes(take_in(message(tenants[0])))] * 16, using="intake")

    assert sorted(answers) == [["enqueued"]] + [["replay"]] * 15
    assert len(items(superuser)) == 1


def test_intakes_that_take_the_same_messages_in_other_orders_do_not_deadlock(
    tenants: tuple[str, str], superuser: Any, at_once: AtOnce
) -> None:
    register_job_type()
    many = [message(tenant, f"op-{number}") for tenant in tenants for number in range(50)]

    answers = at_once(*[partial(take_in, *many[::step]) for step in (1, -1) * 4], using="intake")

    assert [answer for answer in answers if isinstance(answer, Exception)] == []
    assert len(items(superuser)) == 100


def test_without_the_database_nothing_changes_and_later_every_message_is_taken_in(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    register_job_type()
    with monkeypatch.context() as away:
        away.setitem(connections["intake"].settings_dict, "PORT", str(servers.free_port()))
        connections["intake"].close()
        with pytest.raises(Unavailable):
            take_in(message(tenants[0]), b"{")
        connections["intake"].close()

    assert items(superuser) == []
    assert outcomes(take_in(message(tenants[0]), b"{")) == ["enqueued", "rejected"]


def test_without_a_database_right_no_message_is_rejected(tenants: tuple[str, str], superuser: Any) -> None:
    register_job_type()
    superuser.execute("REVOKE USAGE ON SCHEMA fencewatch FROM fencewatch_intake")

    with pytest.raises(Unavailable):
        take_in(message(tenants[0]))

    assert rejected(superuser) == []


def test_a_broken_connection_is_opened_again_for_the_next_batch(tenants: tuple[str, str], superuser: Any) -> None:
    register_job_type()
    take_in(message(tenants[0]))
    superuser.execute(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'fencewatch_intake'"
        " AND datname = current_database()"
    )

    assert outcomes(take_in(message(tenants[0], "op-2"))) == ["enqueued"]


def test_messages_cannot_be_taken_in_inside_a_transaction(tenants: tuple[str, str]) -> None:
    with transaction.atomic(using="intake"), pytest.raises(RuntimeError, match="inside a transaction"):
        take_in(message(tenants[0]))


def test_workers_are_woken_after_the_commit_and_only_for_work(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    register_job_type()
    seen: list[int] = []
    monkeypatch.setattr(tasks, "publish", lambda: seen.append(len(items(superuser))))

    take_in(b"{", message(tenants[0], payload=...))
    take_in(message(tenants[0], "op-2"), message(tenants[0], "op-3"))
    take_in(message(tenants[0], "op-2"))

    assert seen == [3]


def test_a_message_that_killed_too_many_readers_is_rejected(tenants: tuple[str, str], superuser: Any) -> None:
    register_job_type()
    body = message(tenants[0])
    for _ in range(MAX_DELIVERIES):  # by processes that died before they took it in
        with connections["intake"].cursor() as cursor:
            cursor.execute("SELECT fencewatch.count_delivery('queue:test', sha256(%s))", [body])

    (taken,) = take_in(body, redelivered=True)

    assert (taken.outcome, taken.reason) == (Outcome.REJECTED, "delivered_too_often")
    assert [entry[3] for entry in rejected(superuser)] == [body]
    assert superuser.execute("SELECT count(*) FROM intake_delivery").fetchone() == (0,)


def test_a_message_that_was_taken_in_is_no_longer_counted(tenants: tuple[str, str], superuser: Any) -> None:
    register_job_type()
    for number in range(3 * MAX_DELIVERIES):
        assert take_in(message(tenants[0]), redelivered=number > 0)[0].outcome in (Outcome.ENQUEUED, Outcome.REPLAY)

    assert superuser.execute("SELECT count(*) FROM intake_delivery").fetchone() == (0,)


def test_the_deliveries_of_other_messages_and_from_other_queues_go_on_counting(
    tenants: tuple[str, str], superuser: Any
) -> None:
    register_job_type()
    body, other = message(tenants[0]), message(tenants[0], "op-2")
    with connections["intake"].cursor() as cursor:
        for source, delivered in ("queue:test", body), ("queue:test", other), ("queue:other", body):
            cursor.execute("SELECT fencewatch.count_delivery(%s, sha256(%s))", [source, delivered])

    take_in(body, redelivered=True)

    left = superuser.execute("SELECT source, body_hash = sha256(%s) FROM intake_delivery", [body]).fetchall()
    assert sorted(left) == [("queue:other", True), ("queue:test", False)]


def test_no_message_is_rejected_while_the_payload_store_is_down(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise each failed try would count as the death of an intake."""
    register_job_type()

    class UnreachableStore:
        def put(self, **_: Any) -> bytes:
            raise StoreUnreachable

    with monkeypatch.context() as away:
        away.setattr(intake, "payload_store", lambda using: UnreachableStore())
        for _ in range(3 * MAX_DELIVERIES):
            with pytest.raises(Unavailable):
                take_in(message(tenants[0]), redelivered=True)

    assert outcomes(take_in(message(tenants[0]), redelivered=True)) == ["enqueued"]
    assert rejected(superuser) == []


def test_payloads_are_stored_in_the_bucket_before_their_items_exist(
    tenants: tuple[str, str], superuser: Any, bucket: S3Payloads, monkeypatch: pytest.MonkeyPatch
) -> None:
    register_job_type()
    monkeypatch.setattr(intake, "payload_store", lambda using: bucket)

    take_in(message(tenants[0]))

    assert superuser.execute("SELECT count(*) FROM payload").fetchone() == (0,)
    ref = row(tenants[0])["payload_ref"]
    assert bucket.get(tenant_id=tenants[0], payload_ref=ref) == b'{"amount":250,"version":1}'


def test_the_role_of_intakes_reads_no_table(database: Any) -> None:
    for table in ("work_item", "payload", "tenant", "job_type", "producer_token", "intake_rejected", "outbox"):
        with connections["intake"].cursor() as cursor, pytest.raises(Exception, match="permission denied"):
            cursor.execute(f"SELECT FROM {table}")


def test_the_text_form_of_a_received_message_shows_no_identifier(tenants: tuple[str, str]) -> None:
    assert "north" not in repr(Received(body=message(tenants[0]), tenants=(tenants[0],)))


def test_taking_in_no_messages_changes_nothing(database: Any) -> None:
    assert store_messages([], source="queue:test") == []


def test_an_operation_of_another_job_type_is_a_conflict_without_details(
    tenants: tuple[str, str], superuser: Any
) -> None:
    register_job_type()
    add_job_type("other.job")
    take_in(message(tenants[0]))
    protocol.complete(claim_one(), outcome_code="paid")

    same, other = take_in(
        message(tenants[0], job_type="other.job"), message(tenants[0], job_type="other.job", payload={"version": 2})
    )

    assert [(entry.outcome, entry.state, entry.outcome_code) for entry in (same, other)] == [
        (Outcome.CONFLICT, None, None)
    ] * 2
    assert [entry[2:4] for entry in items(superuser)] == [(JOB, "succeeded")]
