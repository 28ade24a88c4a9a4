"""Fencewatch, with a job type for each kind of work that is measured."""

import json
import os
import time
from collections.abc import Sequence
from datetime import date, timedelta
from functools import partial
from itertools import chain, count, repeat
from urllib.parse import urlsplit

import django
import psycopg
from django.core.management import BaseCommand, call_command, load_command_class
from django.db import connections

from fencewatch import __version__
from fencewatch.workitems.jobs import AsyncWork, KeyRecord, SideEffect, Target, Work, did_not_happen, job_type
from fencewatch.workitems.onboarding.project.database_setup import VARIABLES
from tests.benchmarks.engines import floor, program

ADDRESS = urlsplit(program.DATABASE)
TENANTS = ("north", "south")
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


@job_type("bench.together", target=Target.A, side_effect=SideEffect.REVERSIBLE, together=True, **LIMITS)
def same_database_together(works: Sequence[Work]) -> str:
    for work in works:
        program.count(work.payload)
    return "done"


@job_type("bench.b", target=Target.B, **ASKED)
async def conditional_store(work: AsyncWork) -> str:
    async with work.effect():
        program.count(work.payload)
    return "done"


@job_type("bench.c", target=Target.C, key=KEY, **ASKED)
async def idempotent_api(work: AsyncWork) -> str:
    async with work.effect():
        program.count(work.payload)
    return "done"


@job_type("bench.e", target=Target.E, side_effect=SideEffect.REVERSIBLE, **LIMITS)
async def harmless(work: AsyncWork) -> str:
    program.count(work.payload)
    return "done"


@job_type("bench.call", target=Target.C, key=KEY, **ASKED)
async def slow_api(work: AsyncWork) -> str:
    async with work.effect():
        await program.call(**work.payload)
    return "done"


@job_type("bench.thread", target=Target.C, key=KEY, **ASKED)
def slow_api_in_threads(work: Work) -> str:
    with work.effect():
        program.count(work.payload)
        time.sleep(program.CALL_SECONDS)
    return "done"


CONCURRENCY = {"thread": 100, "a": 50}
USUAL_CONCURRENCY = 2_000
FLOORS = {"a-floor": floor.type_a, "c-floor": floor.type_c, "c-idle-floor": floor.type_c_idle}  # instead of a worker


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


def prepare(tenants: Sequence[str] = TENANTS) -> None:
    from django.conf import settings

    from fencewatch.workitems.db.guards.role_script import script
    from fencewatch.workitems.db.tenancy import add_tenant, install_context_key
    from fencewatch.workitems.jobs.job_type_table import sync
    from fencewatch.workitems.jobs.registry import job_types

    with psycopg.connect(program.DATABASE, autocommit=True) as superuser:
        superuser.execute(script(passwords=dict.fromkeys(VARIABLES, ADDRESS.password)).encode())
    call_command("migrate", database="owner", verbosity=0, interactive=False)
    install_context_key(key=settings.CONTEXT_KEY)
    for tenant_id in tenants:
        add_tenant(tenant_id=tenant_id, label=tenant_id.title())
    sync(job_types())


def enqueue(task: str, batches: program.Batches) -> None:
    from fencewatch.workitems.jobs.backfill import NewWork, backfill

    run, name = f"{time.time_ns():x}", f"bench.{task.partition('-')[0]}"
    work = (
        [
            NewWork(
                tenant_id=TENANTS[number % 2],
                operation_id=f"{run}-{number:08}",
                job_type=name,
                body=json.dumps(payload).encode(),
            )
            for number, payload in zip(numbers, batch, strict=False)
        ]
        for numbers, batch in zip(repeat(count()), batches, strict=False)
    )
    connections["worker"].ensure_connection()
    first = next(work)
    if len(first) < program.BATCH:  # jobs that come one by one, or at a steady rate
        for each in chain([first], work):
            backfill(each)
    else:
        backfill(chain(first, chain.from_iterable(work)))


def work(task: str, *, command: BaseCommand) -> None:
    if task in FLOORS:
        os.environ["DJANGO_ALLOW_ASYNC_UNSAFE"] = "1"  # their event loops have nothing else to do during a query
        FLOORS[task]()
    call_command(command, concurrency=CONCURRENCY.get(task, USUAL_CONCURRENCY))


if __name__ == "__main__":
    set_up()
    worker = load_command_class("fencewatch.workitems", "worker")  # all queues load their code before the start
    program.main(__version__, prepare=prepare, enqueue=enqueue, work=partial(work, command=worker))
