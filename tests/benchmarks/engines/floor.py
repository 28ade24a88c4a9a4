"""Loops that do the least that a worker must, and so show how fast a worker can be on this machine at best.

They watch no lease, share no connections, take no turns among tenants, handle no error and run no periodic task.
"""

import json
import os
from collections.abc import Callable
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
from tests.benchmarks.engines import program


def type_c() -> None:
    """Claim, begin and complete a thousand items with each statement, on two connections."""

    def run() -> None:
        while claims := _claim("bench.c", 1_000):
            _send([Write(Verb.BEGIN, claim) for claim in claims])
            for claim in claims:
                program.count(json.loads(claim.payload))
            _send([Write(Verb.COMPLETE, claim, "done") for claim in claims])

    _in_threads(run, run)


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
