"""The comparison of `make bench`: what its table says, and which runs are void."""

from typing import Any

import psycopg
import pytest

from fencewatch.workitems.db.tenancy import add_tenant
from tests.benchmarks.__main__ import order_of_runs
from tests.benchmarks.cells import ONE, ROWS, Cell, Engine, Row
from tests.benchmarks.fairness import top_up
from tests.benchmarks.runs import Measured, Queue, Void
from tests.benchmarks.table import Table
from tests.factories.items import enqueue
from tests.fixtures.cluster import Cluster, Database

CELL = Cell(task="nothing", jobs=2)
OURS = Row(title="ours", engine="fencewatch", cells={ONE: CELL}, is_compared=True)
THEIRS = Row(title="other", engine="other", cells={ONE: CELL})


def measured(speed: float) -> Measured:
    return Measured(enqueued=10 * speed, done=speed, commits=2, memory=30, worker_cpu=1_200, server_cpu=45)


def line_of(row: Row, *, ours: list[Measured | None], theirs: list[Measured | None]) -> list[str]:
    table = Table(rows=[OURS, THEIRS], versions={"other": "1.2"})
    table.runs["ours", ONE] += ours
    table.runs["other", ONE] += theirs
    line, _ = [line for line in str(table).splitlines() if line.startswith(f"| {row.title}")]
    return [text.strip() for text in line.split("|")[1:-1]]


def test_another_queue_has_the_median_of_the_ratios_of_each_round() -> None:
    ours, theirs = [measured(n) for n in (100, 300, 50)], [measured(n) for n in (1_000, 1_000, 100)]
    assert line_of(THEIRS, ours=ours, theirs=theirs)[:5] == ["other 1.2", "1,000 (0.3)", "", "", "10,000 (0.3)"]
    assert line_of(OURS, ours=ours, theirs=theirs)[:2] == ["ours", "100"]


def test_a_void_run_has_no_speed_and_no_ratio() -> None:
    assert line_of(THEIRS, ours=[measured(1)], theirs=[None])[1] == "void"
    assert line_of(THEIRS, ours=[None], theirs=[measured(7)])[1] == "7"


def test_each_round_runs_every_row_once_and_in_another_order():
    runs = list(order_of_runs(Table(rows=ROWS), rounds=3))
    orders = {tuple(row.title for number, column, row in runs if (number, column) == (n, ONE)) for n in (1, 2, 3)}
    assert [sorted(order) for order in orders] == [sorted(row.title for row in ROWS)] * 3


def test_a_run_is_void_if_the_database_holds_another_number_of_items(
    cluster: Cluster, database: Database, tenants: tuple[str, str], tmp_path: Any
) -> None:
    engine = Engine(program=(), is_left="", counts={"items": ("SELECT count(*) FROM work_item", 1)})
    url = psycopg.conninfo.make_conninfo(cluster.superuser_url, dbname=database.name)
    queue = Queue(engine=engine, url=url, log=tmp_path / "log")
    with queue.counted(CELL):
        enqueue(tenants[0])
        enqueue(tenants[1])
    with pytest.raises(Void, match="3 items instead of 4"), queue.counted(CELL):
        enqueue(tenants[0], "op-2")


def test_a_backlog_is_topped_up_to_its_size_for_the_tenants_in_turn(superuser: Any) -> None:
    for number in range(3):
        add_tenant(tenant_id=f"tenant-{number}")
    top_up(superuser, 4, tenants=1)
    top_up(superuser, 10, tenants=3)
    queued = "SELECT tenant_id, count(*) FROM work_item WHERE state = 'queued' GROUP BY 1 ORDER BY 1"
    assert superuser.execute(queued).fetchall() == [("tenant-0", 6), ("tenant-1", 2), ("tenant-2", 2)]
