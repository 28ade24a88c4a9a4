"""The API for job authors: decorators, the `Work` object that handlers receive, target adapters and payloads.

Start with functions/function_job.py (`@job`) and work.py (`Work`). The package `worker` runs the jobs.
"""

from fencewatch.workitems.errors import Conflict, InputRefused, OwnershipLost, Terminal
from fencewatch.workitems.jobs.async_work import AsyncWork
from fencewatch.workitems.jobs.cancellation import Cancellation
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.definition import JobType, KeyRecord
from fencewatch.workitems.jobs.functions.function_job import Job, job
from fencewatch.workitems.jobs.http.webhooks import Settled
from fencewatch.workitems.jobs.limits import Limit
from fencewatch.workitems.jobs.providers.api import Api
from fencewatch.workitems.jobs.reconcile import Answer, cannot_tell, did_not_happen, happened
from fencewatch.workitems.jobs.registration.registry import job_type
from fencewatch.workitems.jobs.work import InDoubt, Work
from fencewatch.workitems.states import SideEffect, Target

__all__ = [
    "Answer",
    "Api",
    "AsyncWork",
    "Cancellation",
    "Conflict",
    "InDoubt",
    "InputRefused",
    "Job",
    "JobType",
    "KeyRecord",
    "Limit",
    "Outcome",
    "OwnershipLost",
    "Settled",
    "SideEffect",
    "Target",
    "Terminal",
    "Work",
    "cannot_tell",
    "did_not_happen",
    "happened",
    "job",
    "job_type",
]
