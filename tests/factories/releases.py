"""Several releases of one job side by side, as in a rolling deploy."""

from collections.abc import Callable
from typing import Any

from django.db import connections

from fencewatch import Conflict, job
from fencewatch.workitems.jobs.payloads import canonical
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated, job_types
from fencewatch.workitems.jobs.stores import digest_of
from fencewatch.workitems.worker.runner import run_one
from tests.factories.archive import archive_items
from tests.factories.tombstones import age_items, hour_goes_by, retire


class Release:
    """One version of a job's code. Its views run at once, and its workers after `start_workers`."""

    def __init__(self, tenant: str, function: Callable[..., Any], name: str = "shop.a", **options: Any) -> None:
        self.tenant = tenant
        with isolated():
            self.job = job(owner="billing", name=name, **options)(function)
            self.job_types = job_types()

    def start_workers(self) -> Release:
        sync(self.job_types)
        return self

    def enqueue(self, key: str = "7", **arguments: Any) -> str:
        try:
            return str(self.job.enqueue(tenant=self.tenant, key=key, **arguments).outcome)
        except Conflict:
            return "conflict"

    def run(self) -> None:
        assert run_one(self.job.definition) is not None, "nothing was due"


def enqueue_as_schema_6(tenant: str, key: str = "7", **arguments: Any) -> str:
    """Enqueue `shop.a` with the statement of earlier Fencewatch releases, which fill in all defaults."""
    body = canonical({"version": 1, **arguments})
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "SELECT outcome FROM fencewatch.submit(%s, %s::text[], %s::bytea[], '{shop.a}', '{null}', %s::bytea[])",
            [tenant, [f"shop.a/{key}"], [digest_of(body)], [body]],
        )
        return str(cursor.fetchone()[0])


def put_away(superuser: Any, where: str) -> None:
    """Leave the finished items in the `work table`, move them to the `archive`, or keep only each one's `tombstone`."""
    if where == "archive":
        assert archive_items(superuser)
    elif where == "tombstone":
        age_items(superuser)
        retire()
        hour_goes_by(superuser)
        assert retire()[1]


def items(superuser: Any) -> list[tuple[str, str]]:
    """The operation id and the job type of each item in the work table, oldest first."""
    return list(superuser.execute("SELECT operation_id, job_type FROM work_item ORDER BY item_id"))


def conflicts(superuser: Any) -> int:
    return int(superuser.execute("SELECT coalesce(sum(times), 0) FROM enqueue_conflict").fetchone()[0])
