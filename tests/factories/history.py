"""A history that reaches back in time, and somebody who reads it for long."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.fixtures.cluster import Cluster, Database


def lay_out_parts(superuser: Any, *, days: int) -> str:
    """Let eleven parts of the history cover the last days. Returns SQL for the part of an event at the time `{at}`."""
    superuser.execute(
        "UPDATE history_part SET opened_at = now() - (12 - part) * span,"
        " closed_at = CASE WHEN part < 11 THEN now() - (11 - part) * span END"
        " FROM (SELECT make_interval(days => %s) / 11 AS span) s WHERE part <= 11",
        [days],
    )
    return "width_bucket({at}, ARRAY(SELECT opened_at FROM history_part WHERE part <= 11 ORDER BY part))"


@contextmanager
def old_snapshot(cluster: Cluster, database: Database) -> Iterator[Any]:
    """The session of a report that has taken its snapshot, and has locked nothing yet."""
    with cluster.connect(database=database.name) as report:
        report.execute("SET application_name = 'monthly report'; SET search_path = fencewatch")
        report.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 'the text of its query'")
        yield report
