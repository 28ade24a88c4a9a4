"""The command behind `make bench`: it measures Fencewatch and other queues in turn. See docs/reference/performance.md."""

import argparse
import os
import platform
import sys
from collections.abc import Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path

import psycopg

from fencewatch.demo import servers
from tests.benchmarks.cells import ENGINES, PROCESSES, ROOT, ROWS, Row
from tests.benchmarks.runs import Queue, Void
from tests.benchmarks.table import Table

FOLDER = ROOT / ".test" / "bench"  # on disk, like a server in production
SETTINGS = {"shared_buffers": "1GB", "max_wal_size": "8GB"}
SHOWN = ("fsync", "synchronous_commit", *SETTINGS)


def main() -> int:
    parser = argparse.ArgumentParser(prog="make bench", epilog="Ctrl-C ends it early, with what was measured so far.")
    parser.add_argument("--only", nargs="+", default=[""], help="rows whose title contains one of these words")
    parser.add_argument("--columns", nargs="+", default=[""], help="columns whose title starts with one of these")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--share", type=float, default=1, help="the share of the jobs of each run, for a quick look")
    parser.add_argument("--finished", type=int, default=1_000_000, help="how many finished jobs there are at the start")
    options = parser.parse_args()
    server = servers.start_postgres(folder=FOLDER / "postgres", settings=SETTINGS)
    try:
        print(machine(server), flush=True)
        table = Table(rows=[row for row in ROWS if _is_chosen(row, options.only)])
        with suppress(KeyboardInterrupt):
            _measure(table, server, options)
    finally:
        server.stop()
        servers.erase_postgres(folder=FOLDER / "postgres")
    print(f"\n{table}\n", *table.voids, sep="\n")
    return 1 if table.voids else 0


def _is_chosen(row: Row, words: Sequence[str]) -> bool:
    return any(word.lower() in row.title.lower() for word in words)


def _measure(table: Table, server: servers.Postgres, options: argparse.Namespace) -> None:
    """All queues take turns for each column, so that other load on the machine slows all of them."""
    queues: dict[str, Queue] = {}
    for number, column, row in product(range(1, options.rounds + 1), PROCESSES, table.rows):
        if column not in row.cells or not column.startswith(tuple(options.columns)):
            continue
        if row.engine not in queues:
            queues[row.engine] = _queue(row.engine, server)
            table.versions[row.engine] = queues[row.engine].prepare(finished=options.finished)
        try:
            table.add(row, column, queues[row.engine], share=options.share)
        except Void as why:
            table.voids.append(f"void: round {number}, {column}, {row.title}: {why}")
            del queues[row.engine]  # jobs that are left would disturb the next run
        print(f"round {number}, {column}, {row.title}", file=sys.stderr)


def _queue(name: str, server: servers.Postgres) -> Queue:
    with psycopg.connect(server.url(), autocommit=True) as superuser:
        superuser.execute(f'DROP DATABASE IF EXISTS "{name}" WITH (FORCE)'.encode())
        superuser.execute(f'CREATE DATABASE "{name}" TEMPLATE template0'.encode())
    return Queue(engine=ENGINES[name], url=server.url(database=name), log=FOLDER / f"{name}.log")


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
