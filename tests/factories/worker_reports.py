"""Reports of workers' main processes, and work that waits because no worker takes it."""

import json
from typing import Any

from django.db import connections

from tests.factories.items import moving_times


def report(
    worker: str = "host/1",
    *,
    types: dict[str, str] | None = None,
    silent: float = 0,
    answers: bool | None = None,
    slots: int = 50,
    rate: float = 0,
) -> None:
    """Report as a worker's main process does every few seconds. By default it has the code of test.job."""
    with connections["keeper"].cursor() as cursor:
        known = json.dumps({"test.job": "test"} if types is None else types)
        cursor.execute(
            "SELECT fencewatch.report_worker(%s, %s::jsonb, %s, %s, %s, %s)",
            [worker, known, silent, answers, slots, rate],
        )


def report_work(worker: str = "host/1/aaaa", *, slots: int = 10, rate: float = 0) -> bool:
    """Report as `fencewatch worker` does every few seconds. Returns whether the regular duties are its own."""
    with connections["worker"].cursor() as cursor:
        known = json.dumps({"test.job": "test"})
        cursor.execute("SELECT fencewatch.report_work(%s, %s::jsonb, %s, 0, %s, false)", [worker, known, slots, rate])
        return bool(cursor.fetchone()[0])


STARVING = {
    "slots": 50,
    "connections": 10,
    "job_types": {
        "billing.invoice": {"slots": 4, "connections": 4, "hung": 0},
        "billing.newsletter": {"slots": 6, "connections": 6, "hung": 2},
    },
    "starved": {"billing.book": "connections"},
}


def report_usage(usage: object, worker: str = "host/1/aaaa") -> None:
    """Report as `report_work` does, with a usage. A string is sent as the JSON's text."""
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.report_presence(%s, %s::jsonb, 10, 0, 0, false, %s::jsonb)",
            [worker, json.dumps({"test.job": "test"}), usage if isinstance(usage, str) else json.dumps(usage)],
        )


def pass_minutes(superuser: Any, minutes: int, table: str = "worker_presence", column: str = "seen_at") -> None:
    superuser.execute(f"UPDATE {table} SET {column} = {column} - make_interval(mins => %s)", [minutes])


def wait_minutes(superuser: Any, minutes: int) -> None:
    """Make the waiting time of all queued items longer."""
    with moving_times(superuser):
        pass_minutes(superuser, minutes, "work_item", "available_at")
