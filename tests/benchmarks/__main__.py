"""The command behind `make bench`: it measures Fencewatch and other queues in turn. See docs/reference/performance.md."""

import argparse
import os
import platform
import random
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import product
from pathlib import Path
from typing import Protocol

import psycopg

from fencewatch.demo import servers
from tests.benchmarks import fairness, project, targets
from tests.benchmarks.cells import ENGINES, ROOT, ROWS, Engine, Row
from tests.benchmarks.runs import Queue, Void
from tests.benchmarks.table import Table

FOLDER = ROOT / ".test" / "bench"  # on disk, like a server in production
SETTINGS = {"shared_buffers": "1GB", "max_wal_size": "8GB"}
SHOWN = ("fsync", "synchronous_commit", *SETTINGS)


class Part(Protocol):
    """One table of results."""

    rows: Sequence[Row]
    columns: Sequence[str]
    engines: Mapping[str, Engine]
    versions: dict[str, str]

    def add(self, row: Row, column: str, queue: Queue, *, share: float) -> None:
        """Measure one cell. Raises: Void."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="make bench", epilog="Ctrl-C ends it early, with what was measured so far.")
    parser.add_argument("--only", nargs="+", default=[""], help="rows whose title contains one of these words")
    parser.add_argument("--columns", nargs="+", default=[""], help="workloads: 1, 4, 50, idle, project or tenants")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--share", type=float, default=1, help="the share of the jobs of each run, for a quick look")
    parser.add_argument("--finished", type=int, default=1_000_000, help="how many finished jobs there are at the start")
    parser.add_argument("--backlog", type=int, default=1_000_000, help="how many items are queued, for `tenants`")
    options = parser.parse_args()
    table = Table(rows=_chosen(ROWS, options))
    shop = project.Project(rows=_chosen(project.ROWS, options))
    tenants = fairness.Fairness(rows=_chosen(fairness.ROWS, options), backlog=options.backlog)
    voids: list[str] = []
    with suppress(KeyboardInterrupt):
        for part, rows in ((table, options.finished), (shop, 0), (tenants, options.backlog)):
            if part.rows:
                with _server() as server:
                    print(f"{machine(server)}\n", flush=True)
                    try:
                        voids += _measure(part, server, options, rows=rows)
                    finally:
                        print(f"{part}\n", flush=True)
    found = targets.targets(table, shop, tenants)
    failures = [*voids, *targets.failures(found, **{name: getattr(options, name) for name in targets.FULL_SIZE})]
    print(targets.report(found), "", *failures, sep="\n")
    return 1 if failures else 0


def _chosen(rows: Sequence[Row], options: argparse.Namespace) -> list[Row]:
    return [
        row
        for row in rows
        if any(word.lower() in row.title.lower() for word in options.only)
        and any(column.startswith(tuple(options.columns)) for column in row.cells)
    ]


@contextmanager
def _server() -> Iterator[servers.Postgres]:
    """Start a new server, so that no part pays for the vacuums and checkpoints of another."""
    server = servers.start_postgres(folder=FOLDER / "postgres", settings=SETTINGS)
    try:
        yield server
    finally:
        server.stop()
        servers.erase_postgres(folder=FOLDER / "postgres")


def _measure(part: Part, server: servers.Postgres, options: argparse.Namespace, *, rows: int) -> Iterator[str]:
    """Measure all cells, with so many `rows` in each queue at the start. Yield a line for each void run.

    All queues take turns for each column, so that other load on the machine slows all of them.
    """
    queues: dict[str, Queue] = {}
    began = time.monotonic()

    def prepare(names: Sequence[str]) -> None:
        with ThreadPoolExecutor(os.cpu_count()) as threads:
            fills = []
            for name in names:  # one by one, because they may change the same roles
                queues[name] = _queue(name, server, engines=part.engines)
                part.versions[name] = queues[name].install()
                fills.append(threads.submit(queues[name].fill, rows=rows))
            for fill in fills:
                fill.result()

    for number, column, row in order_of_runs(part, rounds=options.rounds):
        if column not in row.cells or not column.startswith(tuple(options.columns)):
            continue
        try:
            prepare([name for name in dict.fromkeys(each.engine for each in part.rows) if name not in queues])
            part.add(row, column, queues[row.engine], share=options.share)
        except Void as why:
            yield f"void: round {number}, {column}, {row.title}: {why}"
            queues.pop(row.engine, None)  # jobs that are left would disturb the next run
        print(f"{time.monotonic() - began:4.0f} s: round {number}, {column}, {row.title}", file=sys.stderr)


def order_of_runs(part: Part, *, rounds: int) -> Iterator[tuple[int, str, Row]]:
    """Yield the round, column and row of each run. Rows are shuffled, because a run depends on those just before it."""
    for number, column in product(range(1, rounds + 1), part.columns):
        for row in random.Random(f"{number} {column}").sample(part.rows, len(part.rows)):
            yield number, column, row


def _queue(name: str, server: servers.Postgres, *, engines: Mapping[str, Engine] = ENGINES) -> Queue:
    with psycopg.connect(server.url(), autocommit=True) as superuser:
        superuser.execute(f'DROP DATABASE IF EXISTS "{name}" WITH (FORCE)'.encode())
        superuser.execute(f'CREATE DATABASE "{name}" TEMPLATE template0'.encode())
    return Queue(engine=engines[name], url=server.url(database=name), log=FOLDER / f"{name}.log")


def machine(server: servers.Postgres) -> str:
    models = [
        line.partition(": ")[2] for line in Path("/proc/cpuinfo").read_text().splitlines() if "model name" in line
    ]
    with psycopg.connect(server.url()) as superuser:
        settings = [f"{name} {superuser.execute(f'SHOW {name}'.encode()).fetchone()[0]}" for name in SHOWN]
        version = superuser.execute("SHOW server_version").fetchone()[0]
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return (
        f"{models[0] if models else platform.machine()}, {os.cpu_count()} cores, {memory:.0f} GB;"
        f" load at the start {os.getloadavg()[0]:.1f}. Python {platform.python_version()}."
        f" PostgreSQL {version}: {', '.join(settings)}."
    )


if __name__ == "__main__":
    sys.exit(main())
