"""Items stay in the work table while archiving would lose a team's own data."""

from typing import Any

import pytest

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.retention.rules import BadRule
from fencewatch.workitems.states import State
from tests.factories.archive import archive_round, make_ready
from tests.factories.items import add_job_type, make_item
from tests.features.retention.rounds import keep
from tests.fixtures.threads import start_until_it_waits

RECEIPT = (
    "CREATE TABLE public.receipt (t text, o text, CONSTRAINT paid FOREIGN KEY (t, o) REFERENCES work_item {});"
    "INSERT INTO public.receipt SELECT tenant_id, operation_id FROM work_item"
)


@pytest.fixture(autouse=True)
def due_item(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    make_item(State.SUCCEEDED, tenants[0])
    make_ready(superuser)


@pytest.mark.parametrize(
    ("change", "obstacle"),
    [
        ("ALTER TABLE work_item ADD archived_at date", "the column archived_at"),
        ('ALTER TABLE work_item ADD a point; ALTER TABLE work_item RENAME a TO "B"', 'the column "B"'),
        (RECEIPT.format("ON DELETE CASCADE"), "the foreign key paid of public.receipt"),
        (RECEIPT.format(""), "the foreign key paid of public.receipt"),
    ],
    ids=["named as ours", "renamed", "cascade", "no action"],
)
def test_an_own_column_or_foreign_key_stops_archiving(change: str, obstacle: str, superuser: Any) -> None:
    with superuser.transaction(force_rollback=True):
        superuser.execute(change)
        assert superuser.execute("SELECT moved, is_over FROM archive(10)").fetchone() == (0, True)
        assert superuser.execute("SELECT archive_obstacles()").fetchone() == ([obstacle],)
    assert archive_round(superuser) == (0, 1)


def test_a_column_that_is_added_during_a_step_stops_archiving_until_it_is_dropped(superuser: Any) -> None:
    with superuser.transaction():
        superuser.execute("ALTER TABLE work_item ADD note text DEFAULT 'kept'")
        moved = start_until_it_waits(
            lambda: fetch_value("SELECT moved FROM fencewatch.archive(10)", using="keeper"), superuser
        )
    assert moved.result() == 0
    with pytest.raises(BadRule, match="would lose the data of the column note"):
        keep("work_table", 3)
    superuser.execute("ALTER TABLE work_item DROP note")
    assert archive_round(superuser) == (0, 1)
