"""Job types and a producer that run under earlier releases and under today's code.

Each effect is a row of the table `effect`. Nothing there drops a second one, so it would show.
"""

import itertools
import os
import signal
import sys
import time
from datetime import date, timedelta
from typing import Any

import django
from django.db import connections

import fencewatch
from fencewatch.workitems.jobs import KeyRecord, SideEffect, Target, Work, did_not_happen, happened, job_type

KEY = KeyRecord(
    window=timedelta(hours=24),
    scope="account",
    mismatch="422",
    source="https://provider.example/idempotency",
    verified_on=date(2026, 1, 1),
    verified_by="test",
    expires_on=date(2099, 1, 1),
)


def write(work: Work) -> str:
    with connections["worker"].cursor() as cursor:
        values = [work.tenant_id, work.operation_id, fencewatch.__file__, os.environ["STARTED_AS"]]
        cursor.execute("INSERT INTO public.effect VALUES (%s, %s, %s, %s)", values)
    return "done"


def call(work: Work) -> str:
    with work.effect():
        write(work)
        if work.operation_id == "deadly":
            os.killpg(0, signal.SIGKILL)
    return "done"


def look(work: Work) -> Any:
    with connections["worker"].cursor() as cursor:
        key = [work.tenant_id, work.operation_id]
        cursor.execute("SELECT FROM public.effect WHERE (tenant_id, operation_id) = (%s, %s)", key)
        return happened("found") if cursor.rowcount else did_not_happen()


ALL = {"owner": "test", "lease": 300, "side_effect": SideEffect.IRREVERSIBLE, "schema": {1: {"type": "object"}}}
job_type("both.a", target=Target.A, max_attempts=3, **ALL)(write)
job_type("both.b", target=Target.B, max_attempts=3, reconcile=look, **ALL)(call)
job_type("both.c", target=Target.C, max_attempts=3, reconcile=look, key=KEY, **ALL)(call)
job_type("both.d", target=Target.D, max_attempts=1, no_reconciler_because="nobody can be asked", **ALL)(call)


def _waiting() -> int:
    with connections["worker"].cursor() as cursor:
        cursor.execute("SELECT count(*) FROM fencewatch.work_item WHERE state = 'queued'")
        return int(cursor.fetchone()[0])


def produce() -> None:
    """Enqueue until SIGTERM, and then print how many. Any error ends it."""
    from fencewatch.workitems.jobs.producer import Call, submit

    stopped = []
    signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))
    for step in itertools.count():
        while not stopped and _waiting() > 40:  # on a busy machine the workers would never catch up
            time.sleep(0.05)
        if stopped:
            sys.stdout.write(f"{4 * step}\n")
            return
        calls = [Call(operation_id=f"{step // 2}{t}", job_type=f"both.{t}", body=b'{"version": 1}') for t in "abcd"]
        submit(calls, tenant=sys.argv[1 + step % 2], using="worker")
        time.sleep(0.03)


if __name__ == "__main__":
    django.setup()
    produce()
