"""The rules are installed while workers write: neither waits for the other with a table locked."""

from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import Mock

import pytest
from django.core.management.base import CommandError
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.db.guards import drift, install, locks
from fencewatch.workitems.protocol import Answer
from tests.factories.items import add_job_type, enqueue
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.processes import wait_until
from tests.fixtures.threads import in_thread, start_until_it_waits


def test_a_worker_that_writes_goes_on_while_the_rules_are_installed(
    cluster: Cluster, database: Database, superuser: Any
) -> None:
    with cluster.connect(database=database.name) as worker:
        with worker.transaction():
            worker.execute("LOCK TABLE work_item IN ROW EXCLUSIVE MODE")
            installed = start_until_it_waits(lambda: install.install(again=True), superuser)
            worker.execute("SET LOCAL lock_timeout = '100ms'")
            worker.execute("SELECT FROM tenant, tenant_key, job_type, tombstone, work_event, worker_presence, item_key")
        assert installed.result(timeout=60)


@pytest.mark.usefixtures("tenants")
def test_a_worker_that_waits_for_the_work_table_has_locked_no_other(
    cluster: Cluster, database: Database, superuser: Any
) -> None:
    add_job_type()
    with cluster.connect(database=database.name) as installer:
        with installer.transaction():
            installer.execute("LOCK TABLE work_item")
            claims = start_until_it_waits(
                lambda: protocol.claim(job_type="test.job", worker="host/1/aaaa", limit=2), superuser
            )
            installer.execute("LOCK TABLE job_type NOWAIT")
        assert claims.result(timeout=60) == []


def test_a_new_session_that_enqueues_waits_for_the_rules_and_goes_on(tenants: tuple[str, str], superuser: Any) -> None:
    """It has looked up functions before it waits, so they must still be there."""
    add_job_type()
    with transaction.atomic(using="owner"):
        install.install(again=True)
        enqueued = start_until_it_waits(lambda: enqueue(tenants[0]), superuser)
    assert enqueued.result(timeout=60).outcome == Answer.ENQUEUED


@pytest.mark.parametrize(
    ("earlier", "others_stay"),
    [
        ("duration_limits() RETURNS int", True),
        ("archive(most int, more int) RETURNS int", True),  # beside it, the name alone would be ambiguous
        ("is_fresh(told_at timestamptz DEFAULT NULL) RETURNS boolean", False),
    ],
)
def test_a_function_with_another_signature_is_installed_and_running_sessions_keep_the_others(
    superuser: Any, earlier: str, others_stay: bool
) -> None:
    with connections["owner"].cursor() as cursor:
        cursor.execute(f"DROP FUNCTION fencewatch.{earlier.partition('(')[0]}")
        cursor.execute(f"CREATE FUNCTION fencewatch.{earlier} LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
    enqueue_oid = "SELECT 'fencewatch.enqueue'::regproc::oid"
    before = superuser.execute(enqueue_oid).fetchone()
    assert install.install(again=True)
    assert drift.differences() == ()
    assert (superuser.execute(enqueue_oid).fetchone() == before) == others_stay


def test_the_rules_are_installed_without_a_right_that_postgresql_16_does_not_have(superuser: Any) -> None:
    superuser.execute("REVOKE MAINTAIN ON ALL TABLES IN SCHEMA fencewatch FROM fencewatch_owner")
    assert install.install(again=True)


def test_beside_a_long_transaction_the_tables_are_locked_only_once_and_its_session_is_named(
    cluster: Cluster, database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each attempt holds up all workers."""
    attempts = Mock(wraps=install.install_files)
    monkeypatch.setattr(install, "install_files", attempts)
    monkeypatch.setattr(locks, "PATIENCE_SECONDS", 1.2)
    with cluster.connect(database=database.name) as dump, dump.transaction():
        dump.execute("SELECT FROM payload")
        with pytest.raises(CommandError, match=rf"Long transactions.*: {dump.info.backend_pid}\)"):
            install.install(again=True)
    assert attempts.call_count == 1


def test_the_rules_are_installed_when_the_long_transaction_is_over(
    cluster: Cluster, database: Database, superuser: Any
) -> None:
    looks = "SELECT FROM pg_stat_activity WHERE usename = 'fencewatch_migrator' AND query ~ 'virtualtransaction'"
    connections["owner"].close()
    with ThreadPoolExecutor() as threads, cluster.connect(database=database.name) as dump, dump.transaction():
        dump.execute("SELECT FROM payload")
        installed = threads.submit(in_thread, lambda: install.install(again=True))
        wait_until(lambda: superuser.execute(looks).rowcount, what="the first attempt has failed")
    assert installed.result()


def test_an_upgrade_keeps_a_base_of_fences_that_was_raised(superuser: Any) -> None:
    superuser.execute("CREATE OR REPLACE FUNCTION fence_base() RETURNS bigint IMMUTABLE RETURN 7::bigint << 32")
    superuser.execute("UPDATE installed SET fingerprint = 'older'")
    assert install.install()
    assert superuser.execute("SELECT fence_base()").fetchone() == (7 << 32,)
