"""Loops that do the least that a worker must, and so show how fast a worker can be on this machine at best.

They watch no lease, share no connections, take no turns among tenants, handle no error and run no periodic task.
"""

import asyncio
import os
from collections.abc import Callable
from contextvars import Context
from queue import Queue
from threading import Thread

from django.core.signals import request_finished
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.conf import options
from fencewatch.workitems.jobs import fresh_thread, payloads
from fencewatch.workitems.jobs.registry import job_types
from fencewatch.workitems.protocol import Claim, Verb, Write
from fencewatch.workitems.protocol.locks import FunctionLock
from fencewatch.workitems.worker.presence import Presence
from fencewatch.workitems.worker.wakeup import Wakeup
from tests.benchmarks.engines import program


def type_c() -> None:
    """Claim, begin and complete a thousand items with each statement, on two connections."""

    async def run() -> None:
        while claims := _claim("bench.c", 1_000):
            _run_async_jobs(claims)

    _in_threads(*[lambda: asyncio.run(run())] * 2)


def type_c_idle() -> None:
    """Wait for a notification, and then claim, begin and complete one item, in one thread and on one connection."""

    async def run() -> None:
        presence, wakeup = Presence(f"floor/{os.getpid()}", job_types().values(), slots=1), Wakeup()
        presence.listen()
        presence.report(held=0, rate=0, sleeps=True)
        while True:
            presence.wait(wakeup, 1)
            presence.was_notified()
            while claims := _claim("bench.c", 1):
                _run_async_jobs(claims)

    asyncio.run(run())


def _run_async_jobs(claims: list[Claim]) -> None:
    """Give each item what an async job gets: a checked payload, a committed `begin`, and a task with a new context."""
    schemas, loop = job_types()["bench.c"].schema, asyncio.get_running_loop()
    checked = [payloads.check(body=one.payload, payload_hash=one.payload_hash, schemas=schemas) for one in claims]
    _send([Write(Verb.BEGIN, claim) for claim in claims])
    for payload in checked:
        asyncio.Task(program.nothing(**payload), loop=loop, context=Context(), eager_start=True)
    _send([Write(Verb.COMPLETE, claim, "done") for claim in claims])


def type_a() -> None:
    """Give each item what a same-database job gets: a checked payload, a new thread, a transaction and a signal."""
    claimed: Queue[Claim] = Queue(maxsize=100)
    schemas = job_types()["bench.a"].schema

    def feed() -> None:
        while claims := _claim("bench.a", claimed.maxsize):
            for claim in claims:
                claimed.put(claim)

    def job() -> None:
        claim = claimed.get()
        payload = payloads.check(body=claim.payload, payload_hash=claim.payload_hash, schemas=schemas)
        lock = FunctionLock([claim], silence=60, using="worker")
        with lock.transaction():
            program.count(payload)
            lock.complete([claim], "done")
        request_finished.send_robust(sender=None)

    def run() -> None:
        connections["worker"].ensure_connection()
        connections["worker"].health_check_enabled = False  # the worker needs no round trip for this either
        while True:
            fresh_thread.call(job)

    _in_threads(feed, *[run] * options.WORKER_CONNECTIONS)


def _send(writes: list[Write]) -> None:
    states = protocol.send(writes, using="worker", waits=False)
    protocol.send([write for write, state in zip(writes, states, strict=True) if state is None], using="worker")


def _claim(job_type: str, limit: int) -> list[Claim]:
    worker = f"floor/{os.getpid()}"
    return protocol.claim(job_type=job_type, worker=worker, limit=limit, with_payload=True, limited=False)


def _in_threads(*functions: Callable[[], None]) -> None:
    for function in functions:
        Thread(target=function, daemon=True).start()
    Queue().get()  # until the benchmark ends this process
