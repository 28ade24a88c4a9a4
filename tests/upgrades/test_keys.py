"""An idempotency key belongs to one installation, never changes, and can get the new form after an upgrade."""

import subprocess
from io import StringIO
from pathlib import Path
from typing import Any
from uuid import UUID

import psycopg
import pytest
from django.core.management import CommandError, call_command

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.identifiers import identity_key, uuid_key
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.states import State
from tests.factories.archive import archive_items
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, enqueue, make_item
from tests.factories.provider_files import key_of
from tests.fixtures.cluster import TENANTS, Cluster, Database

NORTH, SOUTH = TENANTS
ENTRIES = (
    "SELECT subject ->> 'of', subject #>> '{was,keys}', left(subject #>> '{is,keys}', 5), reason"
    " FROM audit_entry JOIN audit_text USING (entry_id) WHERE subject -> 'is' ? 'keys' ORDER BY entry_id"
)


@pytest.fixture
def upgraded(superuser: Any) -> None:
    superuser.execute("UPDATE key_namespace SET for_all_types = false")
    add_job_type()


def choose(name: str = JOB_TYPE, *more: str) -> str:
    call_command("job_type", "uuid-keys", name, *more, stdout=(said := StringIO()))
    return said.getvalue()


def new_key(superuser: Any, operation: str, *, job_type: str = JOB_TYPE) -> str:
    enqueue(NORTH, operation, job_type=job_type)
    return key_of(superuser, NORTH, operation)


@pytest.mark.parametrize("operation", ["op-1", "bücher/€ 😀", "x" * 1000])
def test_python_and_the_database_compute_the_same_uuid(superuser: Any, operation: str) -> None:
    add_job_type()
    (namespace,) = superuser.execute("SELECT namespace FROM key_namespace").fetchone()
    key = new_key(superuser, operation)
    assert key == uuid_key(namespace, tenant_id=NORTH, operation_id=operation) == claim_one().idempotency_key
    assert UUID(key).version == 4
    assert key != uuid_key(namespace, tenant_id=SOUTH, operation_id=operation)


def test_the_derivation_never_changes() -> None:
    assert (
        uuid_key(UUID(int=1), tenant_id="main", operation_id="billing.pay_back/refund-17")
        == "d2e64522-6ba5-4424-8fe3-c3852e49526e"
    )


def test_two_installations_give_the_same_operation_different_keys(superuser: Any) -> None:
    first = new_key(superuser, "refund-17")
    superuser.execute("DROP SCHEMA fencewatch CASCADE")
    call_command("migrate", verbosity=0)
    add_tenant(tenant_id=NORTH)
    assert UUID(new_key(superuser, "refund-17")) != UUID(first)


def test_a_rotation_and_the_archive_change_no_key(superuser: Any) -> None:
    add_job_type()
    key = make_item(State.SUCCEEDED, NORTH).idempotency_key
    (namespace,) = superuser.execute("SELECT namespace FROM key_namespace").fetchone()
    rotate_tenant_key(tenant_id=NORTH, reason="yearly")
    list(redigest(tenant_id=NORTH, reason="yearly"))
    assert key_of(superuser, NORTH, "op-1") == key
    assert archive_items(superuser) == 1
    assert key_of(superuser, NORTH, "op-1") == key
    assert new_key(superuser, "op-2") == uuid_key(namespace, tenant_id=NORTH, operation_id="op-2")


@pytest.mark.long
@pytest.mark.programs
def test_a_restored_dump_gives_the_same_keys(cluster: Cluster, database: Database, tmp_path: Path) -> None:
    def run(program: str, name: str, *more: object) -> None:
        address = psycopg.conninfo.make_conninfo(cluster.superuser_url, dbname=name)
        subprocess.run([_postgres_binaries() / program, "--dbname", address, *map(str, more)], check=True)

    before = new_key(database.superuser, "before the dump")
    run("pg_dump", database.name, "--format=custom", "--file", tmp_path / "dump")
    after = new_key(database.superuser, "after the dump")
    name = f"{database.name}_restored"
    cluster.dba.execute(f"CREATE DATABASE {name} TEMPLATE template0 ENCODING 'UTF8'".encode())
    try:
        run("pg_restore", name, tmp_path / "dump")
        with cluster.connect(database=name) as restored:
            again = "SELECT outcome FROM enqueue(%s, 'after the dump', 'hash', 'ref', %s)"
            assert restored.execute(again, [NORTH, JOB_TYPE]).fetchall() == [("enqueued",)]
            assert [key_of(restored, NORTH, f"{when} the dump") for when in ("before", "after")] == [before, after]
    finally:
        cluster.dba.execute(f"DROP DATABASE {name} WITH (FORCE)".encode())


@pytest.mark.parametrize("statement", ["DELETE FROM key_namespace", "TRUNCATE key_namespace"])
def test_the_namespace_cannot_be_removed(superuser: Any, statement: str) -> None:
    with pytest.raises(psycopg.Error, match="never removed"):
        superuser.execute(statement)


@pytest.mark.usefixtures("upgraded")
def test_after_the_choice_only_new_items_of_this_job_type_get_uuids(superuser: Any) -> None:
    old = new_key(superuser, "old")
    assert old == identity_key(tenant_id=NORTH, operation_id="old")
    said = choose(JOB_TYPE, "--reason", "Square takes 45 characters")
    assert "Make a backup" in said
    assert "registered" not in said
    assert "already" in choose()
    assert new_key(superuser, "old") == old
    assert UUID(new_key(superuser, "new")).version == 4
    assert len(new_key(superuser, "other", job_type="test.other")) == 64
    assert superuser.execute(ENTRIES).fetchall() == [(JOB_TYPE, "64 digits", "UUIDs", "Square takes 45 characters")]


@pytest.mark.usefixtures("upgraded")
def test_a_job_type_can_be_chosen_before_it_is_registered(superuser: Any) -> None:
    assert "No job type test.later is registered yet" in choose("test.later")
    assert len(new_key(superuser, "new", job_type="test.later")) == 36


@pytest.mark.usefixtures("upgraded")
@pytest.mark.parametrize("name", ["", "legacy", "test.job (drill)", "Test Job", "x" * 101])
def test_what_cannot_be_a_job_type_is_refused(name: str) -> None:
    with pytest.raises(CommandError, match="cannot be the name"):
        choose(name)


def test_a_new_installation_has_nothing_to_choose(superuser: Any) -> None:
    add_job_type()
    assert "already" in choose()
    assert superuser.execute(ENTRIES).fetchall() == []


@pytest.mark.usefixtures("upgraded")
def test_the_choice_waits_for_workers_from_before_the_upgrade(superuser: Any) -> None:
    for worker, job_type in (("old/1", JOB_TYPE), ("old/2", "test.other"), ("new/1", JOB_TYPE)):
        superuser.execute(
            "SELECT report_work(%s, jsonb_build_object(%s::text, '[]'), 1, 0, 0, false)", [worker, job_type]
        )
    superuser.execute("UPDATE worker_presence SET started_at = '2020-01-01' WHERE worker ^@ 'old'")
    with pytest.raises(CommandError, match="the worker old/1 is of an earlier release"):
        choose()
    assert len(new_key(superuser, "meanwhile")) == 64
    superuser.execute("SELECT report_end('old/1')")
    assert "Make a backup" in choose()
