"""Fencewatch with two job types that do nothing, and the steps of its program.

prepare          makes the tables
feed JOBS RATE   enqueues so many jobs in each second
work             answers once it has loaded, and is a worker from the first line of its input on
"""

import json
import os
import sys
import time
from datetime import date, timedelta
from threading import Thread
from urllib.parse import urlsplit

import django
import psycopg
from django.core.management import call_command, load_command_class
from django.db import connections

from fencewatch.workitems.features.project.database_setup import VARIABLES
from fencewatch.workitems.jobs import AsyncWork, KeyRecord, SideEffect, Target, Work, did_not_happen, job_type
from tests.benchmarks.load import program

ADDRESS = urlsplit(program.DATABASE)
TENANTS = ("north", "south")
CONCURRENCY = 2_000
SCHEMA = {
    1: {
        "type": "object",
        "properties": {"version": {"const": 1}, "at": {"type": "number"}, "text": {"type": "string"}},
        "required": ["version", "at", "text"],
        "additionalProperties": False,
    }
}
KEY = KeyRecord(
    window=timedelta(hours=24),
    scope="account",
    mismatch="422",
    source="https://provider.example/idempotency",
    verified_on=date(2026, 1, 1),
    verified_by="benchmark",
    expires_on=date(2099, 1, 1),
)
LIMITS = {"owner": "bench", "lease": 60, "max_attempts": 3, "schema": SCHEMA}
ASKED = {"side_effect": SideEffect.IRREVERSIBLE, "reconcile": lambda work: did_not_happen(), **LIMITS}


@job_type("bench.a", target=Target.A, side_effect=SideEffect.REVERSIBLE, **LIMITS)
def same_database(work: Work) -> str:
    program.count(work.payload)
    return "done"


@job_type("bench.c", target=Target.C, key=KEY, **ASKED)
async def idempotent_api(work: AsyncWork) -> str:
    async with work.effect():
        program.count(work.payload)
    return "done"


def set_up() -> None:
    os.environ |= {
        "DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.settings",
        "FENCEWATCH_SECRET_KEY": "benchmark" * 8,
        "FENCEWATCH_CONTEXT_KEY": "ab" * 32,
        "FENCEWATCH_ALLOWED_HOSTS": "localhost",
        "FENCEWATCH_INSECURE_HTTP": "1",
        "FENCEWATCH_LOG_LEVEL": "WARNING",
        **{
            variable: f"postgresql://fencewatch_{role}:{ADDRESS.password}@{ADDRESS.hostname}:{ADDRESS.port}{ADDRESS.path}"
            for role, variable in VARIABLES.items()
        },
    }
    django.setup()


def prepare() -> None:
    from django.conf import settings

    from fencewatch.workitems.db.guards.role_script import script
    from fencewatch.workitems.db.tenancy import add_tenant, install_context_key
    from fencewatch.workitems.jobs.registration.job_type_table import sync
    from fencewatch.workitems.jobs.registration.registry import job_types

    with psycopg.connect(program.DATABASE, autocommit=True) as superuser:
        superuser.execute(script(passwords=dict.fromkeys(VARIABLES, ADDRESS.password)).encode())
    call_command("migrate", database="owner", verbosity=0, interactive=False)
    install_context_key(key=settings.CONTEXT_KEY)
    for tenant_id in TENANTS:
        add_tenant(tenant_id=tenant_id, label=tenant_id.title())
    sync(job_types())


def feed(*, jobs: int, rate: int) -> None:
    """Enqueue ten batches a second. A job waits from when it was due, so a producer that falls behind counts too."""
    from fencewatch.workitems.jobs.backfill import NewWork, backfill

    connections["worker"].ensure_connection()
    run, began = f"{time.time_ns():x}", time.monotonic()
    for first in range(0, jobs, rate // 10):
        due = began + first / rate
        time.sleep(max(0, due - time.monotonic()))
        backfill(
            NewWork(
                tenant_id=TENANTS[number % 2],
                operation_id=f"{run}-{number:08}",
                job_type="bench.c",
                body=json.dumps(program.payload() | {"at": due}).encode(),
            )
            for number in range(first, min(first + rate // 10, jobs))
        )


def work() -> None:
    command = load_command_class("fencewatch.workitems", "worker")
    program.answer(ran=0)
    sys.stdin.readline()
    Thread(target=program.report, daemon=True).start()
    call_command(command, concurrency=CONCURRENCY)


if __name__ == "__main__":
    set_up()
    match sys.argv[1:]:
        case ["prepare"]:
            prepare()
        case ["feed", jobs, rate]:
            feed(jobs=int(jobs), rate=int(rate))
        case ["work"]:
            work()
