"""Tasks for the tests. They are declared under Django's default backend, as a library's are before the setting changes."""

import asyncio
from collections.abc import Callable
from functools import wraps
from typing import Any

from django.db import connections
from django.tasks import task

from fencewatch.tasks import job_options
from fencewatch.workitems.features.task_backend import catalogue
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.worker.runner import run_one

OURS = {"BACKEND": "fencewatch.tasks.Backend"}
TASKS = {
    "default": OURS | {"QUEUES": ["default", "mail"]},
    "second": OURS,
    "immediate": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"},
}
CALLS: list[Any] = []
STEPS: list[Callable[[Any], Any]] = []  # what the next calls of the scripted tasks do with their context


def work(of_task: Any, *steps: Callable[[Any], Any]) -> str | None:
    """Make one attempt at an item of this task, and return how the claim ended."""
    STEPS[:] = steps
    job = catalogue.job_of(of_task).definition(of_task.queue_name)
    job_type_table.sync(registry.job_types())
    ran = run_one(job)
    return ran and ran.ended


def raising(error: BaseException) -> Callable[[Any], Any]:
    def step(_: Any) -> None:
        raise error

    return step


@task
def echo(*args: Any, **kwargs: Any) -> Any:
    CALLS.append((args, kwargs))
    return [args, kwargs]


@task
def add(a: int, b: int = 1) -> int:
    return a + b


@task(takes_context=True)
def once(context: Any) -> Any:
    return STEPS.pop(0)(context)


@task(takes_context=True)
@job_options(fails_on=LookupError)
def picky(context: Any) -> Any:
    return STEPS.pop(0)(context)


@task(takes_context=True)
@job_options(harmless=True, max_attempts=2, backoff=0)
def twice(context: Any) -> Any:
    return STEPS.pop(0)(context)


@task(takes_context=True)
@job_options(same_database=True, max_attempts=2, backoff=0)
def in_database(context: Any) -> Any:
    with connections["worker"].cursor() as cursor:
        cursor.execute("SELECT 1")
    return STEPS.pop(0)(context)


@task
@job_options(key="refund-{invoice}", tenant="{shop}")
def refund(shop: str, invoice: int, details: Any = None) -> int:
    return invoice


@task(takes_context=True)
async def awaited(context: Any, value: int) -> list[Any]:
    await asyncio.sleep(0)
    return [value, await context.work.heartbeat(1)]


def injecting(function: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(function)
    def inject(*args: Any) -> Any:
        return function("injected", *args)

    return inject


@task
@injecting
async def hidden(extra: str, value: int) -> list[Any]:
    await asyncio.sleep(0)
    return [extra, value]


@task
def lazy() -> Any:
    CALLS.append("ran")
    yield


@task
def _Odd() -> None:
    """Its name is none that a job type may have."""
