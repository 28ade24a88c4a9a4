"""What `make bench` compares: the queues, and the rows and columns of its table."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from tests.factories import many_items

ROOT = Path(__file__).parents[2]
NODE = "requirements/node_modules/.bin/node"


@dataclass(frozen=True, kw_only=True)
class Engine:
    """A queue.

    `fill`: adds a number of finished jobs, if the queue keeps them.
    `is_left`: SQL that says whether any job is unfinished.
    `counts`: by what a person calls it, SQL that counts something, and how much of it each job adds.
    """

    program: tuple[str, ...]
    is_left: str
    counts: Mapping[str, tuple[str, int]]
    fill: Callable[[Any, int], None] = lambda superuser, rows: None


@dataclass(frozen=True, kw_only=True)
class Cell:
    """One measurement: which task, and how many jobs. A run should last some seconds.

    `requests`: how many of the jobs a view enqueues, one in each request.
    `variables`: environment variables for the queue's program.
    """

    task: str
    jobs: int
    requests: int = 0
    variables: Mapping[str, str] = field(default_factory=dict)

    def scaled(self, share: float) -> "Cell":
        return replace(self, jobs=max(int(self.jobs * share), 1), requests=int(self.requests * share))


@dataclass(frozen=True, kw_only=True)
class Row:
    """One row of the table. The speed of each other queue is compared with the rows that `is_compared` marks."""

    title: str
    engine: str
    cells: Mapping[str, Cell]
    is_compared: bool = field(default=False)


ONE, FOUR, CALLS, IDLE = "1 process", "4 processes", "50 ms calls, 1 process", "idle: enqueue to start"
PROCESSES = {ONE: 1, FOUR: 4, CALLS: 1, IDLE: 1}
SINGLES = Cell(task="nothing", jobs=200)


def _insert(sql: str, superuser: Any, rows: int) -> None:
    superuser.execute(sql, {"rows": rows, "payload": '{"version": 1, "text": "%s"}' % ("x" * 272)})


def _python(name: str) -> tuple[str, ...]:
    return (".venv-peers/bin/python", "-m", f"tests.benchmarks.engines.{name}")


def _node(name: str) -> tuple[str, ...]:
    return (NODE, f"tests/benchmarks/engines/{name}.mjs")


ENGINES = {
    "fencewatch": Engine(
        program=(".venv/bin/python", "-m", "tests.benchmarks.engines.fencewatch"),
        # One of 13 of these rows is not finished. They have a job type that no worker serves here.
        fill=lambda superuser, rows: many_items.fill(superuser, rows=rows * 13 // 12),
        is_left="SELECT EXISTS (SELECT FROM work_item WHERE job_type LIKE 'bench.%' AND state = 'queued')"
        " OR EXISTS (SELECT FROM work_item WHERE job_type LIKE 'bench.%' AND state = 'claimed' AND attempts > 0)",
        counts={
            "succeeded items": ("SELECT count(*) FROM work_item WHERE state = 'succeeded'", 1),
            "entries of the history": ("SELECT count(*) FROM work_event WHERE verb IN ('enqueue', 'complete')", 2),
        },
    ),
    "procrastinate": Engine(
        program=_python("procrastinate"),
        fill=partial(
            _insert,
            "INSERT INTO procrastinate_jobs (queue_name, task_name, args, status, attempts)"
            " SELECT 'default', 'nothing', %(payload)s::jsonb, 'succeeded', 1 FROM generate_series(1, %(rows)s)",
        ),
        is_left="SELECT EXISTS (SELECT FROM procrastinate_jobs WHERE status IN ('todo', 'doing'))",
        counts={"succeeded jobs": ("SELECT count(*) FROM procrastinate_jobs WHERE status = 'succeeded'", 1)},
    ),
    "oban": Engine(
        program=_python("oban"),
        fill=partial(
            _insert,
            "INSERT INTO oban_jobs (queue, worker, args, state, attempt, completed_at)"
            " SELECT 'nothing', 'Task', %(payload)s::jsonb, 'completed', 1, timezone('UTC', now())"
            " FROM generate_series(1, %(rows)s)",
        ),
        is_left="SELECT EXISTS (SELECT FROM oban_jobs WHERE state IN ('available', 'executing'))",
        counts={"completed jobs": ("SELECT count(*) FROM oban_jobs WHERE state = 'completed'", 1)},
    ),
    "chancy": Engine(
        program=_python("chancy"),
        fill=partial(
            _insert,
            "INSERT INTO chancy_jobs (id, queue, func, kwargs, state, attempts, started_at, completed_at)"
            " SELECT gen_random_uuid(), 'nothing', 'nothing', %(payload)s::json, 'succeeded', 1, now(), now()"
            " FROM generate_series(1, %(rows)s)",
        ),
        is_left="SELECT EXISTS (SELECT FROM chancy_jobs WHERE state IN ('pending', 'running'))",
        counts={"succeeded jobs": ("SELECT count(*) FROM chancy_jobs WHERE state = 'succeeded'", 1)},
    ),
    "pgqueuer": Engine(
        program=_python("pgqueuer"),
        is_left="SELECT EXISTS (SELECT FROM pgqueuer)",
        counts={"jobs left": ("SELECT count(*) FROM pgqueuer", 0)},
    ),
    "pg-boss": Engine(
        program=_node("pg-boss"),
        fill=partial(
            _insert,
            "INSERT INTO pgboss.job (name, data, state, started_on, completed_on)"
            " SELECT 'nothing', %(payload)s::jsonb, 'completed', now(), now() FROM generate_series(1, %(rows)s)",
        ),
        is_left="SELECT EXISTS (SELECT FROM pgboss.job WHERE state < 'completed')",
        counts={"completed jobs": ("SELECT count(*) FROM pgboss.job WHERE state = 'completed'", 1)},
    ),
    "graphile-worker": Engine(
        program=_node("graphile-worker"),
        is_left="SELECT EXISTS (SELECT FROM graphile_worker._private_jobs)",
        counts={"jobs left": ("SELECT count(*) FROM graphile_worker._private_jobs", 0)},
    ),
}


def _peer(engine: str, *, one: int, four: int, calls: int) -> Row:
    return Row(
        title=engine,
        engine=engine,
        cells={
            ONE: Cell(task="nothing", jobs=one),
            FOUR: Cell(task="nothing", jobs=four),
            CALLS: Cell(task="call", jobs=calls),
            IDLE: SINGLES,
        },
    )


def _ours(title: str, task: str, *, one: int, four: int, **more: Cell) -> Row:
    return Row(
        title=f"Fencewatch, {title}",
        engine="fencewatch",
        cells={ONE: Cell(task=task, jobs=one), FOUR: Cell(task=task, jobs=four)} | more,
        is_compared=task in {"c", "e"},
    )


ROWS = [
    _ours(
        "type C",
        "c",
        one=40_000,
        four=50_000,
        **{CALLS: Cell(task="call", jobs=15_000), IDLE: Cell(task="c", jobs=SINGLES.jobs)},
    ),
    _ours("type B", "b", one=40_000, four=50_000),
    _ours("harmless", "e", one=70_000, four=70_000),
    _ours("type A", "a", one=4_000, four=6_000),
    _ours("type A, together", "together", one=40_000, four=50_000),
    Row(title="Fencewatch, type C, threads", engine="fencewatch", cells={CALLS: Cell(task="thread", jobs=4_000)}),
    Row(
        title="floor, type C",
        engine="fencewatch",
        cells={
            ONE: Cell(task="c-floor", jobs=40_000),
            FOUR: Cell(task="c-floor", jobs=50_000),
            IDLE: Cell(task="c-idle-floor", jobs=SINGLES.jobs),
        },
    ),
    Row(title="floor, type A", engine="fencewatch", cells={ONE: Cell(task="a-floor", jobs=4_000)}),
    _peer("procrastinate", one=2_000, four=3_000, calls=2_000),
    _peer("oban", one=10_000, four=20_000, calls=8_000),
    _peer("chancy", one=10_000, four=20_000, calls=8_000),
    _peer("pgqueuer", one=40_000, four=60_000, calls=20_000),
    _peer("pg-boss", one=60_000, four=60_000, calls=20_000),
    _peer("graphile-worker", one=100_000, four=100_000, calls=20_000),
]
