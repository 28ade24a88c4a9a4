"""
A handler may run for as long as it makes progress. Without progress it is ended, and its worker takes other items.
"""

from typing import Any
from unittest.mock import ANY

import pytest

from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated
from tests.factories.items import row
from tests.factories.jobs import enqueue
from tests.fixtures.processes import StartProcess, wait_until


@pytest.mark.long
def test_a_worker_ends_handlers_that_stand_still_and_no_others(
    tenants: tuple[str, str], superuser: Any, start_celery: StartProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Importing long_jobs changes this value; monkeypatch restores it after the test.
    monkeypatch.setattr("fencewatch.workitems.jobs.runtime.watchdog.GRACE_SECONDS", 1.0)
    with isolated():
        from tests.faults import long_jobs

        jobs = [long_jobs.beats, long_jobs.writes, long_jobs.hangs, long_jobs.defies, long_jobs.seizes]
        sync({job.name: job for job in jobs})
    for job in jobs:
        enqueue(tenants[0], job.name, job=job)
    variables = {"FENCEWATCH_JOB_MODULES": "tests.faults.long_jobs", "FENCEWATCH_WAKE_EVERY_SECONDS": "1"}
    start_celery("beat", **variables)
    # One process only: a second one could take over an item before the first process has ended its handler.
    _, log = start_celery("worker", "--concurrency", "1", **variables)

    def ends() -> dict[str, tuple[str, int]]:
        rows = {job.name: row(tenants[0], job.name) for job in jobs}
        return {
            name: (item["outcome_code"], item["attempts"] - item["unspent_attempts"]) for name, item in rows.items()
        }

    wait_until(lambda: all(code for code, _ in ends().values()), what=f"every item ended (see {log})")

    assert ends() == {
        "long.beats": ("moved_on", 1),
        "long.writes": ("moved_on", 1),
        "long.hangs": ("broken_off", 1),
        "long.defies": ("process_ended", ANY),
        "long.seizes": ("process_ended", ANY),
    }
    # They may have run alone before they began, and have ended that process too.
    assert {count for name, (_, count) in ends().items() if name in ("long.defies", "long.seizes")} <= {1, 2}
    assert "most recent call first" in log.read_text()
