"""A session on a standby outlives the promotion, and so do its plans."""

from pathlib import Path

import psycopg
import pytest

from tests.fixtures.standby import replicated

pytestmark = pytest.mark.programs


def test_a_plan_from_before_a_promotion_reads_the_new_timeline(backup: Path) -> None:
    with replicated(backup) as pair:
        (before,) = pair.superuser.execute("SELECT timeline()").fetchone() or (0,)
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):  # a standby must be told the number
            pair.on_standby.execute("SELECT timeline()")
        pair.on_standby.execute("SELECT set_config('fencewatch.timeline', %s, false)", [str(before)])
        pair.on_standby.execute("PREPARE early AS SELECT timeline()")
        assert pair.on_standby.execute("EXECUTE early").fetchone() == (before,)
        pair.promote()
        assert pair.on_standby.execute("EXECUTE early").fetchone() == (before + 1,)
        # A new plan holds the number.
        plan = pair.on_standby.execute("EXPLAIN (VERBOSE, COSTS OFF) SELECT timeline()").fetchall()
        assert plan == [("Result",), (f"  Output: '{before + 1}'::bigint",)]
