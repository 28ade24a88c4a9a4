"""A task with the option `cron` is enqueued in its own queue, with its arguments."""

from typing import Any

import pytest
from django.tasks import task

from fencewatch.tasks import job_options
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.features.task_backend import catalogue
from fencewatch.workitems.jobs.registration import job_type_table, registry
from tests.factories.periodic import LAST_KEY, YEARLY, tick, years_go_by
from tests.features.task_backend.tasks import CALLS, work
from tests.fixtures.cluster import TENANTS


@task(takes_context=True, priority=7)
@job_options(cron=YEARLY, cron_arguments={"share": 1.0}, cron_tenants=list(TENANTS)[:1])
def close(context: Any, share: float) -> None:
    CALLS.append((f"{context.work.scheduled_at:%FT%TZ}", repr(share), context.task_result.kwargs))


@task
@job_options(cron=YEARLY)
def lacks_days(days: int) -> None:
    pass


@task
@job_options(cron=YEARLY, tenant="{shop}", cron_arguments={"shop": "acme"})
def of_shop(shop: str) -> None:
    pass


@task
@job_options(cron=YEARLY, cron_arguments={"days": "30"})
def mistyped(days: int) -> None:
    pass


def test_a_periodic_task_runs_with_its_arguments_in_its_own_queue(superuser: Any) -> None:
    by_queue = catalogue.job_of(close).by_queue
    assert {queue: job.schedule is not None for queue, job in by_queue.items()} == {"default": True, "mail": False}
    job_type_table.sync(registry.job_types())
    years_go_by(superuser)
    tick(registry.job_types(), by_queue["default"].name)
    work(close)
    assert [(LAST_KEY, "1.0", {"share": 1.0})] == CALLS
    assert superuser.execute("SELECT state, claim_priority FROM work_item").fetchall() == [("succeeded", 7)]


@pytest.mark.parametrize(
    ("bad", "said"),
    [
        (lacks_days, "missing a required argument: 'days'"),
        (of_shop, "tenant does not apply"),
        (mistyped, "annotated as int"),
    ],
)
def test_a_task_that_cannot_be_scheduled_is_refused(bad: Any, said: str) -> None:
    with pytest.raises(BadJobType, match=said):
        catalogue.job_of(bad)
