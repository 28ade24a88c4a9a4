"""How a plain INSERT differs once the table is adopted."""

from datetime import UTC, datetime
from typing import Any

import psycopg
import pytest

from fencewatch.workitems.errors import UnknownTenant
from fencewatch.workitems.states import State
from tests.factories.administrators import NORTH
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, make_item
from tests.fixtures.threads import start_until_it_waits

pytestmark = pytest.mark.usefixtures("tenants")
INSERT = (
    "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type)"
    " VALUES (%s, 'op-1', 'h', 'ref', %s) ON CONFLICT DO NOTHING"
)


@pytest.fixture
def adopted(superuser: Any) -> None:
    superuser.execute(
        "INSERT INTO adoption (most_attempts, workers, flipped_at, finished_at) VALUES (5, '{}', now(), now())"
    )


@pytest.fixture
def finished(tenants: tuple[str, str]) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, NORTH)


def test_only_a_plain_insert_of_a_foreign_job_type_creates_its_tenant(adopted: None, foreign: Any) -> None:
    with pytest.raises(UnknownTenant):
        enqueue("tenant-west", job_type="legacy")
    with pytest.raises(psycopg.Error) as refused:
        foreign.execute(INSERT, ["tenant-west", JOB_TYPE])
    assert refused.value.sqlstate == "FW001"
    assert foreign.execute(INSERT, ["tenant-west", "legacy"]).rowcount == 1


def test_only_a_queued_row_of_a_foreign_job_type_keeps_its_given_time(
    adopted: None, foreign: Any, superuser: Any
) -> None:
    superuser.execute("GRANT INSERT (updated_at) ON work_item TO fencewatch_worker")  # as to an adopted program
    kept = foreign.execute(
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, state, outcome_code,"
        " updated_at) VALUES (%(tenant)s, 'op-1', 'h', 'ref', 'legacy', 'queued', NULL, %(given)s),"
        " (%(tenant)s, 'op-2', 'h', 'ref', 'legacy', 'quarantined', 'unparseable', %(given)s),"
        " (%(tenant)s, 'op-3', 'h', 'ref', 'test.job', 'queued', NULL, %(given)s)"
        " RETURNING updated_at = %(given)s",
        {"tenant": NORTH, "given": datetime(2020, 1, 1, tzinfo=UTC)},
    )
    assert kept.fetchall() == [(True,), (False,), (False,)]


def test_an_insert_during_the_delete_of_its_key_is_left_out(
    finished: None, adopted: None, foreign: Any, superuser: Any
) -> None:
    with superuser.transaction():
        superuser.execute("DELETE FROM work_item")
        inserted = start_until_it_waits(lambda: foreign.execute(INSERT, [NORTH, JOB_TYPE]).rowcount, superuser)
    assert inserted.result(timeout=30) == 0


def test_without_adoption_an_insert_does_not_wait_for_the_locked_row_of_its_key(
    finished: None, foreign: Any, superuser: Any
) -> None:
    foreign.execute("SET lock_timeout = '1s'")
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item FOR UPDATE")
        assert foreign.execute(INSERT, [NORTH, JOB_TYPE]).rowcount == 0
