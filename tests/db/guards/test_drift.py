"""`fencewatch drift` compares the database with the manifest, and names every rule that somebody has changed."""

import io
import os
from collections.abc import Iterator
from typing import Any

import pytest
from django.core.management import CommandError, call_command

from fencewatch.workitems.db.guards import drift, install
from fencewatch.workitems.features.project.description import Project
from fencewatch.workitems.features.project.table_grants import of_producers
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.dba import DBA, changed, dba_of

RULES = (  # a change, the object that must be named, and whether installing the rules again repairs it
    ("ALTER TABLE work_item DISABLE TRIGGER guard_claim", "trigger guard_claim on work_item", True),
    ("ALTER TABLE work_item ENABLE REPLICA TRIGGER guard_claim", "trigger guard_claim on work_item", True),
    ("DROP TRIGGER append_only ON work_event", "trigger append_only on work_event", True),
    ("ALTER POLICY worker_write ON work_item USING (true)", "policy worker_write on work_item", True),
    ("DROP POLICY web_by_context ON tenant", "policy web_by_context on tenant", True),
    ("CREATE POLICY extra ON work_item FOR SELECT TO fencewatch_web USING (true)", "policy extra on work_item", True),
    ("ALTER TABLE work_event NO FORCE ROW LEVEL SECURITY", "table work_event", True),
    ("GRANT SELECT ON work_item TO fencewatch_web", "rights of fencewatch_web on work_item", True),
    ("GRANT UPDATE (fence) ON work_item TO fencewatch_keeper", "rights of fencewatch_keeper on work_item", True),
    ("REVOKE SELECT ON job_type FROM fencewatch_worker", "rights of fencewatch_worker on job_type", True),
    (
        "GRANT EXECUTE ON FUNCTION fencewatch.sweep(int) TO PUBLIC",
        "rights of PUBLIC on function sweep(max_rows integer)",
        True,
    ),
    (
        (
            "CREATE OR REPLACE FUNCTION fencewatch.held_types() RETURNS text[] LANGUAGE sql STABLE"
            " SET search_path = pg_catalog, pg_temp AS $$ SELECT '{}'::text[] $$"
        ),
        "function held_types()",
        True,
    ),
    ("ALTER FUNCTION fencewatch.guard_claim() RESET search_path", "function guard_claim()", True),
    ("ALTER FUNCTION fencewatch.guard_claim() SECURITY DEFINER", "function guard_claim()", True),
    ("ALTER FUNCTION fencewatch.act OWNER TO fencewatch_owner", "function act(", True),
    ("CREATE FUNCTION fencewatch.door() RETURNS int LANGUAGE sql AS 'SELECT 1'", "function door()", True),
    ("GRANT SELECT ON work_event TO PUBLIC", "rights of PUBLIC on work_event", True),
    ("GRANT CREATE ON SCHEMA public TO fencewatch_web", "rights of fencewatch_web on schema public", False),
    ("GRANT USAGE ON SCHEMA fencewatch TO PUBLIC", "rights of PUBLIC on schema fencewatch", True),
    ("ALTER TABLE work_item OWNER TO fencewatch_worker", "table work_item", False),
    ("ALTER TABLE audit_unsealed SET UNLOGGED", "table audit_unsealed", False),
    ("ALTER TABLE work_item DROP CONSTRAINT claimed_iff_leased", "constraint claimed_iff_leased", False),
    ("ALTER TABLE work_item ALTER payload_ref DROP NOT NULL", "column work_item.payload_ref", False),
    ("ALTER TABLE work_item ADD COLUMN note text", "column work_item.note", False),
    ("ALTER TABLE work_item ALTER max_attempts SET DEFAULT 9", "column work_item.max_attempts", False),
    ("DROP INDEX work_item_queued", "index work_item_queued on work_item", False),
    (
        "CREATE RULE silent AS ON UPDATE TO work_item DO INSTEAD NOTHING",
        "rule silent on work_item",
        False,
    ),
    ("CREATE VIEW stalled AS SELECT * FROM work_item", "view stalled over work_item", False),
    ("CREATE TABLE child () INHERITS (work_item)", "child child of work_item", False),
    ("ALTER TABLE membership DISABLE TRIGGER ALL", "checks of membership_tenant_id_fkey on membership", False),
    (
        "SET ROLE fencewatch_owner; ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO PUBLIC; RESET ROLE",
        "default rights of fencewatch_owner on functions",
        False,
    ),
    (
        "ALTER ROLE fencewatch_worker IN DATABASE {database} SET session_replication_role = replica",
        "setting session_replication_role of fencewatch_worker in this database",
        False,
    ),
    (
        "ALTER DATABASE {database} SET search_path = elsewhere, public",
        "setting search_path of every role in this database",
        False,
    ),
    ("GRANT TEMPORARY ON DATABASE {database} TO PUBLIC", "rights of PUBLIC on the database", False),
    ("GRANT EXECUTE ON FUNCTION pg_notify TO PUBLIC", "rights of PUBLIC on what the server brings", False),
    ("GRANT USAGE ON LANGUAGE plpgsql TO PUBLIC", "rights of PUBLIC on what the server brings", False),
)
# Roles belong to the whole server: a change, its repair, and the object that must be named.
REPAIRED = [change for change, _, is_repaired in RULES if is_repaired]
ROLES = (
    ("ALTER ROLE fencewatch_keeper BYPASSRLS", "ALTER ROLE fencewatch_keeper NOBYPASSRLS", "role fencewatch_keeper"),
    ("ALTER ROLE fencewatch_actions LOGIN", "ALTER ROLE fencewatch_actions NOLOGIN", "role fencewatch_actions"),
    (
        "GRANT fencewatch_actions TO fencewatch_web WITH SET TRUE",
        "REVOKE fencewatch_actions FROM fencewatch_web",
        "membership of fencewatch_web in fencewatch_actions",
    ),
    (
        "GRANT pg_read_all_data TO fencewatch_web",
        "REVOKE pg_read_all_data FROM fencewatch_web",
        "membership of fencewatch_web in pg_read_all_data",
    ),
    (
        "ALTER ROLE fencewatch_web CONNECTION LIMIT -1",
        "ALTER ROLE fencewatch_web CONNECTION LIMIT 5",
        "role fencewatch_web",
    ),
    (
        "ALTER ROLE fencewatch_web RESET statement_timeout",
        "ALTER ROLE fencewatch_web SET statement_timeout = '5s'",
        "setting statement_timeout of fencewatch_web",
    ),
)


