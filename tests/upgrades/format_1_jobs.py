"""Job types that run under format 1 and under today's code. JOBS_PACKAGE says which of them it is.

Each effect is a row of the user's table `effect`, by its plain name. Nothing there drops a second one, so it would show.
An operation's id says what goes wrong in its first attempt.
"""

import os
from datetime import date, timedelta
from importlib import import_module
from typing import Any

from django.db import connections

jobs = import_module(os.environ["JOBS_PACKAGE"])

KEY = jobs.KeyRecord(
    window=timedelta(hours=24),
    scope="account",
    mismatch="422",
    source="https://bank.example/idempotency",
    verified_on=date(2026, 1, 1),
    verified_by="test",
    expires_on=date(2099, 1, 1),
)


def write(work: Any) -> str:
    with connections["worker"].cursor() as cursor:
        cursor.execute("INSERT INTO effect VALUES (%s, %s)", [work.tenant_id, work.operation_id])
    return "done"


def call(work: Any) -> str:
    if work.operation_id == "declined":
        raise jobs.Terminal("rejected")  # the code that a person's rejection has too
    with work.effect():
        return write(work)


def look(work: Any) -> Any:
    with connections["worker"].cursor() as cursor:
        key = [work.tenant_id, work.operation_id]
        cursor.execute("SELECT FROM effect WHERE (tenant_id, operation_id) = (%s, %s)", key)
        return jobs.happened("found") if cursor.rowcount else jobs.did_not_happen()


ALL = {
    "owner": "payouts",
    "producer_team": "checkout",
    "lease": 300,
    "settle": 0,
    "attempts_ceiling": 5,
    "side_effect": jobs.SideEffect.IRREVERSIBLE,
    "schema": {1: {"type": "object"}},
}
NOBODY = {"max_attempts": 1, "no_reconciler_because": "nobody can be asked"}
ASKS = {"max_attempts": 3, "reconcile": look}
TYPES = {
    job.name: job
    for job in (
        jobs.job_type("book", target=jobs.Target.A, max_attempts=3, publish_outcomes=True, **ALL)(write),
        jobs.job_type("store", target=jobs.Target.B, **ASKS, **ALL)(call),
        jobs.job_type("pay", target=jobs.Target.C, key=KEY, **ASKS, **ALL)(call),
        jobs.job_type("moved", target=jobs.Target.C, key=KEY, **ASKS, **ALL)(call),
        jobs.job_type("mail", target=jobs.Target.D, **NOBODY, **ALL)(call),
        jobs.job_type("held", target=jobs.Target.D, **NOBODY, **ALL)(call),
        jobs.job_type("wire", target=jobs.Target.D, approve_first_run=True, **NOBODY, **ALL)(call),
    )
}
