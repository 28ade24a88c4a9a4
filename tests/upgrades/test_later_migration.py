"""A later release adds a column, a backfill and an index to the work table, in each kind of database, under load."""

import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from django.conf import settings
from django.core.management import CommandError, call_command
from django.db import connections

from fencewatch.workitems.db.guards import drift, install, locks, versions
from fencewatch.workitems.features import adoption
from fencewatch.workitems.migrating import AddIndex, backfill
from fencewatch.workitems.states import State
from tests.factories.archive import archive_items
from tests.factories.items import add_job_type, make_item
from tests.factories.many_items import fill
from tests.factories.old_database import OldWorker, old_database
from tests.factories.query_plans import nodes
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.processes import wait_until
from tests.fixtures.threads import in_thread
from tests.upgrades.hosts import running_release
from tests.upgrades.releases import FORMATS, code_of

ADDED = {
    "column work_item.lane",
    "column archived_item.lane",
    "index work_item_lane on work_item",
    "function choose_lane()",
    "trigger lane on work_item",
}


class Killed(Exception):
    pass


def kill(*arguments: Any, **options: Any) -> None:
    raise Killed


@pytest.fixture
def release(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """``release()``: from now on this process is the later release."""

    def become() -> None:
        monkeypatch.setattr(settings, "MIGRATION_MODULES", {"workitems": "tests.upgrades.migrations"})
        monkeypatch.setattr(install, "FILES", (*install.FILES, str(Path(__file__).parent / "migrations/lane.sql")))
        monkeypatch.setattr(versions, "SCHEMA", versions.SCHEMA + 1)
        monkeypatch.setattr(backfill, "PAGES", 2)

    return become


def migrate() -> None:
    call_command("migrate", verbosity=0)


def require_upgraded(superuser: Any, *, rows: int) -> None:
    """Each row has its value, and the database has today's objects and the new ones, and nothing of the backfill."""
    counted = (
        "SELECT count(*), count(*) FILTER (WHERE lane = fence % 7 + length(operation_id))"
        " FROM (SELECT lane, fence, operation_id FROM work_item"
        "       UNION ALL SELECT lane, fence, operation_id FROM archived_item) i"
    )
    found, filled = superuser.execute(counted).fetchone()
    assert filled == found >= rows
    assert {one.object for one in drift.differences()} == ADDED
    assert "INVALID" not in drift.live().objects["index work_item_lane on work_item"]
    assert install.is_current()


def test_in_a_fresh_database(release: Callable[[], None], superuser: Any) -> None:
    superuser.execute("DROP SCHEMA fencewatch CASCADE")
    release()
    call_command("migrate", "workitems", "0001", verbosity=0)
    assert superuser.execute("TABLE installed").fetchall() == []  # the rules need the newest tables
    migrate()
    require_upgraded(superuser, rows=0)


@pytest.mark.long
@pytest.mark.programs
def test_in_a_database_of_format_2_whose_workers_go_on_through_each_interruption(
    release: Callable[[], None], database: Database, superuser: Any, tmp_path: Path
) -> None:
    with running_release(FORMATS[2], database, folder=tmp_path) as hosts:
        release()
        for owner, name in ((backfill.Backfill, "_fill"), (AddIndex, "run"), (install, "install_on_work_table")):
            with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
                patch.setattr(owner, name, kill)
                migrate()
            connections["owner"].close()
            hosts.see_working("old worker")
        migrate()
        hosts.start_worker("new worker")
        hosts.see_working("old worker", "new worker")
        hosts.stop("old producer")
        hosts.see_all_done()
        hosts.require_each_effect_once()
        require_upgraded(superuser, rows=20)


def test_in_a_database_with_items_in_each_state_of_which_no_other_column_changes(
    release: Callable[[], None], cluster: Cluster, database: Database, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0], "archived")
    archive_items(superuser)
    for state in sorted(State, key=lambda state: state is State.QUEUED):  # the others would claim a queued item
        make_item(state, tenants[0], state)
    stored = "SELECT jsonb_agg(to_jsonb(t) - 'lane' ORDER BY to_jsonb(t) - 'lane') FROM {} t"
    tables = ("work_item", "archived_item", "work_event", "audit_entry", "waiting_count")
    before = [superuser.execute(stored.format(table)).fetchone() for table in tables]
    release()
    with cluster.connect(database=database.name) as dump, dump.transaction(), pytest.MonkeyPatch.context() as patch:
        dump.execute("SELECT FROM archived_item")
        patch.setattr(locks, "PATIENCE_SECONDS", 0)
        with pytest.raises(CommandError, match=rf"Long transactions.*: {dump.info.backend_pid}\)"):
            migrate()
    assert drift.differences() == ()
    migrate()
    assert [superuser.execute(stored.format(table)).fetchone() for table in tables] == before
    require_upgraded(superuser, rows=7)
    archive_items(superuser)
    assert superuser.execute("SELECT FROM archived_item").rowcount == 2
    require_upgraded(superuser, rows=7)


