"""Quarantined items with real payloads, which a worker has refused and the checker has examined."""

import json
from typing import Any

from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.worker import payload_checker
from fencewatch.workitems.worker.runner import run_one
from tests.factories.jobs import enqueue

SECRET = "jane@example.org"
# A new release sends version 7 with the amount as text. Two of its payloads have more faults.
VERSION_7 = (
    {"version": 7, "amount": "12.50"},
    {"version": 7, "amount": SECRET},
    {"version": 7, "amount": None, SECRET: {"notify": True}},
    {"version": 7, "amount": "3.00", SECRET: {"notify": False}},
)


def refuse(job: JobType, tenant: str, *payloads: Any, name: str = "op", **how: Any) -> None:
    """Enqueue payloads, given as bytes or JSON values, and let a worker quarantine them."""
    for number, payload in enumerate(payloads, start=1):
        body = payload if isinstance(payload, bytes) else json.dumps(payload).encode()
        enqueue(tenant, f"{name}-{number}", job=job, body=body, **how)
        assert run_one(job) is not None


def run_checks(job: JobType, *, scheduled: bool = True) -> int:
    """Run the payload checks that people have started, and those that are due. Returns their number."""
    if scheduled:
        payload_checker.schedule()
    return payload_checker.check_waiting({job.name: job}, seconds=60)
