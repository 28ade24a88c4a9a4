"""The programs of an adopted table delete its finished rows. Fencewatch deletes none until somebody sets a rule."""

import itertools
import time
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from django.db import connections
from psycopg import IsolationLevel
from psycopg.errors import InsufficientPrivilege, SerializationFailure

from fencewatch.workitems import protocol
from fencewatch.workitems.db.guards import drift, install
from fencewatch.workitems.features.retention import tasks
from tests.factories.old_database import INSERT, MakeOld, Old, old_database
from tests.features.adoption.undoing import adopt
from tests.fixtures.cluster import Cluster, point_aliases_at
from tests.fixtures.processes import wait_until
from tests.fixtures.threads import start_until_it_waits

pytestmark = pytest.mark.xdist_group("deletes")
DELETE = "DELETE FROM work_item WHERE tenant_id = %s AND operation_id = %s"
SELECT = "SELECT payload_hash, state FROM work_item WHERE tenant_id = %s AND operation_id = %s"
BATCH = """
DELETE FROM work_item WHERE (tenant_id, operation_id) IN (
    SELECT tenant_id, operation_id FROM work_item
     WHERE state IN ('succeeded', 'failed_terminal') AND operation_id LIKE 'op-%%' LIMIT %s FOR UPDATE SKIP LOCKED)
RETURNING operation_id, state"""
LEVELS = pytest.mark.parametrize(
    "level",
    [IsolationLevel.READ_COMMITTED, IsolationLevel.REPEATABLE_READ, IsolationLevel.SERIALIZABLE],
    ids=lambda level: level.name,
)
NUMBERS = itertools.count()

type Key = tuple[str, str]


@pytest.fixture(scope="module")
def shared(cluster: Cluster) -> Iterator[Old]:
    with old_database(cluster, rows=200) as old:
        adopt(old)
        yield old


@pytest.fixture
def old(shared: Old) -> Old:
    point_aliases_at(shared.name)
    return shared


@pytest.fixture
def app(old: Old) -> Iterator[Any]:
    with psycopg.connect(old.address, autocommit=True) as connection:
        yield connection


@pytest.fixture
def other(old: Old) -> Iterator[Any]:
    """A second session of the team's role, with transactions."""
    with psycopg.connect(old.address) as connection:
        yield connection


@pytest.fixture
def dba(old: Old) -> Iterator[Any]:
    with old.superuser() as connection:
        connection.execute("SET search_path = fencewatch")
        yield connection


def new_key() -> Key:
    return ("tenant-0", f"new-{next(NUMBERS)}")


def finished(app: Any, key: Key | None = None) -> Key:
    key = key or new_key()
    mine = "WHERE tenant_id = %s AND operation_id = %s"
    app.execute(INSERT, key)
    app.execute(
        f"UPDATE work_item SET state = 'claimed', fence = 1, attempts = 1, lease_owner = 'w', lease_expires_at = now() {mine}",
        key,
    )
    app.execute(f"UPDATE work_item SET state = 'succeeded', outcome_code = 'paid' {mine}", key)
    return key


def count(dba: Any, rows: str) -> int:
    return int(dba.execute(f"SELECT count(*) FROM {rows}").fetchone()[0])


def test_batches_of_finished_rows_are_deleted_and_leave_tombstones_and_right_counts(app: Any, dba: Any) -> None:
    dba.execute("INSERT INTO handler_error (item_id, fence, kind, text) SELECT item_id, 1, '', '' FROM work_item")
    batches = []
    while (deleted := app.execute(BATCH, [40])).rowcount:
        batches.append(deleted.rowcount)
        assert {state for _, state in deleted.fetchall()} <= {"succeeded", "failed_terminal"}
    assert batches == [40, 40, 10]
    assert count(dba, "work_item WHERE operation_id LIKE 'op-%'") == 110
    assert count(dba, "item_key") == count(dba, "work_item")
    assert count(dba, "handler_error e WHERE item_id NOT IN (SELECT item_id FROM work_item)") == 0
    assert dba.execute("SELECT sum(items) FROM waiting_count WHERE state = 'failed_terminal'").fetchone() == (0,)
    assert app.execute(INSERT, ("tenant-0", "op-0")).rowcount == 0
    assert app.execute(SELECT, ("tenant-0", "op-0")).fetchall() == []


def test_the_function_enqueue_still_tells_a_replay_from_a_conflict(app: Any) -> None:
    key = finished(app)
    app.execute(DELETE, key)
    asked = "SELECT outcome, state, outcome_code FROM fencewatch.enqueue(%s, %s, %s, 'ref')"
    assert app.execute(asked, [*key, b"\x01"]).fetchone() == ("replay", "succeeded", "paid")
    assert app.execute(asked, [*key, b"\x02"]).fetchone()[0] == "conflict"


