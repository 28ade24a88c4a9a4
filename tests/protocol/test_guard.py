"""Changes that the guard refuses, written in plain SQL by the worker role and by the superuser."""

from collections.abc import Iterator
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
import pytest
from django.db import DatabaseError, connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, claim_one, enqueue, let_leases_run_out, make_item, row
from tests.fixtures.cluster import TENANTS, Cluster, Database, point_aliases_at

ALLOWED_FROM_CLAIMED = set(State)


def as_worker(statement: str) -> int:
    with transaction.atomic(using="worker"), connections["worker"].cursor() as cursor:
        cursor.execute(statement)
        return int(cursor.rowcount)


LEASED = "lease_owner = 'w', lease_expires_at = clock_timestamp() + interval '1 minute'"


@pytest.fixture(scope="module")
def shared(cluster: Cluster) -> Iterator[Database]:
    """An item in each state, with the state as its operation id, and a claimed item that has begun."""
    north, _ = TENANTS
    with cluster.database() as made:
        add_job_type(lease=3_600)
        protocol.begin(make_item(State.CLAIMED, north, "begun"))
        for state in sorted(
            State, key=lambda state: state is State.QUEUED
        ):  # queued is the last one, so that no claim takes it
            make_item(state, north, state)
        yield made


@pytest.fixture
def unchanged_tenant(shared: Database) -> str:
    """The tenant of the shared items, for tests in which every statement is refused."""
    point_aliases_at(shared.name)  # another test may have changed the aliases
    north, _ = TENANTS
    return north


@pytest.mark.parametrize("after", list(State))
@pytest.mark.parametrize("before", [s for s in State if s is not State.CLAIMED])
def test_a_worker_cannot_change_the_state_against_the_state_machine(
    before: State, after: State, unchanged_tenant: str
) -> None:
    item = row(unchanged_tenant, before)
    assert item["state"] == before
    leased = f", {LEASED}" if after is State.CLAIMED else ""
    with pytest.raises(DatabaseError):
        as_worker(f"UPDATE work_item SET state = '{after}', max_attempts = 9{leased} WHERE operation_id = '{before}'")
    assert row(unchanged_tenant, before) == item


