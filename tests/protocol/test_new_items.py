"""Edge cases of the SQL functions and the insert trigger that enqueue items."""

from typing import Any

import psycopg
import pytest
from psycopg.rows import namedtuple_row

from fencewatch.workitems.states import State
from tests.factories.administrators import NORTH, SOUTH
from tests.factories.items import HASH, JOB_TYPE, add_job_type, enqueue, make_item, quarantine, row
from tests.factories.tombstones import age_items, hour_goes_by, retire
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.threads import start_until_it_waits

pytestmark = pytest.mark.usefixtures("tenants")
UNKNOWN_TENANT, BAD_ITEM, LIVES_ELSEWHERE = "FW001", "FW002", "FW006"
USUAL = {"tenant": NORTH, "operation": "op-1", "hash": HASH, "ref": "ref", "type": JOB_TYPE}
ARRAYS = "%(tenant)s, %(operation)s, %(hash)s, %(ref)s, %(type)s, NULL, %(priority)s, %(body)s, NULL"
ENQUEUE = f"SELECT * FROM fencewatch.enqueue_items({ARRAYS})"
INTAKE = f"SELECT * FROM fencewatch.enqueue_items({ARRAYS}, reasons => %(reason)s, tells_all => false)"
BACKFILL = f"SELECT * FROM fencewatch.backfill_items({ARRAYS}) outcome"
INSERT = (
    "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type) SELECT * FROM"
    " unnest(%(tenant)s::text[], %(operation)s::text[], %(hash)s, %(ref)s::text[], %(type)s::text[]) RETURNING state"
)
BOTH_WAYS = pytest.mark.parametrize("way", [ENQUEUE, BACKFILL], ids=["enqueue", "backfill"])
# Rows that a subtransaction wrote have another xmin than the transaction that the history names.
BY_SHORTCUT = "SELECT count(*) FROM work_item w JOIN work_event e USING (item_id) WHERE w.xmin::text <> e.xid::text"
LEFTOVERS = "SELECT tenant_id, payload_ref FROM payload_leftover ORDER BY 1, 2"

type Item = dict[str, Any]


def item(**changed: Any) -> Item:
    return USUAL | dict.fromkeys(("priority", "body", "reason")) | changed


def offer(connection: Any, *items: Item, way: str = ENQUEUE) -> list[Any]:
    arrays = {name: [one[name] for one in items] for name in items[0]}
    return connection.cursor(row_factory=namedtuple_row).execute(way, arrays).fetchall()


def outcomes(connection: Any, *items: Item, way: str = ENQUEUE) -> list[str]:
    return [answer.outcome for answer in offer(connection, *items, way=way)]


def refusal(connection: Any, *items: Item, way: str = ENQUEUE) -> str | None:
    with pytest.raises(psycopg.Error) as refused:
        offer(connection, *items, way=way)
    return refused.value.sqlstate


@pytest.fixture
def removed(tenants: tuple[str, str], superuser: Any) -> None:
    """Retention has removed the usual item."""
    add_job_type()
    make_item(State.SUCCEEDED, NORTH)
    age_items(superuser)
    retire()
    hour_goes_by(superuser)
    assert retire() == (0, 1)


@BOTH_WAYS
def test_a_payload_reference_has_at_most_2550_bytes(foreign: Any, way: str) -> None:
    longest = "é" * 1275
    assert refusal(foreign, item(ref=longest + "x"), way=way) == BAD_ITEM
    assert outcomes(foreign, item(ref=longest), way=way) == ["enqueued"]


@BOTH_WAYS
@pytest.mark.parametrize("sign", [1, -1])
def test_a_priority_is_at_most_100_from_zero(foreign: Any, way: str, sign: int) -> None:
    assert refusal(foreign, item(priority=sign * 101), way=way) == BAD_ITEM
    assert outcomes(foreign, item(priority=sign * 100), way=way) == ["enqueued"]


@BOTH_WAYS
def test_the_first_faulty_item_in_key_order_decides_the_error(foreign: Any, way: str) -> None:
    assert refusal(foreign, item(ref=""), item(tenant="a stranger"), way=way) == UNKNOWN_TENANT
    assert refusal(foreign, item(ref=""), item(tenant="unheard of"), way=way) == BAD_ITEM