@pytest.mark.parametrize("state", ["queued", "claimed", "unknown", "quarantined"])
def test_a_delete_of_an_unfinished_row_fails_and_deletes_nothing(state: str, app: Any) -> None:
    key = finished(app)
    with pytest.raises(psycopg.Error, match=f"a row that is {state} cannot be deleted") as refused:
        app.execute("DELETE FROM work_item WHERE state IN (%s, 'succeeded')", [state])
    assert refused.value.sqlstate == "FW003"
    assert app.execute(SELECT, key).rowcount == 1


@pytest.mark.parametrize("item", ["item_id, op_digest", "NULL, NULL"], ids=["the item", "its tenant"])
def test_a_legal_hold_refuses_the_delete(item: str, app: Any, dba: Any) -> None:
    key, free = finished(app), finished(app, ("tenant-1", new_key()[1]))
    dba.execute(
        "INSERT INTO legal_hold (tenant_digest, item_id, op_digest, placed_by, why)"
        f" SELECT tenant_digest, {item}, 1, '' FROM work_item WHERE tenant_id = %s AND operation_id = %s",
        key,
    )
    with pytest.raises(psycopg.Error, match=r"(?s)a legal hold keeps.*Leave out the tenant 'tenant-0'"):
        app.execute(DELETE, key)
    assert app.execute(DELETE, free).rowcount == 1
    dba.execute("UPDATE legal_hold SET lifted_at = now(), lifted_by = 1")
    assert app.execute(DELETE, key).rowcount == 1


def test_a_foreign_key_that_cascades_leaves_tombstones_too(app: Any, dba: Any) -> None:
    key = finished(app)
    with dba.transaction(force_rollback=True):
        dba.execute("CREATE TABLE public.purchase (id text PRIMARY KEY)")
        dba.execute("INSERT INTO public.purchase VALUES (%s)", key[1:])
        dba.execute(
            "ALTER TABLE work_item ADD FOREIGN KEY (operation_id) REFERENCES public.purchase ON DELETE CASCADE NOT VALID;"
            "DELETE FROM public.purchase"
        )
        assert dba.execute(SELECT, key).fetchall() == []
        assert dba.execute(INSERT, key).rowcount == 0


def test_one_statement_cannot_delete_a_row_and_insert_it_again(app: Any) -> None:
    key = finished(app)
    with pytest.raises(psycopg.Error, match="give the new one another id"):
        app.execute(
            f"WITH gone AS ({DELETE} RETURNING *) INSERT INTO work_item (tenant_id, operation_id, payload_hash,"
            " payload_ref) SELECT tenant_id, operation_id, payload_hash, payload_ref FROM gone",
            key,
        )


@LEVELS
@pytest.mark.parametrize("commits", [True, False])
def test_an_insert_that_waits_for_the_delete_of_its_key_inserts_nothing(
    level: IsolationLevel, commits: bool, app: Any, other: Any, dba: Any
) -> None:
    key = finished(app)
    other.isolation_level = level
    with app.transaction(force_rollback=not commits):
        app.execute(DELETE, key)
        inserted = start_until_it_waits(lambda: other.execute(INSERT, key).rowcount, dba)
    assert inserted.result(timeout=30) == 0
    other.commit()
    assert [state for _, state in app.execute(SELECT, key)] == ([] if commits else ["succeeded"])


@LEVELS
def test_an_insert_that_has_missed_row_and_tombstone_fails(
    level: IsolationLevel, old: Old, app: Any, other: Any, dba: Any
) -> None:
    """It stands still between the guard and the primary key, while the operation is enqueued, runs and is deleted."""
    key = new_key()
    dba.execute(
        "CREATE FUNCTION public.stall() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER"
        " AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END';"
        "CREATE TRIGGER zz_stall BEFORE INSERT ON work_item FOR EACH ROW WHEN (NEW.payload_ref = 'slow')"
        " EXECUTE FUNCTION public.stall(); SELECT pg_advisory_lock(1)"
    )
    other.isolation_level = level
    try:
        inserted = start_until_it_waits(lambda: other.execute(INSERT.replace("'ref'", "'slow'"), key), dba)
        app.execute(DELETE, finished(app, key))
        tasks.forget()
        dba.execute("SELECT pg_advisory_unlock(1)")
        with pytest.raises(SerializationFailure):
            inserted.result(timeout=30)
    finally:
        other.rollback()
        dba.execute("DROP FUNCTION public.stall CASCADE")
    assert other.execute(INSERT, key).rowcount == 0


