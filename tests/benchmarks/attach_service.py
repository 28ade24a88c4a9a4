"""The parts of `make bench-attach` that run beside the release of data format 5: memory, single actions and batches."""

import contextlib
import json
import statistics
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from threading import Thread

import psycopg

from fencewatch.demo import servers
from tests.benchmarks.installations import REDRIVES, VERDICTS, WITH_LOOKUP, Queue, Run, installed
from tests.factories.payment_provider import Server

BASELINE = "035e50c7"
ITEMS, MANY_ITEMS, LOOKED_UP_ITEMS, SINGLE_ACTIONS = 10_000, 100_000, 500, 40
ROUND_TRIP_SECONDS, LOOKUP_SECONDS = 0.02, 0.05
LEAST_SPEED_UP, LEAST_WHEN_FAR, LEAST_WHEN_MANY = 3, 0.5, 0.8
NO_WORSE = 1.05  # two runs of the same code differ by about this much
SLOW_RUN_SECONDS = 60  # a batch that would take many minutes is measured for this long


def memory(server: servers.Postgres) -> list[str]:
    """Returns the target if it is missed."""
    megabytes = {}
    for release in (BASELINE, ""):
        with installed(server, VERDICTS, rows=1_000, release=release) as one:
            megabytes[release], processes = one.idle_memory()
        print(f"  idle memory, {release or 'now'}: {megabytes[release]:.0f} MB in {processes} processes", flush=True)
    return _at_most("idle memory", megabytes[""] / megabytes[BASELINE], NO_WORSE)


def single_actions(server: servers.Postgres) -> list[str]:
    """Returns the missed targets. The two releases take turns, so that a change of the machine's speed hits both."""
    missed = []
    for round_trip in (0, ROUND_TRIP_SECONDS):
        took: dict[str, list[float]] = {BASELINE: [], "": []}
        for release in (BASELINE, "", "", BASELINE):
            with installed(server, VERDICTS, rows=SINGLE_ACTIONS, release=release, round_trip=round_trip) as one:
                took[release] += one.single_verdicts(SINGLE_ACTIONS // 2)
        before, now = (statistics.median(took[release]) * 1000 for release in (BASELINE, ""))
        name = f"one action at a round trip of {round_trip * 1000:.0f} ms"
        print(f"  {name}: {now:.0f} ms; {BASELINE}: {before:.0f} ms", flush=True)
        missed += _at_most(name, now / before, NO_WORSE)
    return missed


def batches(server: servers.Postgres) -> list[str]:
    """Returns the missed targets."""
    missed = []
    for queue in (VERDICTS, REDRIVES):
        name = f"{ITEMS:,} {queue.name}"
        before, now = _run(server, queue, release=BASELINE), _run(server, queue)
        missed += _at_least(name, now.rate / before.rate, LEAST_SPEED_UP)
        missed += _at_most(f"memory during {name}", now.megabytes / before.megabytes, NO_WORSE)
        _run(server, queue, release=BASELINE, round_trip=ROUND_TRIP_SECONDS, seconds=SLOW_RUN_SECONDS)
        far = _run(server, queue, round_trip=ROUND_TRIP_SECONDS)
        missed += _at_least(f"{name} at a distance", far.rate / now.rate, LEAST_WHEN_FAR)
        many = _run(server, queue, rows=MANY_ITEMS)
        missed += _at_least(f"{MANY_ITEMS:,} {queue.name}", many.rate / now.rate, LEAST_WHEN_MANY)
        print(f"  one plain UPDATE of {ITEMS:,} rows: {_plain_rate(server, queue):,.0f} a second\n", flush=True)
    with _slow_provider(server) as url:
        for release in (BASELINE, ""):
            _run(server, WITH_LOOKUP, rows=LOOKED_UP_ITEMS, release=release, seconds=SLOW_RUN_SECONDS, provider=url)
    return missed


def _run(
    server: servers.Postgres,
    queue: Queue,
    *,
    rows: int = ITEMS,
    release: str = "",
    round_trip: float = 0,
    seconds: int | None = None,
    provider: str = "",
) -> Run:
    with installed(server, queue, rows=rows, release=release, round_trip=round_trip, provider=provider) as one:
        run = one.batch(seconds=seconds)
    where = f" at a round trip of {round_trip * 1000:.0f} ms" if round_trip else ""
    print(
        f"  {rows:,} {queue.name}{where}, {release or 'now'}: {run.rate:.1f} a second after the first three;"
        f" {len(run.writes):,} written {run.writes[-1]:.0f} s after the start; at most {run.megabytes:.0f} MB",
        flush=True,
    )
    if seconds is None and len(run.writes) != rows:
        raise SystemExit("The batch has not written each row once.")
    return run


def _plain_rate(server: servers.Postgres, queue: Queue) -> float:
    with psycopg.connect(server.url(), autocommit=True) as theirs:
        queue.create(theirs, ITEMS)
        began = time.monotonic()
        return theirs.execute(queue.plain_update).rowcount / (time.monotonic() - began)


@contextlib.contextmanager
def _slow_provider(server: servers.Postgres) -> Iterator[str]:
    """The URL of a provider that has a payment for each row that has succeeded, and takes its time to say so."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            time.sleep(LOOKUP_SECONDS)  # the provider's response time, which this run measures against
            payment = {"id": self.path.rpartition("/")[2], "status": "paid"}
            statement = "SELECT FROM work_item WHERE operation_id = %s AND state = 'succeeded'"
            is_paid = theirs.execute(statement, [payment["id"]]).rowcount
            status, reply = (200, payment) if is_paid else (404, {"error": "no payment"})
            body = json.dumps(reply).encode()
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    with psycopg.connect(server.url(), autocommit=True) as theirs, Server(("127.0.0.1", 0), Handler) as provider:
        Thread(target=provider.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{provider.server_port}"
        provider.shutdown()


def _at_least(name: str, ratio: float, limit: float) -> list[str]:
    print(f"    {name}: {ratio:.2f} times (at least {limit})", flush=True)
    return [name] if ratio < limit else []


def _at_most(name: str, ratio: float, limit: float) -> list[str]:
    print(f"    {name}: {ratio:.2f} times (at most {limit})", flush=True)
    return [name] if ratio > limit else []
