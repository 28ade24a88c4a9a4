"""The rules are installed while workers write: neither waits for the other with a table locked."""

from typing import Any

import pytest
from django.db import connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.guards import drift, install
from fencewatch.workitems.protocol import Answer
from tests.factories.items import add_job_type, enqueue
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.threads import start_until_it_waits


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


@pytest.mark.usefixtures("database")
def test_a_function_that_returned_something_else_is_installed() -> None:
    with connections["owner"].cursor() as cursor:
        cursor.execute("DROP FUNCTION fencewatch.duration_limits()")
        cursor.execute("CREATE FUNCTION fencewatch.duration_limits() RETURNS int LANGUAGE sql AS 'SELECT 1'")
    assert install.install(again=True)
    assert drift.differences() == ()


def test_the_rules_are_installed_without_a_right_that_postgresql_16_does_not_have(superuser: Any) -> None:
    superuser.execute("REVOKE MAINTAIN ON ALL TABLES IN SCHEMA fencewatch FROM fencewatch_owner")
    assert install.install(again=True)