@LEVELS
def test_a_transaction_from_before_the_delete_inserts_other_keys_only(
    level: IsolationLevel, app: Any, other: Any, dba: Any
) -> None:
    key = finished(app)
    other.isolation_level = level
    other.execute(SELECT, key)
    app.execute(DELETE, key)
    noted = count(dba, "deleted_key")
    assert [other.execute(INSERT, one).rowcount for one in (key, new_key())] == [0, 1]
    other.commit()
    assert count(dba, "deleted_key") == noted


def test_our_enqueue_does_not_bring_back_a_row_that_is_being_deleted(app: Any, dba: Any) -> None:
    tenant_id, operation_id = key = finished(app)

    def enqueue() -> Any:
        return protocol.enqueue(
            tenant_id=tenant_id,
            operation_id=operation_id,
            payload_hash=b"\x01" * 32,
            payload_ref="r",
            job_type="legacy",
        )

    with app.transaction():
        app.execute(DELETE, key)
        enqueued = start_until_it_waits(enqueue, dba)
    assert "deleted a moment ago" in str(enqueued.exception(timeout=30))
    assert app.execute(SELECT, key).fetchall() == []


def test_the_keeper_forgets_a_deleted_key_once_every_snapshot_shows_its_tombstone(
    app: Any, other: Any, dba: Any
) -> None:
    other.isolation_level = IsolationLevel.REPEATABLE_READ
    other.execute("SELECT")
    key = finished(app)
    app.execute(DELETE, key)
    noted = f"deleted_key WHERE key_hash = key_hash('{key[0]}', '{key[1]}')"
    tasks.forget()
    assert count(dba, noted) == 1
    other.rollback()
    wait_until(lambda: tasks.forget() or count(dba, noted) == 0, what="the key is forgotten")


def test_the_right_to_delete_outlasts_a_migration_and_our_workers_lack_it(app: Any) -> None:
    install.install(again=True)
    assert app.execute(DELETE, finished(app)).rowcount == 1
    assert drift.differences() == ()
    with pytest.raises(Exception, match="permission denied"), connections["worker"].cursor() as cursor:
        cursor.execute("DELETE FROM fencewatch.work_item WHERE false")


def test_nothing_is_removed_or_overdue_until_somebody_sets_a_rule(app: Any, dba: Any) -> None:
    def after_two_rounds() -> int:
        for _ in range(2):
            dba.execute("UPDATE tombstone SET written_at = '2000-01-01', xid = '3'; SELECT begin_round(true)")
            dba.execute("SELECT retire(1000, false)")
        return count(dba, "work_item WHERE updated_at < '2001-01-01'")

    key = finished(app)
    with dba.transaction(force_rollback=True):
        dba.execute("UPDATE work_item SET updated_at = '2000-01-01' WHERE tenant_id = %s AND operation_id = %s", key)
        assert after_two_rounds() == 1
        assert dba.execute("SELECT retention_overdue()").fetchone() == (0,)
        assert dba.execute("SELECT kept_since('payload') = '-infinity'").fetchone() == (True,)
        dba.execute("SELECT set_retention('work', '', '', 400, '')")
        assert after_two_rounds() == 1
        dba.execute("UPDATE former_period SET ends_at = ends_at - grace_period()")
        assert after_two_rounds() == 0


@pytest.mark.long
def test_a_worker_that_could_not_delete_before_cannot_afterwards(make_old: MakeOld) -> None:
    old = make_old(20)
    with old.superuser() as superuser:
        superuser.execute(
            f"ALTER TABLE work_item OWNER TO CURRENT_USER; GRANT SELECT, INSERT, UPDATE ON work_item TO {old.role}".encode()
        )
    adopt(old)
    with psycopg.connect(old.address, autocommit=True) as app:
        for table in ("public.work_item", "fencewatch.work_item"):
            with pytest.raises(InsufficientPrivilege):
                app.execute(f"DELETE FROM {table} WHERE state = 'succeeded'".encode())


@pytest.mark.long
def test_a_hundred_thousand_rows_are_deleted_by_one_statement(make_old: MakeOld) -> None:
    old = make_old(250_000)
    adopt(old)
    with psycopg.connect(old.address, autocommit=True) as app, old.superuser() as dba:
        for _ in range(10):  # plans for one row must not be kept
            app.execute(DELETE, finished(app))
        started = time.monotonic()
        assert app.execute("DELETE FROM work_item WHERE state = 'succeeded'").rowcount == 100_000
        print(f"100,000 rows deleted in {time.monotonic() - started:.1f} s")
        assert count(dba, "fencewatch.tombstone") == 100_010
