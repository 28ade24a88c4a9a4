"""Conflicts at enqueue and refused messages are recorded for their producer."""

import hashlib
from typing import Any

import psycopg
import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import allow_worker
from tests.factories.items import HASH, JOB_TYPE, add_job_type, enqueue


def test_a_conflict_at_enqueue_is_recorded_for_the_producer(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    first = enqueue(tenants[0])
    for body in (b"a", b"a", b"b"):
        answer = enqueue(tenants[0], payload_hash=hashlib.sha256(body).digest())
        assert answer.outcome == protocol.Answer.CONFLICT
    enqueue(tenants[0])  # a replay is no conflict
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "SELECT outcome FROM fencewatch.enqueue(%s, 'op-1', %s, 'ref', %s)",
            [tenants[0], hashlib.sha256(b"a").digest(), JOB_TYPE],
        )
        assert cursor.fetchone() == ("conflict",)
    kept = superuser.execute(
        "SELECT op_digest, offered_hash, kept_hash, job_type, times FROM enqueue_conflict ORDER BY times"
    ).fetchall()
    assert [(bytes(d), bytes(o), bytes(k), j, n) for d, o, k, j, n in kept] == [
        (first.op_digest, hashlib.sha256(b"b").digest(), HASH, JOB_TYPE, 1),
        (first.op_digest, hashlib.sha256(b"a").digest(), HASH, JOB_TYPE, 3),
    ]


def test_the_number_of_recorded_conflicts_is_limited(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(tenants[0])
    for number in range(30):
        enqueue(tenants[0], payload_hash=hashlib.sha256(str(number).encode()).digest())
    assert superuser.execute("SELECT count(*) FROM enqueue_conflict").fetchone() == (20,)


def test_a_refused_message_is_stored_once_with_its_bytes(tenants: tuple[str, str], superuser: Any) -> None:
    number = protocol.reject_intake(b"\xff\x00gone", source="queue:refunds", reason="unparseable", tenant_id=tenants[0])
    again = protocol.reject_intake(b"\xff\x00gone", source="queue:refunds", reason="unparseable", tenant_id=tenants[0])
    unknown = protocol.reject_intake(b"x" * 2_000_000, source="http", reason="too_large", tenant_id="nobody")
    assert number == again != unknown
    kept = superuser.execute(
        "SELECT body, times, size_bytes, tenant_id FROM intake_rejected ORDER BY rejected_id"
    ).fetchall()
    assert (bytes(kept[0][0]), *kept[0][1:]) == (b"\xff\x00gone", 2, 6, tenants[0])
    assert (len(bytes(kept[1][0])), kept[1][2], kept[1][3]) == (1_048_576, 2_000_000, None)


def test_a_worker_of_one_tenant_can_record_no_refusal_for_another(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(tenants[1])
    superuser.execute("DROP ROLE IF EXISTS scoped_worker")
    superuser.execute("CREATE ROLE scoped_worker LOGIN IN ROLE fencewatch_worker")
    try:
        allow_worker(role="scoped_worker", tenant_id=tenants[0])
        superuser.execute("SET SESSION AUTHORIZATION scoped_worker")
        superuser.execute(
            "SELECT fencewatch.note_conflict(%s, 'op-1', %s)", [tenants[1], hashlib.sha256(b"x").digest()]
        )
        with pytest.raises(psycopg.Error, match="does not see that tenant"):
            superuser.execute(
                "SELECT fencewatch.reject_intake(%s, 's', '', 'r', 'x', %s, 1)",
                [tenants[1], hashlib.sha256(b"x").digest()],
            )
        superuser.execute("RESET SESSION AUTHORIZATION")
        assert superuser.execute("SELECT count(*) FROM enqueue_conflict").fetchone() == (0,)
    finally:
        superuser.execute("RESET SESSION AUTHORIZATION")
        superuser.execute("DELETE FROM fencewatch.worker_scope WHERE role = 'scoped_worker'")
        superuser.execute("DROP ROLE scoped_worker")


def test_of_very_many_conflicts_only_some_are_recorded(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()

    def items(payload_hash: bytes) -> list[protocol.NewItem]:
        plain = {"tenant_id": tenants[0], "payload_ref": "ref", "job_type": JOB_TYPE}
        return [protocol.NewItem(operation_id=f"op-{n}", payload_hash=payload_hash, **plain) for n in range(3_000)]

    protocol.enqueue_many(items(HASH))
    answers = protocol.enqueue_many(items(hashlib.sha256(b"other").digest()))
    assert {answer.outcome for answer in answers} == {protocol.Answer.CONFLICT}
    assert superuser.execute("SELECT count(*) FROM enqueue_conflict").fetchone() == (200,)
    assert superuser.execute("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'").fetchone() == (0,)