@pytest.fixture(scope="module")
def shared(cluster: Cluster) -> Iterator[Database]:
    """One database for tests whose changes are rolled back."""
    with cluster.database() as database, dba_of(cluster, database=database.name):
        yield database


def changed_objects(using: str = "owner") -> list[str]:
    return [difference.object for difference in drift.differences(using=using)]


@pytest.mark.usefixtures("database")
def test_a_fresh_database_is_what_the_manifest_says() -> None:
    """If this fails after a change of SQL, run `make manifest` and read the difference of the file."""
    if "FENCEWATCH_TEST_WRITE_MANIFEST" in os.environ:
        call_command("drift", write=True)
    assert [difference.sentence for difference in drift.differences()] == []


@pytest.mark.usefixtures("database")
def test_installing_the_rules_again_changes_nothing() -> None:
    before = drift.live()
    assert install.install(again=True)
    assert drift.live() == before


@pytest.mark.parametrize(("change", "object_"), [rule[:2] for rule in RULES], ids=[rule[0][:60] for rule in RULES])
def test_a_changed_rule_is_named(change: str, object_: str, shared: Database) -> None:
    with changed(change.replace("{database}", f'"{shared.name}"')):
        found = changed_objects(DBA)
        assert any(name.startswith(object_) for name in found), found


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param(REPAIRED, id="all at once"),
        *(pytest.param([change], id=change[:60], marks=pytest.mark.long) for change in REPAIRED),
    ],
)
def test_installing_the_rules_again_repairs_a_change(changes: list[str], shared: Database) -> None:
    with changed("; ".join(changes).replace("{database}", f'"{shared.name}"')):
        assert changed_objects(DBA)
        install.install(using=DBA, again=True)
        assert changed_objects(DBA) == []


