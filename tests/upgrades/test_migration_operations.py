"""The operations of migrations, on a database that has its rules and its rows."""

from concurrent.futures import ThreadPoolExecutor
from io import StringIO
from typing import Any

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from fencewatch.workitems.db.guards import drift, install, locks
from fencewatch.workitems.features.readiness import board
from fencewatch.workitems.migrating import AddColumn, AddIndex, AlterTable, Backfill
from fencewatch.workitems.states import State
from tests.factories.archive import archive_items
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, make_item
from tests.factories.people import add_person
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.processes import wait_until
from tests.fixtures.threads import in_thread, start_until_it_waits


def run(*operations: Any) -> None:
    for operation in operations:
        operation.run(using="owner")


@pytest.fixture
def filled(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    add_person("ada", tenants[0])
    make_item(State.SUCCEEDED, tenants[0], "archived")
    archive_items(superuser)
    make_item(State.UNKNOWN, tenants[0], "unknown")
    enqueue(tenants[0], "queued")


@pytest.mark.usefixtures("filled")
def test_a_backfill_reaches_tables_that_not_even_their_owner_may_change_and_leaves_nothing_behind(
    superuser: Any,
) -> None:
    tables = ("work_event", "tombstone", "job_type", "membership", "audit_entry", "tenant")
    entries = superuser.execute("SELECT FROM audit_entry").rowcount
    for table in tables:
        run(AddColumn(table, "mark", "smallint"), Backfill(table, "mark", "6.6"), Backfill(table, "mark", "6.6"))
        assert superuser.execute(f"SELECT DISTINCT mark FROM {table}").fetchall() == [(7,)], table
    assert superuser.execute("SELECT FROM audit_entry").rowcount == entries
    install.install(again=True)
    assert {one.object for one in drift.differences()} == {f"column {table}.mark" for table in tables}


@pytest.mark.usefixtures("filled")
def test_during_a_backfill_the_guard_binds_everybody_else(foreign: Any) -> None:
    run(AddColumn("work_item", "mark", "int"), Backfill("work_item", "mark", "1"))
    foreign.execute("SET fencewatch.backfill = on; SET fencewatch.worker = stamps")
    with connections["owner"].cursor() as cursor:
        for session in (foreign, cursor.connection):
            with pytest.raises(psycopg.Error, match="no arrow from unknown to succeeded"):
                session.execute("UPDATE fencewatch.work_item SET state = 'succeeded' WHERE state = 'unknown'")


@pytest.mark.usefixtures("filled")
def test_a_backfill_passes_a_locked_row_and_comes_back_to_it(
    cluster: Cluster, database: Database, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    unfilled = "SELECT operation_id FROM work_item WHERE mark IS NULL"
    run(AddColumn("work_item", "mark", "int"))
    fill = Backfill._fill
    with cluster.connect(database=database.name) as worker:

        def lock_first(*arguments: Any, **options: Any) -> None:
            worker.execute("BEGIN; SELECT FROM work_item WHERE operation_id = 'queued' FOR UPDATE")
            fill(*arguments, **options)

        with monkeypatch.context() as patch:
            patch.setattr(Backfill, "_fill", lock_first)
            patch.setattr(locks, "PATIENCE_SECONDS", 0)
            with pytest.raises(CommandError, match="Long transactions lock rows of fencewatch"):
                run(Backfill("work_item", "mark", "1"))
        assert superuser.execute(unfilled).fetchall() == [("queued",)]
    run(Backfill("work_item", "mark", "1"))
    assert superuser.execute(unfilled).fetchall() == []


@pytest.mark.usefixtures("filled")
def test_an_index_is_built_while_workers_write_and_again_after_a_killed_build(
    cluster: Cluster, database: Database, tenants: tuple[str, str], superuser: Any
) -> None:
    index = AddIndex("work_item_attempts", "work_item (attempts)")
    is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'work_item_attempts'::regclass"
    with cluster.connect(database=database.name) as worker, worker.transaction():
        worker.execute("LOCK work_item IN ROW EXCLUSIVE MODE")
        build = start_until_it_waits(lambda: run(index), superuser)
        assert enqueue(tenants[0], "meanwhile").outcome == "enqueued"
        superuser.execute("SELECT pg_cancel_backend(pid) FROM pg_stat_progress_create_index")
        assert isinstance(build.exception(timeout=60), psycopg.errors.QueryCanceled)
    assert superuser.execute(is_valid).fetchone() == (False,)
    run(index)
    assert superuser.execute(is_valid).fetchone() == (True,)


@pytest.mark.usefixtures("filled")
def test_a_column_that_installed_rules_name_can_be_changed_but_not_dropped(superuser: Any) -> None:
    """Functions, policies and triggers name these two."""
    change = "ALTER TABLE work_item ALTER tenant_digest TYPE bytea, ALTER payload_ref TYPE text"
    functions = "SELECT array_agg(oid ORDER BY oid) FROM pg_proc WHERE pronamespace = 'fencewatch'::regnamespace"
    before = superuser.execute(functions).fetchone()
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="cannot alter type of a column used"):
        superuser.execute(change)
    run(AlterTable(change))
    with pytest.raises(psycopg.errors.UndefinedColumn):
        run(AlterTable("ALTER TABLE work_item DROP payload_ref"))
    assert superuser.execute(functions).fetchone() == before
    assert drift.differences() == ()


@pytest.mark.usefixtures("filled")
def test_running_sessions_and_installed_functions_go_on_when_every_table_gains_a_column(
    tenants: tuple[str, str], superuser: Any
) -> None:
    def work(operation_id: str) -> None:
        make_item(State.SUCCEEDED, tenants[1], operation_id, job_type="other.job")
        assert JOB_TYPE in [one.name for one in board.board(using="worker")]

    add_job_type("other.job")
    for number in range(3):  # from now on the statements are prepared
        work(f"before-{number}")
    objects = drift.manifest().objects
    tables = [name[6:] for name in objects if name.startswith("table ") and "a partition" not in objects[name]]
    run(*(AddColumn(table, "mark", "int") for table in tables if table != "archived_item"))
    work("under the old rules")
    install.install(again=True)
    superuser.execute(
        "SELECT fmgr_sql_validator(p.oid) FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang"
        " WHERE p.pronamespace = 'fencewatch'::regnamespace AND l.lanname = 'sql'"
    )
    run(AlterTable("ALTER TABLE work_item ALTER mark SET DEFAULT 7"))
    work("marked")
    assert archive_items(superuser) == 5
    assert superuser.execute("SELECT operation_id FROM archived_item WHERE mark = 7").fetchall() == [("marked",)]


@pytest.mark.usefixtures("database")
def test_an_operation_refuses_a_migration_that_is_one_transaction() -> None:
    with connections["owner"].schema_editor() as editor, pytest.raises(CommandError, match="atomic = False"):
        AddIndex("work_item_attempts", "work_item (attempts)").database_forwards("workitems", editor, None, None)


def test_a_second_run_of_migrate_waits_for_the_first(superuser: Any) -> None:
    superuser.execute("UPDATE installed SET fingerprint = 'older'")
    said = StringIO()
    with ThreadPoolExecutor() as threads, locks.advisory_lock("fencewatch.migrate", using="owner", while_waiting=str):
        second = threads.submit(in_thread, lambda: call_command("migrate", verbosity=0, stderr=said))
        wait_until(lambda: said.getvalue() or second.done(), what="it waits")
        assert "Waiting for another run" in said.getvalue()
        assert not install.is_current()
    second.result()
    assert install.is_current()
