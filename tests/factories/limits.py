"""A job with limits, its items, and the passing of a limit's period."""

import json
from typing import Any

from fencewatch import Limit
from fencewatch.workitems.jobs import JobType, Target
from fencewatch.workitems.jobs.registration import registry
from tests.factories.jobs import define_and_sync, do_nothing, enqueue

NAME = "billing.sync"
SCHEMA = {1: {"type": "object", "properties": {"version": {"const": 1}, "account": {}, "region": {}, "note": {}}}}


def limited(*limits: Limit, handler: Any = do_nothing, target: Target = Target.E, **options: Any) -> JobType:
    """Define and sync the job, in place of an earlier definition."""
    if NAME in registry.job_types():
        registry.remove(registry.job_types()[NAME])
    return define_and_sync(target, handler, **{"name": NAME, "schema": SCHEMA, "limits": list(limits), **options})


def add(job: JobType, tenant: str, name: str, number: int = 1, **arguments: Any) -> None:
    """Enqueue the operations `name/0`, `name/1` and so on. Their account is `name`, unless it is given."""
    body = json.dumps({"version": 1, "account": name, **arguments}).encode()
    for place in range(number):
        enqueue(tenant, f"{name}/{place}", job=job, body=body)


def pass_time(superuser: Any, seconds: float) -> None:
    """Make every recorded start older, and let the cursors expire."""
    superuser.execute("UPDATE limit_cursor SET valid_until = made_at")
    superuser.execute(
        "UPDATE limit_start SET at = at - make_interval(secs => %(s)s),"
        " expires_at = expires_at - make_interval(secs => %(s)s)",
        {"s": seconds},
    )
