"""The advice of `fencewatch adopt` never lets a role read more than it could before."""

from collections.abc import Iterator

import psycopg
import pytest

from fencewatch.workitems.features.adoption import inspection
from fencewatch.workitems.features.adoption.plan import plan
from tests.factories.old_database import ROLE, Old, old_database
from tests.fixtures.cluster import RUN, Cluster

pytestmark = pytest.mark.xdist_group("advice")
OTHER = f"other_{RUN}"
POLICY = f"GRANT SELECT, UPDATE ON work_item TO {OTHER}; CREATE POLICY one ON work_item USING (tenant_id = 'tenant-0');"
SECURED = f"{POLICY} ALTER TABLE work_item ENABLE ROW LEVEL SECURITY;"
MOVED = "CREATE SCHEMA shop; ALTER TABLE work_item SET SCHEMA shop;"
# How a team limits what a role reads, and the advice that would lift the limit.
LIMITS = {
    "row security": (SECURED, ["drop", "disable", "--worker"]),
    "a policy that is not enabled yet": (POLICY, ["drop", "--worker"]),
    "row security in another schema": (SECURED + MOVED, ["SET SCHEMA"]),
    "a closed schema": (f"GRANT SELECT ON work_item TO {OTHER}; {MOVED}", ["SET SCHEMA"]),
    "a view of one tenant": (
        "ALTER TABLE work_item RENAME TO t; CREATE VIEW work_item AS SELECT * FROM t WHERE tenant_id = 'tenant-0'",
        ["copy"],
    ),
    "a child table of one tenant": (
        f"CREATE TABLE north () INHERITS (work_item); GRANT SELECT ON north TO {OTHER}",
        ["copy"],
    ),
    "a producer that reads nothing": (f"GRANT INSERT ON work_item TO {OTHER}", ["--worker"]),
    "a writer that reads one column": (f"GRANT UPDATE, SELECT (state) ON work_item TO {OTHER}", ["--worker"]),
}


@pytest.fixture(scope="module")
def old(cluster: Cluster) -> Iterator[Old]:
    with old_database(cluster, rows=40) as made:
        yield made


@pytest.fixture
def dba(old: Old) -> Iterator[psycopg.Cursor]:
    """A superuser's cursor, in a transaction that has created the role OTHER and is rolled back."""
    with old.superuser() as connection, connection.transaction(force_rollback=True), connection.cursor() as cursor:
        cursor.execute(f"SET LOCAL search_path = public; CREATE ROLE {OTHER}".encode())
        yield cursor


def refusal(dba: psycopg.Cursor, change: str) -> str:
    dba.execute(change.encode())
    with pytest.raises(inspection.CannotAdopt) as refused:
        inspection.inspect(dba, workers=[ROLE])
    return str(refused.value)


@pytest.mark.parametrize("limit", LIMITS)
def test_a_refusal_does_not_advise_lifting_a_limit_on_reading(limit: str, dba: psycopg.Cursor) -> None:
    change, widening = LIMITS[limit]
    said = refusal(dba, change)
    assert [advice for advice in widening if advice in said] == []
    assert "fencewatch attach" in said


@pytest.mark.parametrize(
    ("change", "advice"),
    [
        (f"GRANT SELECT, INSERT ON work_item TO {OTHER}", "add --worker"),
        (f"GRANT SELECT ON work_item TO {OTHER}; {MOVED} GRANT USAGE ON SCHEMA shop TO {OTHER}, {ROLE}", "SET SCHEMA"),
        ("ALTER TABLE work_item SET UNLOGGED", "SET LOGGED"),
    ],
    ids=["a writer that reads everything", "an open schema", "unlogged"],
)
def test_a_refusal_gives_advice_that_widens_nothing(change: str, advice: str, dba: psycopg.Cursor) -> None:
    assert advice in refusal(dba, change)


@pytest.mark.parametrize("reads", [False, True])
def test_the_plan_proposes_as_a_worker_only_a_role_that_reads_everything(reads: bool, dba: psycopg.Cursor) -> None:
    dba.execute(f"GRANT pg_write_all_data{', pg_read_all_data' * reads} TO {OTHER}".encode())
    said = " ".join(plan(dba, workers=[ROLE]).split())
    assert f"{OTHER} writes by pg_write_all_data" in said
    assert ("name it as a worker" in said) == reads
