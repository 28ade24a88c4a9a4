"""The measurements of `make bench`. Each starts a queue's programs, and returns one figure or raises Void."""

import statistics
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from tests.benchmarks import usage
from tests.benchmarks.provider import Provider
from tests.benchmarks.queues import FENCEWATCH, Process, Queue, Shop, new_shop
from tests.benchmarks.server import Void
from tests.benchmarks.shop import starts

CONCURRENCY = 50  # the default of FENCEWATCH_WORKER_CONCURRENCY
LOOK_SECONDS = 0.02  # between two looks: asking all the time would slow down what is measured
LONGEST_SECONDS = 120
REQUESTS_AT_ONCE = 20  # before the other queue has its turn
HANGING, HANGING_JOBS = ("mail", "sync", "export"), 100
SETTLE_SECONDS = 1  # without a new call, after which a worker has started all that it will
STALLED_SECONDS = 15  # after so long, the rate of a stalled worker is that of the jobs that it did finish
FAULT_SECONDS = 5
DUE_SECONDS = 20  # after the fault; a retry that is still not due then counts against the rate

_SESSIONS = (
    "SELECT count(*) FROM pg_stat_activity"
    " WHERE datname = 'shop' AND backend_type = 'client backend' AND pid <> pg_backend_pid()"
)
_QUICK_DONE = "SELECT count(*) FROM fencewatch.work_item WHERE job_type = 'shop.read_invoice' AND state = 'succeeded'"
# Items that wait for a backoff, or have begun under a live lease. The latter are in a call, or wait for the lease's end.
_NOT_DUE = """
SELECT count(*) FROM fencewatch.work_item
 WHERE state = 'queued' AND available_at > clock_timestamp()
    OR state = 'claimed' AND effect_fence = fence AND lease_expires_at > clock_timestamp()
"""


@dataclass(frozen=True)
class Run:
    """The figure of one run, and details that help to explain it."""

    figure: float
    details: str = ""


def drain(queue: Queue, name: str, *, jobs: int, concurrency: int, conn_max_age: int = 0) -> Run:
    """Return the jobs per second of one worker, from the start of a backlog's first job until the last is stored."""
    with new_shop(queue, conn_max_age=conn_max_age) as shop:
        shop.fill(jobs, name)
        shop.tidy()
        with shop.worker(concurrency=concurrency) as worker:
            _await(shop, worker, partial(_have_started, shop, 1))
            before = _cpu_seconds(shop, worker)
            _await(shop, worker, partial(_have_started, shop, jobs / 2))
            sessions = shop.value(_SESSIONS)
            _await(shop, worker, partial(_have_started, shop, jobs))
            seconds = _await(shop, worker, lambda: not shop.value(queue.is_left)) - starts.first(shop.folder)
            cpu = [(now - then) / jobs * 1e6 for now, then in zip(_cpu_seconds(shop, worker), before, strict=True)]
            megabytes = usage.memory_bytes([worker.pid]) / 1e6
        require(jobs, started=starts.count(shop.folder), succeeded=shop.value(queue.succeeded))
    return Run(
        jobs / seconds,
        f"CPU per job {cpu[0]:,.0f} µs + {cpu[1]:,.0f} in PostgreSQL, {sessions} sessions, {megabytes:.0f} MB",
    )


