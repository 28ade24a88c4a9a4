"""Samples: with which arguments a job type is drilled, and who counts its effects. Developers write them beside a job."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.identifiers import identity_key
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.function_job import Job
from fencewatch.workitems.jobs.payloads import canonical

type Arguments = Mapping[str, Any] | Callable[[Operation], Mapping[str, Any]]
type Count = Callable[[Operation], int]


@dataclass(frozen=True, kw_only=True)
class Operation:
    """One operation of a drill, as the functions beside a job see it.

    `number`: 1, 2, 3 and so on. `payload`: what the handler gets; empty while the arguments are made.
    `uuid_key`: None if the job type has keys of the old form.
    """

    number: int
    tenant_id: str
    operation_id: str
    key: str
    payload: Mapping[str, Any]
    uuid_key: str | None = None

    @property
    def identity_key(self) -> str:
        """The idempotency key that the target gets. See `Work.identity_key`."""
        return self.uuid_key or identity_key(tenant_id=self.tenant_id, operation_id=self.operation_id)


@dataclass(kw_only=True)
class Sample:
    """What a drill needs to know of a job type. Decorate a function with it, which then counts the effects."""

    job: Job | JobType
    arguments: Arguments
    count: Count | None = None

    def __call__(self, count: Count) -> Count:
        self.count = count
        return count

    @property
    def definition(self) -> JobType:
        """The job type."""
        return self.job.definition if isinstance(self.job, Job) else self.job

    def body(self, operation: Operation) -> bytes:
        """The payload of an operation. Raises: BadItem, and whatever the developer's function raises."""
        given = self.arguments(operation) if callable(self.arguments) else self.arguments
        if isinstance(self.job, Job):
            return self.job.body(given)
        return canonical({"version": max(self.job.schema), **given})


_samples: dict[str, Sample] = {}


def drill(job: Job | JobType, *, arguments: Arguments) -> Sample:
    """Say how to drill a job. Decorate with this a function that counts the effects of one operation at the target:

        @drill(pay_back, arguments={"invoice_id": 7, "amount": "1.00"})
        def refunds(operation) -> int:
            return len(provider.refunds(key=operation.identity_key))

    `arguments`: those of the job, or a function that makes them for one operation, such as a new invoice.
    See docs/guides/drills.md.
    """
    if not isinstance(job, Job | JobType):
        raise BadJobType("drill: the first argument is the job itself, as in @drill(refund, arguments={...}).")
    sample = Sample(job=job, arguments=arguments)
    _samples[sample.definition.name] = sample
    return sample


def sample_of(job: JobType) -> Sample | None:
    """The sample of a job type, if somebody wrote one."""
    return _samples.get(job.name)