@pytest.mark.programs
def test_the_archiving_of_format_2_loses_no_value_until_the_new_rules_are_installed(
    release: Callable[[], None], tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0])
    rules = (code_of(FORMATS[2]) / "workitems/retention/archive.sql").read_text()
    (function,) = re.findall(r"CREATE OR REPLACE FUNCTION fencewatch.move_to_archive.*?\n\$\$;", rules, re.DOTALL)
    superuser.execute(function.encode())
    release()
    monkeypatch.setattr(install, "install_on_work_table", kill)
    with pytest.raises(Killed):
        migrate()
    (lane,) = superuser.execute("SELECT lane FROM work_item").fetchone()
    assert archive_items(superuser) == 1
    assert superuser.execute("SELECT lane FROM archived_item WHERE lane > 0").fetchall() == [(lane,)]


@pytest.mark.long
def test_at_a_million_items_each_step_reads_its_own_pages_and_a_worker_goes_on(
    release: Callable[[], None], tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_job_type()
    add_job_type("other.job")
    fill(superuser, rows=1_000_000)
    pages, step, plans = backfill.PAGES, backfill._as_backfill, []
    release()

    def explained(statement: str, **options: Any) -> int:
        if statement.startswith("UPDATE fencewatch.work_item") and not plans:
            plans.append(superuser.execute(f"EXPLAIN (FORMAT JSON) {statement}".encode()).fetchone()[0][0]["Plan"])
        return step(statement, **options)

    monkeypatch.setattr(backfill, "PAGES", pages)
    monkeypatch.setattr(backfill, "_as_backfill", explained)
    took, started = [], time.monotonic()
    with ThreadPoolExecutor() as threads:
        upgrade = threads.submit(in_thread, migrate)
        while wait([upgrade], timeout=0.05).not_done:
            before = time.monotonic()
            make_item(State.SUCCEEDED, tenants[0], f"meanwhile-{len(took)}", job_type="other.job")
            took.append(time.monotonic() - before)
    upgrade.result()
    print(f"{time.monotonic() - started:.0f} s; meanwhile {len(took):,} items, the slowest in {max(took):.2f} s")
    assert {node["Node Type"] for node in nodes(plans[0]) if "Scan" in node["Node Type"]} == {
        "Tid Scan",
        "Tid Range Scan",
    }
    require_upgraded(superuser, rows=1_000_000 + len(took))


@pytest.fixture
def plain_table(cluster: Cluster) -> Iterator[tuple[Any, Callable[[], Any], Callable[[], None]]]:
    """A team's own table with its running workers: a superuser, and functions to adopt it and to see the workers go on."""
    with ExitStack() as stack:
        old = stack.enter_context(old_database(cluster, rows=400))
        old.run_printed_scripts()
        worker = stack.enter_context(OldWorker(old.address, lock_timeout="0").working())

        def see_working() -> None:
            done = len(worker.completed)
            wait_until(lambda: worker.error or len(worker.completed) > done + 5, what="the team's workers go on")
            assert (worker.error, worker.lost) == (None, 0)

        yield stack.enter_context(old.superuser()), lambda: adoption.adopt(workers=[old.role], say=len), see_working


def test_in_an_adopted_table_which_has_a_column_of_that_name(release: Callable[[], None], plain_table: Any) -> None:
    superuser, adopt, see_working = plain_table
    superuser.execute("ALTER TABLE work_item ADD lane text DEFAULT 'theirs'")
    adopt()
    superuser.execute("ALTER TABLE work_item RENAME own_lane TO lane")  # as releases before schema 4 left it
    release()
    with pytest.raises(CommandError, match="a column lane of your own") as refused:
        migrate()
    see_working()
    superuser.execute(str(refused.value).rpartition(": ")[2])
    migrate()
    see_working()
    assert superuser.execute("SELECT DISTINCT lane FROM public.work_item").fetchall() == [("theirs",)]
    require_upgraded(superuser, rows=400)


def test_a_table_is_adopted_after_it_also_if_the_adoption_is_interrupted(
    release: Callable[[], None], plain_table: Any
) -> None:
    superuser, adopt, see_working = plain_table
    release()
    for owner, name in ((AddIndex, "run"), (adoption, "switch_over")):
        with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):  # noqa: PT012
            patch.setattr(owner, name, kill)
            adopt()
        see_working()
    assert adopt().finished_at is not None
    see_working()
    require_upgraded(superuser, rows=400)