def views(queues: Sequence[Queue], *, requests: int, conn_max_age: int) -> list[Run]:
    """Return the median milliseconds of a request that enqueues a job, for each queue. The queues take short turns."""
    turns = max(1, requests // REQUESTS_AT_ONCE)
    with ExitStack() as stack:
        shops = [stack.enter_context(new_shop(queue, conn_max_age=conn_max_age)) for queue in queues]
        sites = [(shop, stack.enter_context(shop.started(shop.queue.program, "requests"))) for shop in shops]
        for site in sites:
            _request(*site)  # loads the code, and connects
        before = [_cpu_seconds(*site) for site in sites]
        timings = [[_request(*site) for site in sites] for _ in range(turns)]
        found = []
        for site, then, of_site in zip(sites, before, zip(*timings, strict=True), strict=True):
            seconds = [one for turn in of_site for one in turn]
            cpu = [(now - old) / len(seconds) * 1e6 for now, old in zip(_cpu_seconds(*site), then, strict=True)]
            details = f"CPU per request {cpu[0]:,.0f} µs + {cpu[1]:,.0f} in PostgreSQL"
            found.append(Run(statistics.median(seconds) * 1000, details))
        return found


def quick_jobs(*, jobs: int, others_hang: bool) -> Run:
    """Return the jobs per second of quick jobs that reach a running worker, from the commit that enqueues them."""
    provider = Provider()
    with new_shop(FENCEWATCH, provider=provider) as shop:
        if not others_hang:
            provider.gate.set()
        shop.fill(1, *HANGING)  # each type gets to its call before a backlog can crowd it out
        with shop.worker(concurrency=CONCURRENCY) as worker:
            ready = _await(shop, worker, lambda: len(provider.arrivals) == len(HANGING))
            if others_hang:
                ready = shop.fill(HANGING_JOBS, *HANGING)
            _await(shop, worker, lambda: time.monotonic() > ready + SETTLE_SECONDS and _has_settled(provider))
            began = shop.fill(jobs, "read_invoice")
            ended = _await(
                shop,
                worker,
                lambda: _have_started(shop, jobs) and shop.value(_QUICK_DONE) == jobs,
                at_most=STALLED_SECONDS,
            )
            done = shop.value(_QUICK_DONE)
            return Run(done / (ended - began), f"{done:,} of {jobs:,} done, while {len(provider.waiting)} calls hang")


def calls(*, jobs: int, fault: int = 0) -> Run:
    """Return the calls per second after the provider has answered `fault` for five seconds, or without a fault.

    The provider keeps the calls after the fault waiting until all retries are due, and the time counts from then.
    """
    provider = Provider(fault=fault, fault_seconds=FAULT_SECONDS if fault else 0)
    with new_shop(FENCEWATCH, provider=provider) as shop:
        shop.fill(jobs, "pay_back")
        shop.tidy()
        with shop.worker(concurrency=CONCURRENCY) as worker:
            recovered = _await(shop, worker, provider.is_past_fault)
            began = _await(
                shop,
                worker,
                lambda: _has_settled(provider) and 0 < shop.value(_NOT_DUE) <= len(provider.waiting),
                at_most=DUE_SECONDS,
            )
            details = f"due {began - recovered:.0f} s after the fault, with {len(provider.waiting)} calls open"
            provider.gate.set()
            ended = _await(
                shop,
                worker,
                lambda: len(provider.succeeded) >= jobs and not shop.value(FENCEWATCH.is_left),
                at_most=STALLED_SECONDS,
            )
            done = shop.value(FENCEWATCH.succeeded)
            return Run(
                done / (ended - began), f"{done:,} of {jobs:,} done in {len(provider.arrivals):,} calls, {details}"
            )


def memory_after_failures(*, jobs: int) -> Run:
    """Return the megabytes of a worker whose jobs have each loaded a document and then raised."""
    with new_shop(FENCEWATCH) as shop:
        shop.fill(jobs, "upload")
        shop.tidy()
        with shop.worker(concurrency=CONCURRENCY) as worker:
            for tenths in range(1, 11):  # a slow worker is not stuck, and its memory still counts
                ended = _await(shop, worker, partial(_have_started, shop, jobs * tenths / 10))
            rate = jobs / (ended - starts.first(shop.folder))
            time.sleep(SETTLE_SECONDS)  # the last jobs end
            require(jobs, started=starts.count(shop.folder))
            cpu = [seconds / jobs * 1e6 for seconds in _cpu_seconds(shop, worker)]
            details = f"{rate:,.0f} jobs/s, CPU per job {cpu[0]:,.0f} µs + {cpu[1]:,.0f} in PostgreSQL, with the start"
            return Run(usage.memory_bytes([worker.pid]) / 1e6, details)


def require(jobs: int, **counts: int) -> None:
    """Raise Void unless each count is the number of jobs."""
    for what, count in counts.items():
        if count != jobs:
            raise Void(f"{count:,} jobs {what} instead of {jobs:,}")


def _await(shop: Shop, worker: Process, is_reached: Callable[[], bool], *, at_most: float | None = None) -> float:
    """Return the time at which a condition held, or at which `at_most` seconds were over. Raises: Void."""
    began = time.monotonic()
    while True:
        now = time.monotonic()  # before the question, whose answer may take long
        if is_reached() or (at_most is not None and now > began + at_most):
            return now
        if worker.poll() is not None or now > began + LONGEST_SECONDS:
            raise Void(f"the worker of {shop.queue.name} ended or is stuck; see {shop.queue.log}")
        time.sleep(LOOK_SECONDS)


def _have_started(shop: Shop, jobs: float) -> bool:
    return starts.count(shop.folder) >= jobs


def _has_settled(provider: Provider) -> bool:
    return bool(provider.arrivals) and time.monotonic() > provider.arrivals[-1] + SETTLE_SECONDS


def _cpu_seconds(shop: Shop, process: Process) -> tuple[float, float]:
    return usage.cpu_seconds([process.pid]), usage.cpu_seconds([shop.server.process.pid])


def _request(shop: Shop, site: Process) -> list[float]:
    assert site.stdin is not None
    assert site.stdout is not None
    print(REQUESTS_AT_ONCE, file=site.stdin, flush=True)
    if not (line := site.stdout.readline()):
        raise Void(f"the view of {shop.queue.name} failed; see {shop.queue.log}")
    return [float(seconds) for seconds in line.split()]
