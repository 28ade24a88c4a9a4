"""The rights of a role for backups, and what drift and doctor say about them and about a server without a superuser."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.core.management import CommandError, call_command

from fencewatch.workitems.db.guards import backup, drift, install
from fencewatch.workitems.features.project.backup import readers, script
from fencewatch.workitems.features.readiness.doctor.backups import faults_of
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.dba import DBA, changed, dba_of

ALLOWED = f"""
CREATE ROLE nightly LOGIN; CREATE TABLE public.invoice (); {script("nightly")}
GRANT USAGE ON SCHEMA fencewatch TO fencewatch_backup
"""
# The server's own objects as a new database has them.
OPEN_TO_ALL = """
UPDATE pg_proc SET proacl = NULL WHERE pronamespace = 'pg_catalog'::regnamespace AND proacl::text ~ 'fencewatch';
UPDATE pg_language SET lanacl = NULL
"""
UNSET = "ALTER ROLE fencewatch_web RESET log_error_verbosity"


@pytest.fixture(scope="module", autouse=True)
def shared(cluster: Cluster) -> Iterator[Database]:
    with cluster.database() as database, dba_of(cluster, database=database.name):
        yield database


def faults(cursor: Any) -> str:
    (reader,) = readers(cursor)
    return " ".join(fault.says for fault in faults_of(reader))


def drifted() -> list[str]:
    return [difference.object for difference in drift.differences(using=DBA)]


def test_each_install_lets_the_role_read_all_tables_and_that_is_no_drift() -> None:
    with changed(ALLOWED) as cursor:
        assert "nightly cannot read fencewatch." in faults(cursor)
        install.install(using=DBA, again=True)
        assert (faults(cursor), drifted()) == ("", [])
        cursor.execute("DROP POLICY backup_read ON fencewatch.audit_entry")
        assert "nightly cannot read fencewatch.audit_entry," in faults(cursor)


def test_rows_that_a_policy_of_the_project_would_hide_are_named() -> None:
    with changed(f"{ALLOWED}; ALTER TABLE public.invoice ENABLE ROW LEVEL SECURITY") as cursor:
        assert "row security may hide rows of public.invoice from nightly" in faults(cursor)


def test_another_database_of_the_server_stays_closed() -> None:
    with changed(script("nightly")) as cursor:
        assert (backup.missing_grants(cursor), readers(cursor)) == ([], [])


def test_more_than_reading_is_drift() -> None:
    more = """
        GRANT SELECT, DELETE ON tenant TO fencewatch_backup; ALTER ROLE fencewatch_backup LOGIN;
        CREATE POLICY backup_read ON tenant TO fencewatch_backup USING (true);
        GRANT fencewatch_backup TO fencewatch_web WITH INHERIT TRUE, SET FALSE
    """
    with changed(f"{ALLOWED}; {more}"):
        assert drifted() == [
            "membership of fencewatch_web in fencewatch_backup",
            "policy backup_read on tenant",
            "rights of fencewatch_backup on tenant",
            "role fencewatch_backup",
        ]


@pytest.mark.parametrize("role", ["fencewatch_web", "pg_monitor", "a$backup$b", "x" * 64, ""])
def test_a_name_that_is_no_role_of_the_user_is_refused(role: str) -> None:
    with pytest.raises(CommandError, match="name a role"):
        call_command("backup", "allow", role, "--print")


def test_protections_that_need_a_superuser_are_notes_only_where_none_has_made_them() -> None:
    with changed(f"{OPEN_TO_ALL}; {UNSET}"):
        found, (rights, log) = drift.compare(using=DBA)
        assert (found, rights) == ((), drift.OPEN_TO_ALL)
        assert log.endswith("log_error_verbosity = terse.")
    with changed(UNSET):
        assert drifted() == ["setting log_error_verbosity of fencewatch_web"]
    with changed(OPEN_TO_ALL):
        assert len(drifted()) == 2
