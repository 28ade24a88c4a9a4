"""The part of `make bench` that measures fairness: single jobs of other tenants, while a worker works on a backlog."""

import math
import statistics
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from tests.benchmarks.cells import ENGINES, SINGLES, Cell, Engine, Row
from tests.benchmarks.runs import Beside, Queue
from tests.benchmarks.table import markdown, percentiles

TENANTS = 1_000
COLUMN = "tenants"
HEAD = ("with a backlog", "jobs/s", "CPU per job, µs: worker + PostgreSQL", "another tenant: enqueue to start, ms")
STEP = 10_000  # items per statement
LONG_AGO = -1e9  # the `at` of the backlog's payloads, which tells their waits from those of the single jobs
ENQUEUE = """
SELECT count(*)
  FROM (SELECT array_agg('tenant-' || n %% %(tenants)s) AS tenants, array_agg(o.id) AS operations,
               array_agg(sha256(o.body)) AS hashes, array_agg('backfill/' || %(run)s || '/' || o.id) AS refs,
               array_agg('bench.shared'::text) AS types, array_agg(o.body) AS bodies
          FROM generate_series(1, %(items)s) n,
               LATERAL (SELECT %(run)s || '-' || lpad(n::text, 8, '0') AS id,
                               convert_to(format('{"version": 1, "at": %%s, "text": "%%s"}', %(at)s::bigint,
                                                 repeat(md5(%(run)s || n), 8)), 'UTF8') AS body) o) a,
       fencewatch.enqueue_items(a.tenants, a.operations, a.hashes, a.refs, a.types, bodies => a.bodies)
"""


def top_up(superuser: Any, rows: int, *, tenants: int) -> None:
    """Enqueue items for the first `tenants` tenants in turn, until `rows` items are queued."""
    (queued,) = superuser.execute("SELECT count(*) FROM work_item WHERE state = 'queued'").fetchone()
    superuser.execute("SET SESSION AUTHORIZATION fencewatch_worker")
    for first in range(queued, rows, STEP):
        values = {"tenants": tenants, "items": min(STEP, rows - first), "run": f"{time.time_ns():016x}", "at": LONG_AGO}
        superuser.execute(ENQUEUE, values)
    superuser.execute("RESET SESSION AUTHORIZATION")


def _engine(*, tenants: int, with_backlog: int) -> Engine:
    return Engine(
        program=("env", f"BENCH_TENANTS={tenants}", ".venv/bin/python", "-m", "tests.benchmarks.engines.tenants"),
        fill=partial(top_up, tenants=with_backlog),
        is_left=ENGINES["fencewatch"].is_left,
        counts={
            "succeeded items": ENGINES["fencewatch"].counts["succeeded items"],
            "completions in the history": ("SELECT count(*) FROM work_event WHERE verb = 'complete'", 1),
        },
    )


def _row(title: str, engine: str, task: str = "nothing", **variables: str) -> Row:
    return Row(title=title, engine=engine, cells={COLUMN: Cell(task=task, jobs=SINGLES.jobs, variables=variables)})


ALONE = _row("one tenant", "one-tenant")
SATURATED = _row(f"{TENANTS:,} tenants, backlog of one", "one-backlog")
BUSY = _row(f"{TENANTS:,} tenants, backlog of one, 50 ms calls in all slots", "one-backlog", "call")
SPREAD = _row(f"{TENANTS:,} tenants, backlog spread over all", "all-backlogs")
FLOOR = _row("floor: an idle worker beside the backlog of one", "one-backlog", BENCH_JOB_TYPE="bench.single")
ROWS = [ALONE, SATURATED, SPREAD, BUSY, FLOOR]
WITH_LATENCY = (SATURATED, BUSY, FLOOR)  # in the other rows, the single jobs queue behind their tenant's backlog


@dataclass(frozen=True, kw_only=True)
class Fairness:
    """The results of each round so far, by the title of the row. Each run starts with `backlog` queued items."""

    rows: Sequence[Row]
    backlog: int
    versions: dict[str, str] = field(default_factory=dict)
    runs: dict[str, list[Beside]] = field(default_factory=lambda: defaultdict(list))

    columns = (COLUMN,)
    engines = {
        ALONE.engine: _engine(tenants=1, with_backlog=1),
        SATURATED.engine: _engine(tenants=TENANTS, with_backlog=1),
        SPREAD.engine: _engine(tenants=TENANTS, with_backlog=TENANTS),
    }

    def add(self, row: Row, column: str, queue: Queue, *, share: float) -> None:
        """Measure one row. Raises: Void."""
        self.runs[row.title].append(
            queue.beside_backlog(
                row.cells[column],
                backlog=self.backlog,
                longest_wait=-LONG_AGO / 2,
                awaits_singles=row in WITH_LATENCY,
            )
        )

    def speeds(self, row: Row) -> list[float]:
        return [run.done for run in self.runs[row.title]]

    def waits(self, row: Row) -> list[float]:
        """Return how many seconds each single job waited; infinity for one that did not start."""
        jobs = row.cells[COLUMN].jobs
        return [wait for run in self.runs[row.title] for wait in (*run.waits, *[math.inf] * (jobs - len(run.waits)))]

    def __str__(self) -> str:
        return markdown(HEAD, [self._line(row) for row in self.rows])

    def _line(self, row: Row) -> tuple[str, ...]:
        if not (runs := self.runs[row.title]):
            return (row.title, "void", "", "")
        done, worker, server = (
            statistics.median(getattr(run, name) for run in runs) for name in ("done", "worker_cpu", "server_cpu")
        )
        waited = percentiles(self.waits(row)) if row in WITH_LATENCY else ""
        return (row.title, f"{done:,.0f}", f"{worker:,.0f} + {server:,.0f}", waited)