@pytest.mark.parametrize(("change", "repair", "object_"), ROLES, ids=[change for change, _, _ in ROLES])
@pytest.mark.usefixtures("shared")
def test_a_changed_role_is_named(change: str, repair: str, object_: str) -> None:
    with changed(change):
        assert changed_objects(DBA) == [object_]
    with changed(f"{change}; {repair}"):
        assert changed_objects(DBA) == []


def test_what_the_set_up_gives_a_project_is_no_drift(shared: Database) -> None:
    project = Project(settings="shop.settings", connection={}, role="shop", schemas=["public"])
    with changed(f"CREATE ROLE shop; {'; '.join(of_producers(project, database=shared.name))}"):
        assert changed_objects(DBA) == []


def test_tables_of_other_programs_and_a_dbas_settings_are_no_drift(superuser: Any) -> None:
    superuser.execute("CREATE TABLE public.invoice (id int)")
    superuser.execute("CREATE FUNCTION public.total() RETURNS int LANGUAGE sql AS 'SELECT 1'")
    superuser.execute("ALTER ROLE fencewatch_web SET work_mem = '64MB'")
    try:
        assert changed_objects() == []
    finally:
        superuser.execute("ALTER ROLE fencewatch_web RESET work_mem")


def test_the_command_names_every_difference_and_says_what_to_do(superuser: Any) -> None:
    output = io.StringIO()
    call_command("drift", stdout=output)
    assert "no differences" in output.getvalue()

    superuser.execute("ALTER TABLE work_item DISABLE TRIGGER guard_claim")
    superuser.execute("GRANT DELETE ON work_item TO fencewatch_worker")
    errors = io.StringIO()
    with pytest.raises(CommandError, match=r"2 differences.* --install"):
        call_command("drift", stderr=errors)
    lines = errors.getvalue().splitlines()
    assert [line.partition(":")[0] for line in lines] == [
        "rights of fencewatch_worker on work_item",
        "trigger guard_claim on work_item",
    ]
    assert "DISABLED" in lines[1]
    call_command("drift", install=True, stdout=output)


def test_a_database_of_another_version_is_told_to_migrate(superuser: Any) -> None:
    superuser.execute("UPDATE fencewatch.installed SET fingerprint = 'older'")
    with pytest.raises(CommandError, match="migrate"):
        call_command("drift")


def test_rules_that_are_restored_from_a_dump_are_no_drift(superuser: Any) -> None:
    """A dump has the text that PostgreSQL prints. From that, `a BETWEEN b AND c AND d` gets other brackets."""
    dump = """
        SELECT format('ALTER TABLE %s DROP CONSTRAINT %I, ADD CONSTRAINT %2$I %s', conrelid::regclass, conname,
                      pg_get_constraintdef(oid))
          FROM pg_constraint
         WHERE connamespace = 'fencewatch'::regnamespace AND contype = 'c' AND conrelid <> 0 AND coninhcount = 0
         UNION ALL
        SELECT pg_get_functiondef(oid) FROM pg_proc
         WHERE pronamespace = 'fencewatch'::regnamespace AND prosqlbody IS NOT NULL
    """
    with superuser.transaction(force_rollback=True):
        before = set(superuser.execute(dump))
        assert len(before) > 20
        for (statement,) in before:
            superuser.execute(statement)
        assert set(superuser.execute(dump)) == before
