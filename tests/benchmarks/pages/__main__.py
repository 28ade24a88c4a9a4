"""The command behind `make bench-pages`: it measures the pages at several sizes and in a crowd. See docs/reference/performance.md."""

import argparse
import os
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any, TextIO

import psycopg

from fencewatch.demo import servers
from tests.benchmarks.load.queue import Queue
from tests.benchmarks.pages import crowd, data, sizes
from tests.benchmarks.pages.site import served
from tests.benchmarks.server import FOLDER, SETTINGS, machine

FINISHED, FEW, STUCK, OPEN = 1_000_000, 100, 150_000, 20_000
LOG = FOLDER / "pages.log"
# An unknown item with a history, whose settle time is over.
ITEM = """
SELECT encode(op_digest, 'hex') FROM work_item
 WHERE state = 'unknown' AND NOT closed AND tenant_id = %s AND job_type = 'payout.send'
   AND updated_at < now() - '1 hour'::interval
 ORDER BY updated_at DESC LIMIT 1
"""


def main() -> int:
    parser = argparse.ArgumentParser(prog="make bench-pages")
    parser.add_argument("--only", choices=["sizes", "crowd"], help="only the timings of the pages, or only the crowd")
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument(
        "--share", type=float, default=1, help="the share of finished and stuck items, for a quick look"
    )
    parser.add_argument("--seconds", type=int, default=120, help="how long the crowd looks")
    options = parser.parse_args()
    out = os.fdopen(os.dup(1), "w", buffering=1)  # the engine's program sends all other output to the errors
    servers.erase_postgres(folder=FOLDER / "pages")
    server = servers.start_postgres(folder=FOLDER / "pages", settings=SETTINGS)
    try:
        print(machine(server), file=out)
        sessions = _set_up(server)
        _copy(server, "finished", of="empty", finished=int(FINISHED * options.share))
        missed = [] if options.only == "sizes" else _crowd(server, sessions, options, out)
        missed += [] if options.only == "crowd" else _sizes(server, sessions, options, out)
    finally:
        server.stop()
        servers.erase_postgres(folder=FOLDER / "pages")
    print("", *(f"missed: {line}" for line in missed), sep="\n", file=out)
    return 1 if missed else 0


def _sizes(server: servers.Postgres, sessions: Mapping[str, str], options: Any, out: TextIO) -> list[str]:
    rows, stuck = int(FINISHED * options.share), int(STUCK * options.share)
    titles = dict(zip(sizes.SIZES, (f"{rows / 1e6:g} M", f"{rows / 1e5:g} M", f"{stuck:,} stuck"), strict=True))
    items = {
        sizes.SMALL: _copy(server, sizes.SMALL, of="finished", each=FEW),
        sizes.STUCK: _copy(server, sizes.STUCK, of="finished", each=stuck),
        sizes.LARGE: _copy(server, sizes.LARGE, of="empty", finished=10 * rows, each=FEW),
    }
    missed = []
    for title, shared in (("warm cache", "1000"), ("cold cache", "0")):
        settings = {"FENCEWATCH_WEB_PROCESSES": "1", "FENCEWATCH_SHARED_MILLISECONDS": shared}
        with ExitStack() as stack:
            ports = {size: stack.enter_context(served(size, log=LOG, settings=settings)) for size in sizes.SIZES}
            for person in (data.EVERY_TENANT, data.ONE_TENANT):
                times = sizes.measure(ports, items=items, session=sessions[person], rounds=options.rounds)
                print(f"\nA person who sees {person}, {title}:\n\n{sizes.table(times, titles=titles)}", file=out)
                missed += [f"{person}, {title}, {line}" for line in sizes.misses(times, is_shared=shared != "0")]
    return missed


def _crowd(server: servers.Postgres, sessions: Mapping[str, str], options: Any, out: TextIO) -> list[str]:
    _copy(server, "crowd", of="finished", each=OPEN // len(data.OPEN_STATES))
    queue = Queue(url=server.url(database="crowd"), log=LOG)
    with served("crowd", log=LOG, settings={}) as port:
        found = crowd.measure(port, queue, sessions=sessions, seconds=options.seconds)
    print(f"\n{OPEN:,} open items, {found}", file=out)
    return list(found.misses())


def _set_up(server: servers.Postgres) -> dict[str, str]:
    """Install Fencewatch in the database `empty`. Returns the session of each person."""
    with psycopg.connect(server.url(), autocommit=True) as superuser:
        superuser.execute("CREATE DATABASE empty TEMPLATE template0")
    LOG.write_text("")
    os.environ |= {
        "BENCH_DATABASE_URL": server.url(database="empty"),
        "FENCEWATCH_POOL_SIZE": "0",
        "FENCEWATCH_STATIC_ROOT": str(FOLDER / "static"),
    }
    from tests.benchmarks.load import engine

    engine.set_up()
    engine.prepare()
    engine.call_command("collectstatic", interactive=False, verbosity=0)
    sessions = data.add_people()
    engine.connections.close_all()
    return sessions


def _copy(server: servers.Postgres, name: str, *, of: str, finished: int = 0, each: int = 0) -> str:
    """Copy a database, and add finished items and so many in each other state. Returns the digest of an unknown one."""
    print(f"filling the database `{name}`", file=sys.stderr)
    with psycopg.connect(server.url(), autocommit=True) as superuser:
        superuser.execute(f'CREATE DATABASE "{name}" TEMPLATE "{of}" STRATEGY file_copy'.encode())
        superuser.execute(f'REVOKE TEMPORARY ON DATABASE "{name}" FROM PUBLIC'.encode())
    with psycopg.connect(server.url(database=name), autocommit=True, options="-c search_path=fencewatch") as superuser:
        superuser.execute("UPDATE epoch SET identity = database_identity()")  # a copy would be suspended
        data.add_items(superuser, finished=finished, each=each)
        superuser.execute("CHECKPOINT")
        return str((superuser.execute(ITEM, [data.TENANTS[0]]).fetchone() or ("",))[0])


if __name__ == "__main__":
    sys.exit(main())
