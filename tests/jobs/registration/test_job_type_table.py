"""Workers claim only if the job_type table agrees with their code."""

from io import StringIO
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.test import override_settings

from fencewatch.workitems.errors import JobTypesDiffer
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.jobs.registration.registry import isolated, job_types
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one, work_until_idle
from tests.factories.jobs import define, define_and_sync, enqueue, state_and_outcome


def sync_job_types(*arguments: str) -> list[str]:
    out = StringIO()
    with override_settings(JOB_MODULES=[]):
        call_command("sync_job_types", *arguments, stdout=out)
    return out.getvalue().splitlines()


@pytest.mark.usefixtures("database")
def test_a_sync_reports_added_changed_and_removed_job_types() -> None:
    define(Target.A, name="one.stays")
    define(Target.B, name="one.changes")
    define(Target.D, name="one.goes")
    assert sync_job_types() == ["added: one.stays", "added: one.changes", "added: one.goes"]

    with isolated():
        define(Target.A, name="one.stays")
        define(Target.B, name="one.changes", lease=61)
        define(Target.C, name="one.comes")

        assert sync_job_types() == [
            "added: one.comes",
            "changed: one.changes",
            "unchanged: one.stays",
            "not in the code, kept: one.goes",
        ]
        assert sync_job_types("--check") == [
            "unchanged: one.stays",
            "unchanged: one.changes",
            "unchanged: one.comes",
            "not in the code, kept: one.goes",
        ]


@pytest.mark.usefixtures("database")
def test_a_check_changes_nothing_and_fails_on_a_difference() -> None:
    define(Target.C)

    with pytest.raises(CommandError, match="differ"):
        sync_job_types("--check")

    assert job_type_table.difference(job_types()).added == ["billing.refund"]


def test_every_column_reaches_the_table(superuser: Any, database: Any) -> None:
    job = define_and_sync(Target.C, settle=7, answer_valid=8, backoff=9, auto_redrives=2)

    names = ", ".join(job.row)
    found = superuser.execute(f"SELECT {names}, fingerprint FROM job_type WHERE name = 'billing.refund'").fetchone()

    assert dict(zip([*job.row, "fingerprint"], found, strict=True)) == {**job.row, "fingerprint": job.fingerprint}


def test_a_sync_does_not_end_a_hold(superuser: Any, database: Any) -> None:
    define_and_sync(Target.A)
    superuser.execute(
        "UPDATE job_type SET held_until = 'infinity', held_reason = 'outage' WHERE name = 'billing.refund'"
    )

    with isolated():
        define_and_sync(Target.A, lease=61)

    held = superuser.execute("SELECT lease_seconds, held_reason FROM job_type WHERE name = 'billing.refund'").fetchone()
    assert held == (61, "outage")


def test_a_worker_does_not_claim_a_job_type_that_the_table_lacks(tenants: tuple[str, str]) -> None:
    job = define(Target.A)
    enqueue(tenants[0], job=job)

    with pytest.raises(
        JobTypesDiffer, match=r"billing\.refund is not in the job_type table.*fencewatch sync_job_types"
    ):
        run_one(job)

    assert state_and_outcome(tenants[0]) == ("queued", None)


def test_a_worker_with_other_code_does_not_claim(tenants: tuple[str, str]) -> None:
    define_and_sync(Target.A)
    with isolated():
        other = define(Target.A, lease=61)
        enqueue(tenants[0], job=other)

        with pytest.raises(JobTypesDiffer, match=r"billing\.refund differs from its row"):
            run_one(other)

    assert state_and_outcome(tenants[0]) == ("queued", None)


def test_after_a_sync_a_worker_claims_again(tenants: tuple[str, str]) -> None:
    job = define(Target.A)
    enqueue(tenants[0], job=job)
    with pytest.raises(JobTypesDiffer):
        run_one(job)

    job_type_table.sync(job_types())

    ran = run_one(job)
    assert ran is not None
    assert ran.ended == ClaimOutcome.COMPLETED


def test_a_difference_on_one_job_type_does_not_stop_the_others(tenants: tuple[str, str]) -> None:
    good = define_and_sync(Target.A, name="good.job")
    bad = define(Target.A, name="bad.job")
    enqueue(tenants[0], "op-good", job=good)
    enqueue(tenants[0], "op-bad", job=bad)

    assert work_until_idle([bad, good], seconds=30) == {ClaimOutcome.COMPLETED: 1}
    assert state_and_outcome(tenants[0], "op-bad") == ("queued", None)


def test_the_comparison_does_not_read_the_table_each_time(tenants: tuple[str, str], statements_of: Any) -> None:
    job = define_and_sync(Target.A)
    run_one(job)

    assert statements_of(lambda: job_type_table.require(job)) == []