@pytest.mark.parametrize(
    ("change", "code"), [("erased_since = now()", UNKNOWN_TENANT), ("lives_in = 'east'", LIVES_ELSEWHERE)]
)
def test_a_tenant_that_is_erased_or_has_moved_gets_no_work(
    foreign: Any, superuser: Any, change: str, code: str
) -> None:
    superuser.execute(f"UPDATE tenant SET {change} WHERE tenant_id = %s", [NORTH])
    assert refusal(foreign, item()) == code
    assert outcomes(foreign, item(tenant=SOUTH)) == ["enqueued"]


@BOTH_WAYS
def test_a_tenant_without_a_key_is_unknown_unless_it_has_moved(foreign: Any, superuser: Any, way: str) -> None:
    superuser.execute("DELETE FROM tenant_key WHERE tenant_id = %s", [NORTH])
    assert refusal(foreign, item(), way=way) == UNKNOWN_TENANT
    superuser.execute("UPDATE tenant SET lives_in = 'east' WHERE tenant_id = %s", [NORTH])
    assert refusal(foreign, item(), way=way) == LIVES_ELSEWHERE


def test_a_tenant_that_is_leaving_gets_work_except_during_the_hand_over(foreign: Any, superuser: Any) -> None:
    superuser.execute("UPDATE tenant SET leaves_for = 'east'")
    with superuser.transaction():
        superuser.execute("SELECT pg_advisory_xact_lock(gate_of(tenant_digest)) FROM tenant")
        assert refusal(foreign, item()) == LIVES_ELSEWHERE
    assert outcomes(foreign, item()) == ["enqueued"]


def test_a_tenant_that_is_added_while_an_enqueue_waits_gets_its_item(foreign: Any, superuser: Any) -> None:
    add_job_type(priority=3)
    with superuser.transaction():
        superuser.execute("LOCK TABLE work_item IN SHARE MODE")
        answer = start_until_it_waits(lambda: outcomes(foreign, item(tenant="tenant-west")), superuser)
        superuser.execute("SELECT add_tenant('tenant-west', 'West', p[1], p[2]) FROM random_pads() p")
    assert answer.result(timeout=30) == ["enqueued"]
    assert row("tenant-west")["claim_priority"] == 3


@pytest.mark.parametrize("way", [ENQUEUE, BACKFILL, INSERT], ids=["enqueue", "backfill", "insert"])
def test_an_item_without_a_job_type_gets_the_one_of_its_prefix(foreign: Any, superuser: Any, way: str) -> None:
    add_job_type()
    superuser.execute(
        "UPDATE job_type SET declared_at = now(), operation_prefix = 'op-', payload_ref_prefix = '' WHERE name = %s",
        [JOB_TYPE],
    )
    for operation, expected in (("op-1", JOB_TYPE), ("other", "legacy")):
        offer(foreign, item(operation=operation, type="legacy"), way=way)
        assert row(NORTH, operation)["job_type"] == expected


def test_an_item_of_a_declared_job_type_names_no_system(superuser: Any) -> None:
    add_job_type(system="bank")
    enqueue(NORTH)
    superuser.execute("UPDATE job_type SET declared_at = now() WHERE name = %s", [JOB_TYPE])
    enqueue(SOUTH)
    assert [row(tenant)["effect_system"] for tenant in (NORTH, SOUTH)] == ["bank", ""]


def test_a_single_item_with_a_reason_is_quarantined(foreign: Any) -> None:
    offer(foreign, item(reason="unparseable"), way=INTAKE)
    assert (row(NORTH)["state"], row(NORTH)["outcome_code"]) == (State.QUARANTINED, "unparseable")


def test_an_item_that_arrives_quarantined_does_not_wait_for_approval(foreign: Any) -> None:
    add_job_type(approve_first_run=True)
    answers = [offer(foreign, one, way=INTAKE)[0] for one in (item(), item(tenant=SOUTH, reason="unparseable"))]
    assert [answer.state for answer in answers] == [State.QUEUED, State.QUARANTINED]
    assert row(NORTH)["start_when_approved"] is not None
    assert row(SOUTH)["start_when_approved"] is None


