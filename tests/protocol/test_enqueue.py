import hashlib
import threading
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

import psycopg
import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadIdentifier, BadItem, UnknownTenant
from fencewatch.workitems.protocol.enqueue import Answer
from fencewatch.workitems.states import State
from tests.factories.items import HASH, JOB_TYPE, add_job_type, claim_one, enqueue, quarantine, row
from tests.factories.query_plans import count_scans
from tests.fixtures.threads import AtOnce

OTHER_HASH = hashlib.sha256(b"other").digest()


def item(tenant_id: str, operation_id: str, payload_hash: bytes = HASH) -> protocol.NewItem:
    return protocol.NewItem(
        tenant_id=tenant_id, operation_id=operation_id, payload_hash=payload_hash, payload_ref="ref", job_type=JOB_TYPE
    )


def test_the_same_key_and_hash_is_a_replay_that_returns_the_stored_outcome(
    database: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    first = enqueue(tenants[0])
    protocol.complete(claim_one(), outcome_code="refunded")
    before = row(tenants[0])
    again = enqueue(tenants[0])
    assert (first.outcome, first.state) == (Answer.ENQUEUED, State.QUEUED)
    assert (again.outcome, again.state, again.outcome_code) == (Answer.REPLAY, State.SUCCEEDED, "refunded")
    assert again.op_digest == first.op_digest
    assert row(tenants[0]) == before


def test_the_same_key_with_another_hash_is_a_conflict_and_changes_nothing(
    database: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    enqueue(tenants[0])
    before = row(tenants[0])
    assert enqueue(tenants[0], payload_hash=OTHER_HASH, payload_ref="elsewhere").outcome is Answer.CONFLICT
    assert row(tenants[0]) == before


@pytest.mark.parametrize("many", [False, True])
def test_the_same_key_and_hash_under_another_job_type_is_a_conflict_that_is_noted(
    database: Any, superuser: Any, tenants: tuple[str, str], many: bool
) -> None:
    add_job_type()
    add_job_type("test.other")
    enqueue(tenants[0])
    item = {"tenant_id": tenants[0], "operation_id": "op-1", "payload_hash": HASH, "payload_ref": "ref"}
    if many:
        (second,) = protocol.enqueue_many([protocol.NewItem(**item, job_type="test.other")])
    else:
        second = enqueue(tenants[0], job_type="test.other")
    assert second.outcome == Answer.CONFLICT
    assert superuser.execute("SELECT times FROM enqueue_conflict WHERE offered_hash = kept_hash").fetchall() == [(1,)]


def test_a_conflict_with_another_job_type_tells_of_the_item_that_is_there(
    foreign: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    quarantine(tenants[0], "op-1")
    kept = row(tenants[0])
    assert kept["fault"]
    answer = foreign.execute(
        "SELECT outcome, state, outcome_code, fault FROM fencewatch.enqueue_many("
        "ARRAY[%s], ARRAY['op-1'], ARRAY[%s::bytea], ARRAY['ref'], ARRAY['test.other'], ARRAY[NULL::timestamptz])",
        [tenants[0], HASH],
    ).fetchone()
    assert answer == ("conflict", "quarantined", kept["outcome_code"], kept["fault"])


def test_a_replay_writes_no_event(database: Any, tenants: tuple[str, str], verbs_of: Any) -> None:
    add_job_type()
    for _ in range(3):
        enqueue(tenants[0])
    assert verbs_of(tenants[0]) == ["enqueue"]


def test_equal_operation_ids_of_two_tenants_are_two_operations(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    answers = [
        enqueue(tenant, payload_hash=payload) for tenant, payload in zip(tenants, (HASH, OTHER_HASH), strict=True)
    ]
    assert [answer.outcome for answer in answers] == [Answer.ENQUEUED, Answer.ENQUEUED]
    assert answers[0].op_digest != answers[1].op_digest


def test_enqueue_many_answers_in_order_and_makes_a_repeated_id_once(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0], "old")
    answers = protocol.enqueue_many(
        [
            item(tenants[0], "z"),
            item(tenants[0], "old"),
            item(tenants[0], "a"),
            item(tenants[0], "z"),
            item(tenants[0], "a", OTHER_HASH),
            item(tenants[1], "z"),
            item(tenants[0], "old", OTHER_HASH),
        ]
    )
    assert [a.outcome for a in answers] == [
        "enqueued",
        "replay",
        "enqueued",
        "replay",
        "conflict",
        "enqueued",
        "conflict",
    ]
    assert protocol.enqueue_many([]) == []


@pytest.mark.parametrize("year", [None, 2001, 2100])
def test_an_item_is_the_same_whether_it_comes_alone_or_among_other_kinds(
    tenants: tuple[str, str], year: int | None
) -> None:
    types = [
        add_job_type(max_attempts=2, priority=3, system="bank"),
        add_job_type("test.held", approve_first_run=True),
        "test.unregistered",
    ]
    at = datetime(year, 1, 1, tzinfo=UTC) if year else None
    items = [
        replace(item(tenant, f'é "{name}\\'), job_type=name, available_at=at) for tenant in tenants for name in types
    ]
    rows = (
        "SELECT to_jsonb(w) - '{item_id,enqueued_at,updated_at,available_at,start_when_approved}'::text[],"
        " updated_at = enqueued_at, nullif(available_at, enqueued_at)::text, start_when_approved IS NULL,"
        " nullif(start_when_approved, enqueued_at)::text FROM work_item w ORDER BY tenant_id, operation_id"
    )
    found = []
    for calls in ([items], [[one] for one in items]):
        with transaction.atomic(using="worker"), connections["worker"].cursor() as cursor:
            answers = [answer for call in calls for answer in protocol.enqueue_many(call)]
            cursor.execute(rows)
            found.append((answers, cursor.fetchall()))
            transaction.set_rollback(True, using="worker")
    assert found[0] == found[1]
    assert len(found[0][1]) == len(items)


def test_one_unknown_tenant_fails_a_call_with_many_items(tenants: tuple[str, str], superuser: Any) -> None:
    with pytest.raises(UnknownTenant):
        protocol.enqueue_many([item(tenants[0], "op-1"), item("nobody", "op-1")])
    assert superuser.execute("SELECT FROM work_item").rowcount == 0


def test_no_enqueue_scans_the_table_even_with_a_plan_from_when_it_was_empty(
    tenants: tuple[str, str], superuser: Any
) -> None:
    """Each session keeps the plan of its first enqueue. Without statistics, PostgreSQL takes the table for small."""
    add_job_type()
    superuser.execute("ALTER TABLE work_item SET (autovacuum_enabled = off)")
    before = count_scans(superuser)
    for number in range(20):
        protocol.enqueue_many([item(tenants[0], f"{number}-{place}") for place in range(100)])
    assert protocol.enqueue_many([item(tenants[0], "0-0")])[0].outcome == "replay"
    assert count_scans(superuser) == before


def test_sixteen_producers_of_one_key_make_one_row(tenants: tuple[str, str], at_once: AtOnce) -> None:
    add_job_type()
    answers = at_once(*[lambda: enqueue(tenants[0])] * 16)
    assert sorted(answer.outcome for answer in answers) == ["enqueued"] + ["replay"] * 15


def test_simultaneous_producers_of_the_same_ids_never_get_an_error(database: Any, tenants: tuple[str, str]) -> None:
    """
    A concurrent duplicate must be stopped by the primary key, not by another unique index, which would be an error.
    """
    add_job_type()
    keys, producers = 300, 8
    answers: list[Answer] = []
    errors: list[Exception] = []
    start = threading.Barrier(producers)

    def produce() -> None:
        try:
            for number in range(keys):
                start.wait(timeout=60)
                answers.append(enqueue(tenants[0], f"op-{number}").outcome)
        except Exception as error:  # noqa: BLE001 - the test compares it
            errors.append(error)
            start.abort()
        finally:
            connections.close_all()

    threads = [threading.Thread(target=produce) for _ in range(producers)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(timeout=100)
    assert errors == []
    assert answers.count(Answer.ENQUEUED) == keys
    assert answers.count(Answer.REPLAY) == keys * (producers - 1)


def test_the_row_commits_with_the_callers_transaction_or_not_at_all(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    with transaction.atomic(using="worker"):
        enqueue(tenants[0], "rolled-back")
        transaction.set_rollback(True, using="worker")
    with transaction.atomic(using="worker"):
        enqueue(tenants[0], "committed")
    assert enqueue(tenants[0], "rolled-back").outcome is Answer.ENQUEUED
    assert enqueue(tenants[0], "committed").outcome is Answer.REPLAY


def test_producers_in_other_languages_call_one_sql_function(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    with connections["worker"].cursor() as cursor:
        for expected, payload in (("enqueued", HASH), ("replay", HASH), ("conflict", OTHER_HASH)):
            cursor.execute(
                "SELECT outcome, state FROM fencewatch.enqueue(%s, %s, %s, %s, %s)",
                [tenants[0], "sql", payload, "ref", JOB_TYPE],
            )
            assert cursor.fetchone() == (expected, "queued")
        cursor.execute("SELECT max_attempts FROM work_item WHERE operation_id = 'sql'")
        assert cursor.fetchone() == (3,)


def test_the_sql_function_compares_with_the_row_of_its_own_tenant(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    payloads = {tenants[0]: HASH, tenants[1]: OTHER_HASH}
    with connections["worker"].cursor() as cursor:
        for job_type, expected in ((JOB_TYPE, "enqueued"), (JOB_TYPE, "replay"), ("test.other", "conflict")):
            for tenant, payload in payloads.items():
                ask = "SELECT outcome FROM fencewatch.enqueue(%s, 'op-1', %s, 'ref', %s)"
                cursor.execute(ask, [tenant, payload, job_type])
                assert cursor.fetchone() == (expected,)


def test_enqueue_many_gives_each_item_the_attempts_of_its_job_type(database: Any, tenants: tuple[str, str]) -> None:
    attempts = {
        add_job_type(f"test.{maximum}", max_attempts=maximum, ceiling=maximum): maximum for maximum in (1, 3, 9)
    }
    protocol.enqueue_many([replace(item(tenants[0], name), job_type=name) for name in attempts])
    assert {name: row(tenants[0], name)["max_attempts"] for name in attempts} == attempts


def test_a_producer_that_can_write_the_digest_still_passes_the_guard(
    superuser: Any, foreign: Any, tenants: tuple[str, str]
) -> None:
    """An old application may have kept a right on the whole table."""
    add_job_type()
    superuser.execute("GRANT INSERT ON work_item TO fencewatch_worker")
    foreign.execute(
        "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, fence, op_digest)"
        " VALUES (%s, 'op-1', %s, 'ref', 'test.job', 7, 'forged')",
        [tenants[0], HASH],
    )
    assert row(tenants[0])["fence"] == 0
    assert enqueue(tenants[0]).op_digest == row(tenants[0])["op_digest"] != b"forged"


def test_an_item_of_an_unregistered_job_type_is_stored_and_not_claimed(database: Any, tenants: tuple[str, str]) -> None:
    assert enqueue(tenants[0], job_type="nobody.knows").outcome is Answer.ENQUEUED
    assert protocol.claim(job_type="nobody.knows", worker="w") == []


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT fencewatch.enqueue('{}', {}, {}, {})",
        "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref) VALUES ('{}', {}, {}, {})",
    ],
)
@pytest.mark.parametrize(
    ("operation", "payload_hash", "reference"),
    [
        ("''", "'x'", "'r'"),
        ("repeat('x', 1001)", "'x'", "'r'"),
        ("repeat('€', 900)", "'x'", "'r'"),  # of three bytes each
        ("'op-1'", "''", "'r'"),
        ("'op-1'", "sha512('x') || 'x'", "'r'"),
        ("'op-1'", "'x'", "''"),
        ("'op-1'", "'x'", "repeat('x', 2001)"),
    ],
)
def test_no_producer_in_another_language_makes_an_item_of_an_unfit_length(
    statement: str, operation: str, payload_hash: str, reference: str, foreign: Any, tenants: tuple[str, str]
) -> None:
    with pytest.raises(psycopg.Error, match="an operation id has 1 to 1,000 characters"):
        foreign.execute(statement.format(tenants[0], operation, payload_hash, reference))
    foreign.execute(
        statement.format(tenants[0], "repeat('€', 833)", "sha512('x')", "repeat('x', 2000)")
    )  # the longest ones


ODD_IDS = [
    "a/b/../c",
    "100%",
    "%(x)s",
    "🎉🎈",
    "x" * 1_000,
    "é" * 1_000,
    "'; DROP TABLE work_item; --",
    "=HYPERLINK()",
    "a\nb\tc",
    "üu\u0308",
    " ",
]


@pytest.mark.parametrize("operation_id", ODD_IDS, ids=range(len(ODD_IDS)))
def test_any_free_text_is_an_operation_id(operation_id: str, database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0], operation_id)
    claim = claim_one()
    assert claim.operation_id == operation_id
    protocol.complete(claim, outcome_code="done")
    assert row(tenants[0], operation_id)["state"] == "succeeded"


BAD_IDS = {
    "": "empty",
    "a\x00b": "NUL",
    "x" * 1_001: "1,001 characters",
    "🎉" * 700: "2,800 bytes",
    "\ud800": "surrogate",
}


@pytest.mark.parametrize("operation_id", BAD_IDS, ids=list(BAD_IDS.values()))
def test_an_invalid_id_is_refused_without_a_query_and_not_repeated_in_the_message(
    operation_id: str,
) -> None:
    with pytest.raises(BadIdentifier, match=BAD_IDS[operation_id]) as refusal:
        protocol.enqueue(
            tenant_id="t",
            operation_id=operation_id,
            payload_hash=HASH,
            payload_ref="r",
            job_type=JOB_TYPE,
            using="no such alias",
        )
    assert not operation_id or operation_id not in str(refusal.value)


def test_invalid_input_is_reported_with_its_position() -> None:
    with pytest.raises(BadItem, match=r"payload_hash.*item 2 of 2"):
        protocol.enqueue_many([item("t", "a"), item("t", "b", b"short")], using="no such alias")
    with pytest.raises(BadIdentifier, match="tenant_id is empty"):
        protocol.enqueue_many([item("", "a")], using="no such alias")
    with pytest.raises(BadIdentifier, match="must be text, not int"):
        protocol.enqueue_many([item("t", 7)], using="no such alias")  # type: ignore[arg-type]


def test_an_unknown_tenant_is_refused_and_says_what_to_do(database: Any) -> None:
    with pytest.raises(UnknownTenant, match="fencewatch tenant add"):
        enqueue("nobody")
