"""The `@drill` decorator, with which a developer declares a job's drill arguments and how to count its effects."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.identifiers import identity_key
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.functions.function_job import Job
from fencewatch.workitems.jobs.payloads import canonical

type Arguments = Mapping[str, Any] | Callable[[Operation], Mapping[str, Any]]
type Count = Callable[[Operation], int]


@dataclass(frozen=True, kw_only=True)
class Operation:
    """One operation of a drill, as passed to the functions that build its arguments and count its effects.

    `number` counts the drill's operations from 1. `payload` is what the handler receives, and is empty while the
    arguments are being built. `uuid_key` is None if the job type uses legacy idempotency keys.
    """

    number: int
    tenant_id: str
    operation_id: str
    key: str
    payload: Mapping[str, Any]
    uuid_key: str | None = None

    @property
    def identity_key(self) -> str:
        """The idempotency key that is sent to the target. See `Work.identity_key`."""
        return self.uuid_key or identity_key(tenant_id=self.tenant_id, operation_id=self.operation_id)


@dataclass(kw_only=True)
class Sample:
    """A job type's `@drill` declaration: the arguments to test it with, and a function that counts its effects."""

    job: Job | JobType
    arguments: Arguments
    count: Count | None = None

    def __call__(self, count: Count) -> Count:
        self.count = count
        return count

    @property
    def definition(self) -> JobType:
        """The `JobType` that this drill declaration is for."""
        return self.job.definition if isinstance(self.job, Job) else self.job

    def body(self, operation: Operation) -> bytes:
        """Build the payload of a drill's operation. Raises BadItem, or any error of `@drill`'s `arguments` function."""
        given = self.arguments(operation) if callable(self.arguments) else self.arguments
        if isinstance(self.job, Job):
            return self.job.body(given)
        return canonical({"version": max(self.job.schema), **given})


_samples: dict[str, Sample] = {}


def drill(job: Job | JobType, *, arguments: Arguments) -> Sample:
    """Declare a job's drill, by decorating a function that counts one operation's effects at the target.

        @drill(pay_back, arguments={"invoice_id": 7, "amount": 100})
        def refunds(operation) -> int:
            return len(provider.refunds(key=operation.identity_key))

    `arguments` holds the job's arguments, or is a function that builds them for each `Operation`, for example by
    creating an invoice. See docs/guides/drills.md.
    """
    if not isinstance(job, Job | JobType):
        raise BadJobType("drill: the first argument is the job itself, as in @drill(refund, arguments={...}).")
    sample = Sample(job=job, arguments=arguments)
    _samples[sample.definition.name] = sample
    return sample


def sample_of(job: JobType) -> Sample | None:
    """Return a job type's drill declaration, or None if it has none."""
    return _samples.get(job.name)
