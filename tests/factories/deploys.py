"""Releases of an application: the job types that each defines, and the reports of its workers."""

from collections.abc import Callable, Mapping
from typing import Any

from fencewatch import job
from fencewatch.workitems.jobs import JobType
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.worker.presence import Presence

type Release = Mapping[str, JobType]


def release(function: Callable[..., Any], name: str = "billing.refund", **options: Any) -> Release:
    """The registry of a process whose only job is this function."""
    with registry.isolated():
        job(owner="billing", name=name, **options)(function)
        return registry.job_types()


def report(code: Release, worker: str) -> Presence:
    """Report as a running worker with this code does every few seconds."""
    presence = Presence(worker, code.values(), slots=1)
    presence.report(held=0, rate=0, sleeps=True)
    job_type_table.forget()
    return presence


def start(code: Release, worker: str) -> Presence:
    """Do what a worker with this code does at its start."""
    job_type_table.sync(code, by_worker=True)
    return report(code, worker)


def in_force(code: Release) -> bool:
    job_type_table.forget()
    return job_type_table.matching(code, using="worker").keys() == code.keys()