def test_a_plain_insert_waits_for_approval_only_if_its_job_type_demands_it(foreign: Any) -> None:
    held = add_job_type("test.held", approve_first_run=True)
    offer(foreign, item(type=held), item(tenant=SOUTH, type=add_job_type()), way=INSERT)
    assert row(NORTH)["start_when_approved"] is not None
    assert row(SOUTH)["start_when_approved"] is None


def test_a_limited_sender_learns_only_about_items_of_its_job_type(foreign: Any) -> None:
    add_job_type()
    quarantine(NORTH, "op-1")
    stored = (State.QUARANTINED, "schema_invalid", row(NORTH)["fault"])
    assert all(stored)
    for way, of_other_type in ((ENQUEUE, stored), (INTAKE, (None, None, ""))):
        answers = offer(foreign, item(), item(type="test.other"), way=way)
        assert [(one.state, one.outcome_code, one.fault) for one in answers] == [stored, of_other_type]


def test_a_removed_operation_answers_with_its_own_outcome_beside_a_new_one(foreign: Any, removed: None) -> None:
    answers = offer(foreign, item(), item(operation="op-2"))
    assert [(one.state, one.outcome_code) for one in answers] == [(State.SUCCEEDED, "done"), (State.QUEUED, None)]


def test_an_invalid_repeat_of_a_removed_operation_is_refused(foreign: Any, removed: None) -> None:
    assert refusal(foreign, item(ref="")) == BAD_ITEM
    assert outcomes(foreign, item()) == ["replay"]


def test_a_repeat_of_a_removed_operation_with_a_null_job_type_is_one_conflict(foreign: Any, removed: None) -> None:
    assert outcomes(foreign, item(type=None)) == ["conflict"]


@pytest.mark.parametrize("role", ["fencewatch_worker", "fencewatch_producer"])
def test_a_backfill_takes_its_shortcut_beside_tombstones_and_without_bodies(
    cluster: Cluster, database: Database, superuser: Any, removed: None, role: str
) -> None:
    with cluster.connect(database=database.name) as producer:
        producer.execute(f"SET SESSION AUTHORIZATION {role}")
        assert outcomes(producer, item(operation="op-2"), way=BACKFILL) == ["enqueued"]
    assert superuser.execute(BY_SHORTCUT).fetchone() == (1,)


def test_only_the_body_of_a_new_item_is_stored(foreign: Any, superuser: Any) -> None:
    first, again = item(ref="first", body=b"{}"), item(ref="again", body=b"{}")
    assert outcomes(foreign, first, again) == ["enqueued", "replay"]
    assert outcomes(foreign, again) == ["replay"]
    assert outcomes(foreign, item(operation="op-2", ref="single", body=b"{}")) == ["enqueued"]
    assert superuser.execute("SELECT payload_ref FROM payload ORDER BY 1").fetchall() == [("first",), ("single",)]


def test_each_unused_payload_of_a_replay_is_marked_unless_a_backfill_named_it(superuser: Any) -> None:
    for tenant in (NORTH, SOUTH):
        for reference in ("used", "used", "a", "b", "backfill/0123456789abcdef/op-1"):
            enqueue(tenant, payload_ref=reference)
    assert superuser.execute(LEFTOVERS).fetchall() == [(NORTH, "a"), (NORTH, "b"), (SOUTH, "a"), (SOUTH, "b")]


def test_a_replay_does_not_wait_for_a_transaction_that_changes_its_payloads_mark(foreign: Any, superuser: Any) -> None:
    offer(foreign, item(), item(ref="unused"))
    foreign.execute("SET lock_timeout = '1s'")
    with superuser.transaction():
        assert superuser.execute("UPDATE payload_leftover SET due_at = due_at").rowcount == 1
        assert outcomes(foreign, item(ref="unused")) == ["replay"]


def test_a_plain_insert_that_retention_overtakes_marks_its_unused_payload(foreign: Any, superuser: Any) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, NORTH)
    age_items(superuser)
    retire()
    hour_goes_by(superuser)
    foreign.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
    with foreign.transaction():
        assert foreign.execute("SELECT count(*) FROM work_item").fetchone() == (1,)
        assert retire() == (0, 1)
        assert offer(foreign, item(ref="unused"), way=INSERT) == []
    assert (NORTH, "unused") in superuser.execute(LEFTOVERS).fetchall()
