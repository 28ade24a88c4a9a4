"""The part of `make bench` that measures an ordinary Django project: a job that reads one row, and a view that enqueues it."""

import statistics
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from tests.benchmarks.cells import ENGINES, Cell, Engine, Row
from tests.benchmarks.runs import Measured, Queue
from tests.benchmarks.table import markdown

HEAD = ("in a Django project", "jobs/s", "CPU per job, µs: worker + PostgreSQL", "memory, MB", "view, ms")
PERSISTENT = {"BENCH_CONN_MAX_AGE": "60"}


def _program(queue: str, environment: str) -> tuple[str, ...]:
    return ("env", f"BENCH_QUEUE={queue}", f"{environment}/bin/python", "-m", "tests.benchmarks.shop")


PROJECTS = {
    "shop-fencewatch": replace(
        ENGINES["fencewatch"],
        program=_program("fencewatch", ".venv"),
        is_left=ENGINES["fencewatch"].is_left.replace("bench.", "shop."),
    ),
    "shop-procrastinate": replace(ENGINES["procrastinate"], program=_program("procrastinate", ".venv-peers")),
    "shop-django-tasks-db": Engine(
        program=_program("django-tasks-db", ".venv-peers"),
        is_left="SELECT EXISTS (SELECT FROM django_tasks_database_dbtaskresult WHERE status IN ('READY', 'RUNNING'))",
        counts={
            "successful tasks": (
                "SELECT count(*) FROM django_tasks_database_dbtaskresult WHERE status = 'SUCCESSFUL'",
                1,
            )
        },
    ),
}


def _row(queue: str, setting: str, *, jobs: int, task: str = "default", requests: int = 0) -> Row:
    cell = Cell(task=task, jobs=jobs, requests=requests, variables=PERSISTENT if "CONN_MAX_AGE" in setting else {})
    return Row(title=f"{queue}, {setting}", engine=f"shop-{queue.lower()}", cells={"project": cell})


ROWS = [
    _row("Fencewatch", "default settings (concurrency 50)", jobs=1_000, requests=150),
    _row("procrastinate", "default settings (concurrency 1)", jobs=300, requests=150),
    _row("django-tasks-db", "default settings (one job at a time)", jobs=200, requests=150),
    _row("Fencewatch", "concurrency 1", task="1", jobs=300),
    _row("procrastinate", "concurrency 50", task="50", jobs=500),
    _row("Fencewatch", "`CONN_MAX_AGE` 60", jobs=3_000, requests=500),
    _row("procrastinate", "`CONN_MAX_AGE` 60, concurrency 50", task="50", jobs=1_200, requests=500),
    _row("django-tasks-db", "`CONN_MAX_AGE` 60", jobs=700, requests=500),
]


@dataclass(frozen=True, kw_only=True)
class Project:
    """The results of each round so far, by the title of the row."""

    rows: Sequence[Row]
    versions: dict[str, str] = field(default_factory=dict)
    runs: dict[str, list[Measured]] = field(default_factory=lambda: defaultdict(list))

    columns = ("project",)
    engines = PROJECTS

    def add(self, row: Row, column: str, queue: Queue, *, share: float) -> None:
        """Measure one row. Raises: Void."""
        self.runs[row.title].append(queue.drain(row.cells[column].scaled(share), processes=1))

    def __str__(self) -> str:
        versions = ", ".join(f"{name.removeprefix('shop-')} {version}" for name, version in self.versions.items())
        return f"{markdown(HEAD, [self._line(row) for row in self.rows])}\n\nVersions: {versions}."

    def _line(self, row: Row) -> tuple[str, ...]:
        if not (runs := self.runs[row.title]):
            return (row.title, "void", "", "", "")
        done, worker, server, memory = (
            statistics.median(getattr(run, name) for run in runs)
            for name in ("done", "worker_cpu", "server_cpu", "memory")
        )
        responses = [seconds for run in runs for seconds in run.responses]
        view = f"{statistics.median(responses) * 1000:.2f}" if responses else ""
        return (row.title, f"{done:,.0f}", f"{worker:,.0f} + {server:,.0f}", f"{memory:.0f}", view)
