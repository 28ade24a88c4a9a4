"""Limits on tasks of django.tasks."""

from typing import Any

from django.tasks import task, task_backends
from django.test import override_settings

from fencewatch import Limit
from fencewatch.tasks import job_options
from fencewatch.workitems import protocol
from fencewatch.workitems.features.task_backend import catalogue
from fencewatch.workitems.jobs.producer import tenant_is
from fencewatch.workitems.jobs.registration import job_type_table, registry
from tests.features.task_backend.tasks import OURS, add


@task
@job_options(harmless=True, limits=[Limit(running=1, by="account")])
def export(kind: str, account: Any = 7) -> None: ...


def test_an_account_is_one_in_every_spelling_of_the_call_and_in_every_queue(tenants: tuple[str, str]) -> None:
    queues = catalogue.job_of(export).by_queue
    job_type_table.sync(registry.job_types())
    with tenant_is(tenants[0]):
        export.enqueue("csv", 7)
        export.enqueue("csv", account=7)
        export.enqueue("csv")
        export.enqueue("csv", 8)
        export.using(queue_name="mail").enqueue("csv", 7)
        export.using(queue_name="mail").enqueue("csv", 9)
    claimed = [len(protocol.claim(job_type=job.name, worker="w", limit=9)) for job in queues.values()]
    assert (list(queues), claimed) == (["default", "mail"], [2, 1])


def test_check_names_the_arguments_of_the_task() -> None:
    options = {"job_options": {"*.add": {"limits": [Limit(running=1, by="args")]}}}
    with override_settings(TASKS={"default": OURS | {"OPTIONS": options}}):
        task_backends["default"].validate_task(add)
        (message,) = task_backends["default"].check()
    assert 'Choose from "tenant", "a", "b"' in message.msg
