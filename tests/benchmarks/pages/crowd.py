"""An outage: many people look at the pages, while a producer and a worker go on at a steady rate."""

import random
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from statistics import median, quantiles

from tests.benchmarks.load.queue import Queue
from tests.benchmarks.pages.data import EVERY_TENANT
from tests.benchmarks.pages.site import ask

CLIENTS, JOBS_A_SECOND = 50, 1_000
POLL_SECONDS = 5  # unlike a browser, a client never asks less often
CLICK_EVERY = 6  # polls; then it loads another page
ADDRESSES = ("/", "/", "/", "/work/", "/work/?state=unknown&order=oldest", "/work/?stalled=yes", "/inbox/")
P95_AT_MOST = 300  # milliseconds
BEHIND_AT_MOST = 1.0  # seconds


@dataclass(frozen=True, kw_only=True)
class Crowd:
    """`answers`: milliseconds from when each request was due. `waits`: seconds from when each job was due to its start."""

    answers: Sequence[float]
    waits: Sequence[float]

    def __str__(self) -> str:
        tenth = len(self.waits) // 10
        return (
            f"{CLIENTS} clients, {len(self.answers):,} answers: median {median(self.answers):.0f} ms,"
            f" p95 {_percentile(self.answers, 95):.0f} ms, longest {max(self.answers):.0f} ms.\n"
            f"{len(self.waits):,} jobs at {JOBS_A_SECOND:,} a second started after {1000 * median(self.waits[:tenth]):.0f}"
            f" ms in the first tenth and {1000 * median(self.waits[-tenth:]):.0f} ms in the last (medians);"
            f" p99 of all {1000 * _percentile(self.waits, 99):.0f} ms."
        )

    def misses(self) -> Iterator[str]:
        if _percentile(self.answers, 95) > P95_AT_MOST:
            yield f"p95 of the answers is above {P95_AT_MOST} ms"
        if _percentile(self.waits, 99) > BEHIND_AT_MOST:
            yield "the worker fell behind"


def measure(port: int, queue: Queue, *, sessions: Mapping[str, str], seconds: int) -> Crowd:
    """Every second client sees all tenants. The others belong to teams that see one tenant each."""
    teams = [session for name, session in sessions.items() if name != EVERY_TENANT]
    people = [teams[number % len(teams)] if number % 2 else sessions[EVERY_TENANT] for number in range(CLIENTS)]
    with ThreadPoolExecutor(CLIENTS) as threads:
        list(threads.map(lambda session: ask(port, "/", session=session), people[:8]))  # the server loads its code
        with queue.fed(jobs=JOBS_A_SECOND * seconds, rate=JOBS_A_SECOND) as waits:
            times = list(threads.map(lambda session: _look(port, session, seconds=seconds), people))
    return Crowd(answers=[took for of_client in times for took in of_client], waits=waits)


def _look(port: int, session: str, *, seconds: int) -> list[float]:
    first, times, address, tag = time.monotonic() + random.uniform(0, POLL_SECONDS), [], "", ""
    for number in range(seconds // POLL_SECONDS):
        if number % CLICK_EVERY == 0:
            address, tag = random.choice(ADDRESSES), ""
        due = first + number * POLL_SECONDS
        time.sleep(max(0, due - time.monotonic()))
        tag = ask(port, address, session=session, tag=tag).tag
        times.append(1000 * (time.monotonic() - due))
    return times


def _percentile(values: Sequence[float], which: int) -> float:
    return quantiles(values, n=100, method="inclusive")[which - 1]
