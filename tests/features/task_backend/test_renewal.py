"""A plain task holds a short lease, which its worker renews for as long as the task may run."""

import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest
from django.db import OperationalError
from django.tasks import task

from fencewatch.tasks import job_options
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.features.task_backend import catalogue
from fencewatch.workitems.jobs.producer import tenant_is
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.worker import renewal
from fencewatch.workitems.worker.runner import rescue, run_one, work_until_idle
from tests.factories.items import guard_off, let_leases_run_out
from tests.features.task_backend.tasks import STEPS, once, twice, work
from tests.fixtures.processes import wait_until

LEFT = "SELECT date_part('epoch', lease_expires_at - clock_timestamp()) FROM work_item"


@task(takes_context=True)
@job_options(lease=3_600)
def explicit(context: Any) -> Any:
    return STEPS.pop(0)(context)


@pytest.fixture(autouse=True)
def _north(tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(renewal, "RENEW_AFTER", 0.0005)
    monkeypatch.setattr(renewal, "RETRY_SECONDS", 0.01)
    with tenant_is(tenants[0]):
        yield


def left(superuser: Any) -> float:
    return float(superuser.execute(LEFT).fetchone()[0])


def synced(of_task: Any) -> Any:
    job = catalogue.job_of(of_task).definition("default")
    job_type_table.sync(registry.job_types())
    return job


@pytest.mark.parametrize(
    ("of_task", "lease", "may_run"), [(once, 60, 3_600), (explicit, 3_600, 3_600), (twice, 60, 60)]
)
def test_only_the_default_of_a_plain_task_is_taken_in_parts(of_task: Any, lease: int, may_run: int, superuser: Any):
    def step(context: Any) -> list[float]:
        claimed = left(superuser)
        context.work.heartbeat(1)
        return [claimed, left(superuser), context.work.seconds_left()]

    result = of_task.enqueue()
    assert work(of_task, step) == "completed"
    result.refresh()
    assert result.return_value == pytest.approx([lease, lease, may_run], abs=25)


def test_a_worker_that_does_not_renew_has_the_same_definition_and_takes_the_whole_lease(superuser: Any) -> None:
    job = synced(once)
    assert (job.row["lease_seconds"], job.row["progress_seconds"]) == (3_600, 3_600)
    assert job.row | {"name": ""} == synced(explicit).row | {"name": "", "system": job.row["system"]}
    once.enqueue()
    protocol.claim(job_type=job.name, worker="w", fingerprint=job.fingerprint)
    assert left(superuser) > 3_500


@pytest.mark.parametrize("way", ["run_one", "engine", "rescue"])
def test_each_kind_of_worker_renews_and_reports_no_progress(way: str, superuser: Any) -> None:
    def step(context: Any) -> list[Any]:
        progress = "SELECT progress, progress_at FROM work_item"
        before = superuser.execute(progress).fetchall()
        for _ in range(2):
            let_leases_run_out(superuser)
            wait_until(lambda: left(superuser) > 0, what="a renewal")
        return [left(superuser) <= 60, superuser.execute(progress).fetchall() == before]

    job, result = synced(once), once.enqueue()
    STEPS[:] = [step]
    if way == "rescue":  # a worker died before it started the task
        protocol.claim(job_type=job.name, worker="dead")
        with guard_off(superuser):
            superuser.execute("UPDATE work_item SET max_attempts = 2")
        let_leases_run_out(superuser)
        rescue([job])
    elif way == "engine":
        work_until_idle([job], seconds=60)
    else:
        run_one(job)
    result.refresh()
    assert result.return_value == [True, True]


def test_renewal_ends_where_the_whole_lease_would(superuser: Any) -> None:
    def step(context: Any) -> list[float]:
        sent = spy(context.work, fails=None)
        wait_until(lambda: sent, what="a renewal")
        context.work._moved_at -= 3_570
        context.work._deadline -= 35
        sent.clear()
        wait_until(lambda: len(sent) > 1, what="a renewal")
        context.work.heartbeat(1)
        return [sent[1].seconds, context.work.seconds_left()]

    result = once.enqueue()
    work(once, step)
    result.refresh()
    assert (0 < result.return_value[0] <= 30, result.return_value[1] > 3_500) == (True, True)


def spy(of_work: Any, *, fails: int | None = 0) -> list[Any]:
    """Return the list of a claim's further renewals. The first `fails` find no database; None: all of them."""
    sent, send = [], of_work.send

    def spying(write: Any) -> Any:
        if write.verb == Verb.EXTEND:
            sent.append(write)
            if fails is None or len(sent) <= fails:
                raise OperationalError
        return send(write)

    of_work.send = spying
    return sent


def test_a_task_outlasts_an_outage_of_the_database(superuser: Any) -> None:
    def step(context: Any) -> None:
        sent = spy(context.work, fails=3)
        wait_until(lambda: len(sent) > 4, what="a renewal")

    once.enqueue()
    assert work(once, step) == "completed"


def test_after_its_short_lease_has_ended_a_task_is_refused() -> None:
    refused = []

    def step(context: Any) -> None:
        sent = spy(context.work, fails=None)
        wait_until(lambda: sent, what="a renewal")
        context.work._deadline = time.monotonic()  # as after a freeze
        with suppress(OwnershipLost):
            context.work.heartbeat(1)
            return
        refused.append(True)

    once.enqueue()
    assert (work(once, step), refused) == ("lost", [True])


def test_a_claim_that_was_swept_is_not_renewed_and_gets_no_more_time(superuser: Any) -> None:
    seen = []

    def is_swept() -> bool:
        let_leases_run_out(superuser)
        return protocol.sweep().unknown == 1

    def step(context: Any) -> None:
        wait_until(is_swept, what="the sweep")
        wait_until(lambda: context.work.seconds_left() <= 60, what="a rejected renewal")
        seen.append(superuser.execute("SELECT state, lease_expires_at FROM work_item").fetchone())

    once.enqueue()
    assert (work(once, step), seen) == ("lost", [("unknown", None)])