def test_a_claim_by_raw_sql_from_any_state_but_queued_is_refused(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    for number, state in enumerate(State):
        if state is State.QUEUED:
            continue
        make_item(state, tenants[0], f"op-{number}")
        with pytest.raises(DatabaseError):
            as_worker(
                "UPDATE work_item SET state = 'claimed', fence = fence + 1, attempts = attempts + 1,"
                f" {LEASED} WHERE operation_id = 'op-{number}'"
            )


BREACHES = {
    "identity": "operation_id = 'other'",
    "tenant": "tenant_id = 'other'",
    "payload hash": "payload_hash = '\\x00'",
    "payload reference": "payload_ref = 'other'",
    "job type": "job_type = 'legacy'",
    "first seen": "enqueued_at = now()",
    "digest": "op_digest = '\\x00'",
    "falling fence": "fence = fence - 1",
    "jumping fence": "fence = fence + 1000000",
    "attempts reset": "attempts = 0",
    "stolen lease": "lease_owner = 'thief'",
    "falling progress": "progress = progress - 1",
    "stamp of another fence": "effect_fence = 1, effect_at = now()",
    "erased stamp": "effect_fence = NULL, effect_at = NULL",
    "released after begin": "state = 'queued', max_attempts = 9",
    "more attempts while claimed": "max_attempts = 99",
    "negative fence": "fence = -1",
    "unleased claim": "lease_owner = NULL",
    "no such state": "state = 'done'",
}


@pytest.mark.parametrize("breach", BREACHES)
def test_the_guard_refuses_forbidden_changes_by_the_holder_of_a_claim(breach: str, unchanged_tenant: str) -> None:
    item = row(unchanged_tenant, "begun")
    with pytest.raises(DatabaseError):
        as_worker(f"UPDATE work_item SET {BREACHES[breach]} WHERE operation_id = 'begun'")
    assert row(unchanged_tenant, "begun") == item


@pytest.mark.parametrize(
    "statement",
    [
        "DELETE FROM work_item",
        "TRUNCATE work_item",
        "DELETE FROM work_event",
        "UPDATE work_event SET verb = 'x'",
        "TRUNCATE work_event",
    ],
)
@pytest.mark.parametrize("replica", [False, True])
def test_rows_and_history_are_never_removed_not_even_by_the_superuser_in_replica_mode(
    statement: str, replica: bool, database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    enqueue(tenants[0])
    superuser.execute(f"SET session_replication_role = {'replica' if replica else 'origin'}")
    with pytest.raises(psycopg.Error, match="never removed"):
        superuser.execute(statement)


def test_a_takeover_by_raw_sql_waits_for_the_lease(database: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0])
    claim_one()
    takeover = f"UPDATE work_item SET fence = fence + 1, attempts = attempts + 1, {LEASED}"
    with pytest.raises(DatabaseError, match="still runs"):
        as_worker(takeover)
    let_leases_run_out(superuser)
    assert as_worker(takeover) == 1
    assert row(tenants[0])["foreign_claimed"]  # a worker with plain SQL stamps nothing, so it may have acted


def test_a_new_row_takes_its_fence_times_and_digests_from_the_database(
    database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    superuser.execute(
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, fence, enqueued_at,"
        " updated_at, op_digest, enqueue_timeline)"
        " VALUES (%s, 'op-1', '\\x01', 'r', 99, '2001-01-01', '2001-01-01', '\\x00', 7)",
        [tenants[0]],
    )
    made = row(tenants[0])
    assert made["fence"] == 0
    assert made["enqueued_at"].year > 2001
    assert made["updated_at"].year > 2001
    assert len(made["op_digest"]) == 32
    assert made["enqueue_timeline"] == superuser.execute("SELECT fencewatch.timeline()").fetchone()[0]
    with pytest.raises(psycopg.Error, match="queued or quarantined"):
        superuser.execute(
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state)"
            " VALUES (%s, 'op-2', '\\x01', 'r', 'succeeded')",
            [tenants[0]],
        )


@pytest.mark.parametrize(
    ("alias", "statement"),
    [
        ("worker", "UPDATE job_type SET max_attempts = 9"),
        ("worker", "SELECT * FROM fencewatch.tenant_key"),
        ("worker", "SELECT * FROM fencewatch.context_key"),
        ("worker", "SELECT * FROM tenant"),
        ("worker", "SELECT * FROM membership"),
        (
            "worker",
            (
                "INSERT INTO work_event (item_id, tenant_digest, verb, state_after, fence, attempts)"
                " VALUES (1, '', 'x', 'x', 1, 1)"
            ),
        ),
        ("worker", "SELECT * FROM work_event"),
        ("worker", "SELECT fencewatch.sweep(1)"),
        ("worker", "SELECT fencewatch.add_tenant('x', '', '', '')"),
        ("worker", "SELECT * FROM auth_user"),
        ("worker", "SET ROLE fencewatch_owner"),
        ("worker", "CREATE TEMP TABLE work_item (x int)"),
        ("worker", "CREATE TABLE public.mine (x int)"),
        ("keeper", "UPDATE work_item SET state = 'unknown'"),
        ("keeper", "SELECT * FROM work_item"),
        (
            "keeper",
            "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref) VALUES ('t', 'o', '', 'r')",
        ),
        ("accounts", "SELECT * FROM work_item"),
        ("accounts", "SELECT * FROM membership"),
        ("accounts", "UPDATE membership SET role = 'operator'"),
    ],
)
@pytest.mark.usefixtures("unchanged_tenant")
def test_each_role_is_refused_what_it_does_not_need(alias: str, statement: str) -> None:
    with pytest.raises(DatabaseError) as refusal, connections[alias].cursor() as cursor:
        cursor.execute(statement)
    assert getattr(refusal.value.__cause__, "sqlstate", None) == "42501"


FORGERIES = {
    "a takeover that erases the stamp": (
        "fence = fence + 1, stamping_fence = fence + 1, attempts = attempts + 1, effect_fence = NULL, effect_at = NULL"
    ),
    "a takeover that moves the stamp": (
        "fence = fence + 1, attempts = attempts + 1, effect_at = clock_timestamp() + interval '1 year'"
    ),
    "a takeover with a lease of centuries": "fence = fence + 1, attempts = attempts + 1, lease_expires_at = 'infinity'",
}


@pytest.mark.parametrize("forgery", FORGERIES)
def test_a_takeover_cannot_change_the_stamps_of_earlier_claims(
    forgery: str, database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    enqueue(tenants[0])
    protocol.begin(claim_one())
    let_leases_run_out(superuser)
    change = FORGERIES[forgery]
    leased = "lease_owner = 'w'" if "lease_expires_at" in change else LEASED
    with pytest.raises(DatabaseError):
        as_worker(f"UPDATE work_item SET {change}, {leased}")
    assert claim_one("next").must_reconcile


HOLDERS_FORGERIES = {
    "a stamping fence": "stamping_fence = fence + 1",
    "a lease without end": "lease_expires_at = 'infinity'",
    "a due date": "available_at = now()",
    "an outcome before the end": "outcome_code = 'paid'",
    "room for attempts without end": "state = 'unknown', max_attempts = 2000000000",
    "two attempts back at once": "state = 'queued', max_attempts = max_attempts + 1, attempts = attempts + 1,"
    " unspent_attempts = 2",
    "an attempt back for what ended": "state = 'unknown', unspent_attempts = 1",
    "a release to the end of time": "state = 'queued', max_attempts = max_attempts + 1, available_at = 'infinity'",
}


@pytest.mark.parametrize("forgery", HOLDERS_FORGERIES)
def test_the_holder_of_a_claim_cannot_set_invalid_values(forgery: str, database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0])
    claim_one()
    item = row(tenants[0])
    with pytest.raises(DatabaseError):
        as_worker(f"UPDATE work_item SET {HOLDERS_FORGERIES[forgery]}")
    assert row(tenants[0]) == item


def day_that_changes_by_an_hour(shorter: bool) -> str:
    """A POSIX time zone whose clocks change within the next day: one hour forward if `shorter`, otherwise back."""
    half, later = (datetime.now(UTC) + timedelta(days=days) for days in (0.5, 180))
    change, other = (f"{when.timetuple().tm_yday - 1}/{when.hour}" for when in (half, later))
    return f"STD0SUM-1,{change},{other}" if shorter else f"STD1SUM0,{other},{change}"


@pytest.mark.parametrize("held", [True, False])
@pytest.mark.parametrize(
    ("shorter", "lease", "is_allowed"), [(True, "23 hours 30 minutes", True), (False, "24 hours 30 minutes", False)]
)
def test_a_lease_of_a_day_is_24_hours_in_any_time_zone(
    held: bool, shorter: bool, lease: str, is_allowed: bool, database: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    enqueue(tenants[0])
    if held:
        claim_one()
    claim = "" if held else "state = 'claimed', fence = fence + 1, attempts = attempts + 1, lease_owner = 'w',"
    statement = f"UPDATE work_item SET {claim} lease_expires_at = clock_timestamp() + interval '{lease}'"
    zone = day_that_changes_by_an_hour(shorter)
    with transaction.atomic(using="worker"), connections["worker"].cursor() as cursor:
        cursor.execute("SELECT set_config('TimeZone', %s, true), now(), now() + interval '1 day'", [zone])
        _, start, end = cursor.fetchone()
        assert (end.astimezone(UTC) - start.astimezone(UTC)) != timedelta(days=1), "this zone's day has 24 hours"
        with nullcontext() if is_allowed else pytest.raises(DatabaseError, match="a day at most"):
            cursor.execute(statement)
            assert cursor.rowcount == 1
        transaction.set_rollback(True, using="worker")


def test_the_time_of_a_stamp_comes_from_the_database(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0])
    claim_one()
    as_worker("UPDATE work_item SET effect_fence = fence, effect_at = '2199-01-01', updated_at = '2199-01-01'")
    stamped = row(tenants[0])
    assert stamped["effect_at"].year < 2199
    assert stamped["first_effect_at"] == stamped["effect_at"]
    assert stamped["updated_at"].year < 2199


def test_a_producer_cannot_set_attempts_or_outcome(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type(target="D", max_attempts=1, ceiling=1)
    as_worker(
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, max_attempts,"
        " outcome_code)"
        f" VALUES ('{tenants[0]}', 'op-1', '\\x01', 'r', 'test.job', 1000, 'paid')"
    )
    made = row(tenants[0])
    assert (made["max_attempts"], made["outcome_code"]) == (1, None)


@pytest.mark.parametrize("moment", ["-infinity", "0044-03-15 BC", "infinity", "12000-01-01"])
def test_a_due_date_that_no_program_can_read_is_refused(moment: str, database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    with pytest.raises(DatabaseError, match="available_at_bounded"):
        as_worker(f"SELECT fencewatch.enqueue('{tenants[0]}', 'op-1', '\\x01', 'r', 'test.job', '{moment}')")


def test_the_owner_may_change_only_the_digest_of_an_item(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0])
    with connections["owner"].cursor() as cursor:
        cursor.execute("UPDATE work_item SET digest_key_version = 2, op_digest = sha256('\\x01')")
        with pytest.raises(DatabaseError):
            cursor.execute("UPDATE work_item SET attempts = 0, cleared_for_attempt = 1, enqueue_timeline = 7")


def test_an_advisory_lock_cannot_stop_the_sweep(superuser: Any, tenants: tuple[str, str]) -> None:
    add_job_type(max_attempts=1)
    enqueue(tenants[0])
    protocol.begin(claim_one())
    let_leases_run_out(superuser)
    superuser.execute("SELECT pg_advisory_lock(hashtextextended('fencewatch.sweep', 0))")
    assert protocol.sweep().unknown == 1


def test_the_sweep_runs_under_a_role_of_its_own(database: Any, superuser: Any) -> None:
    owner = superuser.execute("SELECT pg_get_userbyid(proowner) FROM pg_proc WHERE proname = 'sweep'").fetchone()
    assert owner == ("fencewatch_keeping",)
    owned = superuser.execute(
        "SELECT count(*) FROM pg_class WHERE pg_get_userbyid(relowner) = 'fencewatch_keeping'"
    ).fetchone()
    assert owned == (0,)
    assert superuser.execute(
        "SELECT has_schema_privilege('fencewatch_keeping', 'fencewatch', 'CREATE')"
    ).fetchone() == (False,)


def test_a_note_accepts_only_a_code(database: Any, tenants: tuple[str, str]) -> None:
    add_job_type()
    enqueue(tenants[0])
    claim = claim_one()
    for code in ("", "a b", "x" * 101, f"refund of {tenants[0]}"):
        with pytest.raises(DatabaseError):
            protocol.note_reconcile(claim, verdict=code, evidence={})  # type: ignore[arg-type]


@pytest.mark.parametrize("alias", ["default", "accounts", "worker", "reconciler", "keeper"])
@pytest.mark.usefixtures("unchanged_tenant")
def test_no_login_role_can_fill_the_disk_with_large_objects(alias: str) -> None:
    with pytest.raises(DatabaseError), connections[alias].cursor() as cursor:
        cursor.execute("SELECT lo_from_bytea(0, '\\x01')")


COMPLETION = {
    "state": "'succeeded'",
    "outcome_code": "'done'",
    "lease_owner": "NULL",
    "lease_expires_at": "NULL",
    "updated_at": "clock_timestamp()",
}

# The guard's shortcut for completions applies within a millisecond of `updated_at`, which a session's first write misses.
TRIES = range(20)


def complete(**changes: str) -> int:
    settings = ", ".join(f"{column} = {value}" for column, value in (COMPLETION | changes).items())
    return as_worker(f"UPDATE work_item SET {settings} WHERE operation_id = 'op-1'")


@pytest.mark.parametrize(
    ("column", "value", "stored"),
    [
        ("lease_owner", "lease_owner", None),
        ("lease_expires_at", "lease_expires_at", None),
        ("waiting_in_worker", "true", False),
        ("fault", "'/amount'", ""),
        ("outcome_code", "''", None),
        ("outcome_code", "repeat('x', 101)", "x" * 100),
    ],
)
def test_the_guard_corrects_one_wrong_column_of_a_completion(
    tenants: tuple[str, str], column: str, value: str, stored: object
) -> None:
    add_job_type()
    make_item(State.CLAIMED, tenants[0])
    for _ in TRIES:
        with transaction.atomic(using="worker"):
            assert complete(**{column: value}) == 1
            assert row(tenants[0])[column] == stored
            transaction.set_rollback(True, using="worker")


@pytest.mark.parametrize("moment", ["clock_timestamp() - interval '1 second'", "'2001-01-01'", "'2999-01-01'"])
def test_a_completion_is_dated_by_the_database(tenants: tuple[str, str], superuser: Any, moment: str) -> None:
    add_job_type()
    make_item(State.CLAIMED, tenants[0])
    (before,) = superuser.execute("SELECT clock_timestamp()").fetchone()
    complete(updated_at=moment)
    (after,) = superuser.execute("SELECT clock_timestamp()").fetchone()
    assert before <= row(tenants[0])["updated_at"] <= after


@pytest.mark.parametrize(
    "change",
    [{"max_attempts": "max_attempts + 2"}, {"unspent_attempts": "1"}, {"attempts": "0"}, {"state": "'queued'"}],
    ids=lambda change: next(iter(change)),
)
def test_a_completion_that_leaves_nothing_to_fill_in_is_checked_too(
    tenants: tuple[str, str], change: dict[str, str]
) -> None:
    add_job_type()
    protocol.begin(make_item(State.CLAIMED, tenants[0]))
    for _ in TRIES:
        with pytest.raises(DatabaseError) as refused:
            complete(**change)
        assert getattr(refused.value.__cause__, "sqlstate", None) == "FW002"
