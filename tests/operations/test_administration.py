"""Memberships, rights and job types are changed only by functions that write an audit entry."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import DatabaseError, connections

from fencewatch.dashboard.people import tokens
from fencewatch.workitems import protocol
from fencewatch.workitems.db import tenancy
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, make_item, row
from tests.factories.people import add_person

TABLES = ("membership", "verb_right", "job_type", "fencewatch.worker_scope")
FUNCTIONS = (
    "add_membership(1, NULL, 'operator')",
    "remove_membership(1, NULL, 'operator')",
    "give_right('viewer', 'revoke')",
    "take_right('operator', 'revoke')",
    "allow_worker('fencewatch_worker', NULL)",
    "withdraw_worker('fencewatch_worker', NULL)",
    'put_job_type(\'{"name": "legacy", "max_attempts": 99}\')',
    "hold_job_type('legacy', 'infinity', 'x')",
    "release_hold('legacy')",
)


# The columns that let the owner lock a row (features/retention/erasing.sql).
LOCKED_BY = {"membership": "created_at", "fencewatch.worker_scope": "tenant_digest"}


def all_entries(superuser: Any) -> list[tuple[Any, ...]]:
    found = superuser.execute(
        "SELECT e.verb, e.outcome, e.subject, t.reason, e.db_role FROM audit_entry e LEFT"
        " JOIN audit_text t USING (entry_id)"
        " ORDER BY e.entry_id"
    )
    return list(found.fetchall())


@pytest.mark.parametrize("table", TABLES)
@pytest.mark.parametrize("alias", ["default", "worker", "accounts", "keeper", "owner"])
def test_no_role_that_signs_in_writes_these_tables(database: Any, superuser: Any, alias: str, table: str) -> None:
    (column,) = superuser.execute(
        "SELECT attname FROM pg_attribute WHERE attrelid = %s::regclass AND attnum > 0 AND attname <> %s"
        " ORDER BY attnum DESC LIMIT 1",
        [table, LOCKED_BY.get(table, "")],
    ).fetchone()
    for statement in (
        f"INSERT INTO {table} DEFAULT VALUES",
        f"UPDATE {table} SET {column} = {column}",
        f"DELETE FROM {table}",
        f"TRUNCATE {table}",
    ):
        with connections[alias].cursor() as cursor, pytest.raises(DatabaseError) as refused:
            cursor.execute(statement)
        assert getattr(refused.value.__cause__, "sqlstate", None) == "42501", statement


def test_the_owner_can_lock_a_row_for_a_foreign_key_but_not_change_it(tenants: tuple[str, str]) -> None:
    tenancy.add_membership(user_id=7, tenant_id=tenants[0], role="approver", reason="joined checkout")
    tenancy.allow_worker(role="fencewatch_worker", tenant_id=tenants[0], reason="test")
    for table, column in LOCKED_BY.items():
        with connections["owner"].cursor() as cursor:
            cursor.execute(f"UPDATE {table} SET {column} = {column}")
            assert cursor.rowcount == 0, table


@pytest.mark.parametrize("function", FUNCTIONS)
@pytest.mark.parametrize("alias", ["default", "worker", "accounts", "keeper"])
def test_only_the_owner_calls_the_functions(database: Any, alias: str, function: str) -> None:
    with connections[alias].cursor() as cursor, pytest.raises(DatabaseError, match="permission denied"):
        cursor.execute(f"SELECT fencewatch.{function}")


def test_a_membership_is_changed_together_with_its_audit_entry(tenants: tuple[str, str], superuser: Any) -> None:
    membership = {"user_id": 7, "tenant_id": tenants[0], "role": "approver", "reason": "joined checkout"}
    assert tenancy.add_membership(**membership)
    assert not tenancy.add_membership(**membership)  # the membership exists already, so there is no entry
    assert tenancy.remove_membership(**membership)
    assert not tenancy.remove_membership(**membership)
    first, second = all_entries(superuser)
    assert first[:2] == ("member_add", "applied")
    assert second[:2] == ("member_remove", "applied")
    assert first[2]["is"]["role"] == second[2]["was"]["role"] == "approver"
    assert first[2]["is"]["user_id"] == 7
    assert first[3] == "joined checkout"
    assert tenants[0] not in str(all_entries(superuser))
    (os_user, version, digest) = superuser.execute(
        "SELECT os_user, software_version, tenant_digest FROM audit_entry LIMIT 1"
    ).fetchone()
    assert os_user
    assert version
    assert (
        digest == superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenants[0]]).fetchone()[0]
    )


@pytest.mark.parametrize(
    ("give", "take", "columns", "rows"),
    [
        (
            tenancy.add_membership,
            tenancy.remove_membership,
            ("membership", "user_id", "tenant_id", "role"),
            [
                (7, "tenant-north", "approver"),
                (8, "tenant-north", "approver"),
                (7, "tenant-south", "approver"),
                (7, None, "approver"),
                (7, "tenant-north", "viewer"),
            ],
        ),
        (
            tenancy.add_to_team,
            tenancy.remove_from_team,
            ("team_member", "user_id", "team"),
            [(7, "checkout"), (8, "checkout"), (7, "shipping")],
        ),
        (
            tenancy.give_right,
            tenancy.take_right,
            ("verb_right", "role", "verb"),
            [("viewer", "revoke"), ("auditor", "revoke"), ("viewer", "redrive")],
        ),
        (
            tenancy.allow_worker,
            tenancy.withdraw_worker,
            ("fencewatch.worker_scope", "role", "tenant_id"),
            [
                ("fencewatch_web", "tenant-north"),
                ("fencewatch_keeper", "tenant-north"),
                ("fencewatch_web", "tenant-south"),
                ("fencewatch_web", None),
            ],
        ),
    ],
    ids=["membership", "team", "right", "worker"],
)
def test_only_the_named_row_is_taken_away(
    tenants: tuple[str, str],
    superuser: Any,
    give: Callable[..., bool | None],
    take: Callable[..., bool | None],
    columns: tuple[str, ...],
    rows: list[tuple[Any, ...]],
) -> None:
    table, *names = columns
    for values in rows:
        assert give(**dict(zip(names, values, strict=True)))
    query = f"SELECT {', '.join(names)} FROM {table}"
    before = set(superuser.execute(query).fetchall())
    assert take(**dict(zip(names, rows[0], strict=True)))
    assert before - set(superuser.execute(query).fetchall()) == {rows[0]}


def test_a_missing_database_role_gets_no_tenant(tenants: tuple[str, str], superuser: Any) -> None:
    assert tenancy.allow_worker(role="absent", tenant_id=tenants[0]) is None
    assert superuser.execute("SELECT count(*) FROM fencewatch.worker_scope").fetchone() == (0,)


def test_a_right_is_given_and_taken_with_a_reason(
    database: Any, superuser: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    call_command("right", "give", "approver", "revoke", "--reason=night shift")
    call_command("right", "give", "approver", "revoke", "--reason=night shift")
    call_command("right", "take", "approver", "revoke", "--reason=night shift ended")
    call_command("right", "list")
    assert "operator  revoke" in capsys.readouterr().out
    assert [(entry[0], entry[3]) for entry in all_entries(superuser)] == [
        ("right_give", "night shift"),
        ("right_take", "night shift ended"),
    ]
    with pytest.raises(CommandError, match="does not have this permission"):
        call_command("right", "take", "approver", "revoke", "--reason=again")
    with pytest.raises(CommandError, match="enter a reason"):
        call_command("right", "give", "approver", "revoke", "--reason= ")


def test_a_job_type_on_hold_is_not_claimed_until_it_is_released(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(tenants[0])
    call_command("job_type", "hold", "test.job", "--hours=2", "--reason=provider is down")
    assert protocol.claim(job_type="test.job", worker="w") == []
    add_job_type(max_attempts=4)  # a sync does not end the hold
    assert protocol.claim(job_type="test.job", worker="w") == []
    call_command("job_type", "release", "test.job", "--reason=it is back")
    assert len(protocol.claim(job_type="test.job", worker="w")) == 1
    assert row(tenants[0])["state"] == "claimed"
    put, hold, changed, released = all_entries(superuser)
    assert [entry[0] for entry in (put, hold, changed, released)] == [
        "job_type_put",
        "hold",
        "job_type_put",
        "release_hold",
    ]
    assert (changed[2]["was"], changed[2]["is"]) == ({"max_attempts": 3}, {"max_attempts": 4})
    assert (hold[3], released[3]) == ("provider is down", "it is back")
    assert job_type_table.release_hold("test.job") is False
    with pytest.raises(CommandError, match="no such job type"):
        call_command("job_type", "hold", "absent", "--hours=2", "--reason=x")
    with pytest.raises(CommandError, match="must be more than 0"):
        call_command("job_type", "hold", "test.job", "--hours=-1", "--reason=x")


def test_the_command_line_holds_and_releases_one_job_type_only(database: Any, superuser: Any) -> None:
    add_job_type()
    add_job_type("test.other")
    held = "SELECT name FROM job_type WHERE held_until IS NOT NULL ORDER BY name"
    until = datetime.now(UTC) + timedelta(hours=2)
    assert job_type_table.hold("test.job", until=until, reason="down")
    assert superuser.execute(held).fetchall() == [("test.job",)]
    assert job_type_table.hold("test.other", until=until, reason="down")
    assert job_type_table.release_hold("test.job")
    assert superuser.execute(held).fetchall() == [("test.other",)]
    assert job_type_table.release_hold("test.job") is False
    assert job_type_table.release_hold("absent") is None


def test_columns_that_a_definition_leaves_out_keep_their_value_or_get_the_default(
    database: Any, superuser: Any
) -> None:
    superuser.execute("UPDATE job_type SET settle_seconds = 7")
    add_job_type()
    add_job_type("test.other", settle_seconds=8)
    with connections["owner"].cursor() as cursor:
        cursor.execute("""SELECT fencewatch.put_job_type('{"name": "test.other", "max_attempts": 4}')""")
    found = superuser.execute(
        "SELECT name, settle_seconds, max_attempts FROM job_type WHERE name <> 'legacy' ORDER BY 1"
    )
    assert found.fetchall() == [("test.job", 60, 3), ("test.other", 8, 4)]


def test_the_same_definition_again_is_no_change(database: Any, superuser: Any) -> None:
    add_job_type()
    add_job_type()
    assert len(all_entries(superuser)) == 1


@pytest.mark.parametrize(
    "more",
    [{"held_until": "infinity"}, {"no_such_column": 1}, {"moved_at": "2026-01-01"}, {"tenant_id": "x"}, {"xmin": 1}],
)
def test_a_definition_holds_columns_of_a_definition_only(database: Any, more: dict[str, Any]) -> None:
    with pytest.raises(DatabaseError, match="names columns of job_type"):
        add_job_type(**more)


def test_when_a_job_type_leaves_type_d_its_open_claims_get_a_stamp(tenants: tuple[str, str], superuser: Any) -> None:
    """Afterwards nothing else would show that a handler of type D may have acted without a stamp."""
    north, south = tenants
    for name in ("test.job", "test.other", "test.asked"):
        target = "C" if name == "test.asked" else "D"
        add_job_type(name, target=target, max_attempts=1, system=f"system of {name}")
        make_item(State.CLAIMED, south, name, job_type=name)
    make_item(State.UNKNOWN, north, "over")
    enqueue(north, "begun")
    protocol.begin(claim_one())
    begun_at = row(north, "begun")["effect_at"]
    enqueue(north, "waits")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = lease_expires_at - interval '2 days'")
    add_job_type(
        "test.other", target="D", max_attempts=1, system="system of test.other", settle_seconds=8
    )  # stays type D
    for name in ("test.job", "test.asked"):
        add_job_type(name, target="C", system="another")
    stamped = superuser.execute(
        "SELECT operation_id, effect_system FROM work_item WHERE effect_fence = fence AND state = 'claimed' ORDER BY 1"
    )
    assert stamped.fetchall() == [("begun", "system of test.job"), ("test.job", "system of test.job")]
    assert row(north, "begun")["effect_at"] == begun_at


@pytest.mark.parametrize("replica", [False, True])
def test_a_superusers_own_change_is_audited_too(database: Any, superuser: Any, replica: bool) -> None:
    add_person("ada", None)
    superuser.execute(f"SET session_replication_role = {'replica' if replica else 'origin'}")
    superuser.execute("UPDATE membership SET role = 'auditor'")
    superuser.execute("UPDATE job_type SET max_attempts = 4 WHERE name = 'legacy'")
    superuser.execute("INSERT INTO verb_right VALUES ('viewer', 'revoke')")
    superuser.execute("DELETE FROM membership")
    found = all_entries(superuser)[1:]
    assert [entry[0] for entry in found] == [
        "member_remove",
        "member_add",
        "job_type_put",
        "right_give",
        "member_remove",
    ]
    assert {entry[4] for entry in found} == {"postgres"}
    for table in TABLES:
        with pytest.raises(psycopg.Error, match="never removed"):
            superuser.execute(f"TRUNCATE {table}")


def test_a_changed_password_ends_only_the_persons_valid_tokens(tenants: tuple[str, str], superuser: Any) -> None:
    ada, bob = add_person("ada", tenants[0]), add_person("bob", tenants[0])
    for person, label in ((ada, "good"), (ada, "revoked"), (ada, "expired"), (bob, "another person's")):
        tokens.make(user=person, label=label, days=1)
    superuser.execute("UPDATE personal_token SET revoked_at = clock_timestamp() WHERE label = 'revoked'")
    superuser.execute("UPDATE personal_token SET expires_at = clock_timestamp() WHERE label = 'expired'")
    for _ in range(2):  # the second change finds no valid token, so it writes no entry
        superuser.execute("UPDATE auth_user SET password = password || 'x' WHERE id = %s", [ada.pk])
    states = {kept.label: kept.status for person in (ada, bob) for kept in tokens.tokens_of(user_id=person.pk)}
    assert states == {
        "good": "password changed",
        "revoked": "revoked",
        "expired": "expired",
        "another person's": "good",
    }
    ended = [entry[2]["tokens"] for entry in all_entries(superuser) if entry[0] == "tokens_end"]
    assert ended == [1]
