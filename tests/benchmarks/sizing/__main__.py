"""The command behind `make sizing`: it measures what one item costs, and prints the tables of docs/scale/sizing.md."""

import argparse
import json
import os
import sys

import psycopg

from fencewatch.demo import servers
from tests.benchmarks.load.queue import Queue
from tests.benchmarks.server import FOLDER, SETTINGS, Void, machine
from tests.benchmarks.sizing import life
from tests.benchmarks.sizing.tables import tables

SMALLEST = life.STEP * life.VACUUMS
# No checkpoint but those of the measurement, and the WAL stays until it has been read.
SERVER = SETTINGS | {"checkpoint_timeout": "1d", "max_wal_size": "64GB", "wal_keep_size": "64GB"}


def main() -> int:
    parser = argparse.ArgumentParser(prog="make sizing")
    parser.add_argument("--sizes", type=int, nargs="+", default=[10_000, 100_000, 1_000_000], help="items in the table")
    sizes = sorted(parser.parse_args().sizes)
    if any(size < 1 or size % SMALLEST for size in sizes):
        parser.error(f"Give sizes that are multiples of {SMALLEST}.")
    os.environ["FENCEWATCH_PROVE_EVERY_SECONDS"] = "3600"  # checks of readiness would call the handlers too
    server = servers.start_postgres(folder=FOLDER / "sizing", settings=SERVER)
    measured = {}
    try:
        print(machine(server), flush=True)
        for size in sizes:
            figures = life.measure(server, _new_queue(server), size=size)
            measured[size] = {name: round(value, 2) for name, value in figures.items()}
            (FOLDER / "sizing.json").write_text(json.dumps(measured, indent=1) + "\n")
            print(f"{size:,} items are measured; load {os.getloadavg()[0]:.1f}", flush=True)
    except Void as why:
        print(f"void: {why}", file=sys.stderr)
        return 1
    finally:
        server.stop()
        servers.erase_postgres(folder=FOLDER / "sizing")
    print("", *tables(measured), sep="\n\n")
    return 0


def _new_queue(server: servers.Postgres) -> Queue:
    with psycopg.connect(server.url(), autocommit=True) as superuser:
        superuser.execute("DROP DATABASE IF EXISTS fencewatch WITH (FORCE)")
        superuser.execute("CREATE DATABASE fencewatch TEMPLATE template0")
    return Queue(url=server.url(database="fencewatch"), log=FOLDER / "sizing.log")


if __name__ == "__main__":
    sys.exit(main())
