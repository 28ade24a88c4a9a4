"""Assertions about the jobs that a test has enqueued."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from django.db import connections
from django.utils import timezone

from fencewatch.workitems.conf import options
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.features.project.host import job_modules
from fencewatch.workitems.features.task_backend import catalogue, frameworks, payload
from fencewatch.workitems.features.task_backend import options as task_options
from fencewatch.workitems.features.testing.item import Item
from fencewatch.workitems.features.testing.queue import queue
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.payloads.argument_types import from_json
from fencewatch.workitems.jobs.payloads.repeats import with_defaults
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.states import State

__unittest = __tracebackhide__ = True  # unittest and pytest end the traceback of a failure at the test's own line

_OF_ENQUEUE = ("key", "tenant", "at", "priority")
_MOST_SHOWN = 20


@dataclass(frozen=True, kw_only=True)
class EnqueuedJob:
    """A snapshot of a job that a test has enqueued. `error` is the exception of a run, in the result of `run_jobs`."""

    name: str
    key: str
    tenant: str
    arguments: Mapping[str, Any]
    at: datetime | None
    state: State
    outcome_code: str | None
    attempts: int
    priority: int = 0
    error: BaseException | None = field(default=None, compare=False)

    def __repr__(self) -> str:
        optional = {name: value for name, value in (("at", self.at), ("priority", self.priority)) if value}
        given = {"key": self.key, "tenant": self.tenant, **optional, **self.arguments}
        return f"<{_spelled(self.name, given)}: {' '.join(filter(None, (self.state, self.outcome_code)))}>"


def enqueued_jobs(job: Any = None, /, **expected: Any) -> list[EnqueuedJob]:
    """Return the jobs that this test has enqueued, oldest first, whether or not they have run.

    `job` is a job, its name or a task. `expected` takes what `enqueue` takes: `key`, `tenant`, `at` and the job's
    arguments; and `priority`, unless the job has an argument of that name. Whatever is left out matches any value.

    Raises: TypeError for an argument that the job does not have, since nothing could match it.
    """
    definition = None if job is None else definition_of(job)
    if definition is not None:
        _refuse_unknown(definition, expected)
    names = None if job is None else names_of(job)
    found = [snapshot(item) for item in items() if names is None or item.job_type in names]
    if not found and frameworks.of_task(job) and job.backend not in task_options.aliases():
        raise AssertionError(
            f"{job.module_path} uses the task backend {job.backend}, whose tasks these helpers cannot see. In the"
            f" settings of the tests, make it {task_options.BACKEND}."
        )
    return [one for one in found if _matches(one, expected)]


def assert_enqueued(job: Any, /, **expected: Any) -> EnqueuedJob:
    """Fail unless exactly one enqueued job matches, and return it. The parameters are those of `enqueued_jobs`."""
    found = enqueued_jobs(job, **expected)
    if len(found) == 1:
        return found[0]
    wanted = _spelled(definition_of(job).name, expected)
    if found:
        raise AssertionError(f"Expected one {wanted}, but {len(found)} were enqueued:{listed(found)}")
    others = enqueued_jobs()
    instead = f"Enqueued instead:{listed(others)}" if others else "Nothing was enqueued."
    if connections[options.DATABASE].run_on_commit:
        instead += (
            "\nAn on_commit hook may not have run: in a TestCase it needs captureOnCommitCallbacks(execute=True)."
        )
    raise AssertionError(f"Expected {wanted}. {instead}")


def assert_not_enqueued(job: Any = None, /, **expected: Any) -> None:
    """Fail if an enqueued job matches. The parameters are those of `enqueued_jobs`; without any, every job matches."""
    if found := enqueued_jobs(job, **expected):
        wanted = _spelled("job" if job is None else definition_of(job).name, expected)
        raise AssertionError(f"Expected no {wanted}. Enqueued:{listed(found)}")


def items() -> list[Item]:
    """Return the items of the stand-in queue. Raise AssertionError, with the fix, if enqueues do not go there."""
    stand_in.require_test_database()
    if options.TEST_SCHEMA:
        raise AssertionError("With the option TEST_SCHEMA, jobs go to the real tables. Turn it off for these helpers.")
    if not stand_in.current():
        raise AssertionError(
            "This helper was imported after the test database had got the real schema. Import it at the top of the"
            f" test's module, or set {stand_in.ALWAYS}."
        )
    return queue.items()


def definition_of(job: Any) -> JobType:
    """Return the job type of a `@job` function, of a task or of a name. Raise TypeError for anything else."""
    if frameworks.of_task(job):
        return catalogue.job_of(job).definition(job.queue_name)
    if isinstance(job, str):
        return registry.job_types().get(job) or _import_job(job)
    definition = getattr(job, "definition", job)
    if not isinstance(definition, JobType):
        raise TypeError(f"{job!r} is no job. Pass a function that is decorated with @job, or its name.")
    return definition


def names_of(job: Any) -> list[str]:
    """Return the job type names that `definition_of` stands for: a task has one for each queue."""
    definitions = catalogue.job_of(job).by_queue.values() if frameworks.of_task(job) else [definition_of(job)]
    return [definition.name for definition in definitions]


def _import_job(name: str) -> JobType:
    failure = None
    for module in job_modules():
        try:
            if found := registry.load([module]).get(name):
                return found
        except Exception as error:  # noqa: BLE001 - it may be another library's `jobs.py`
            failure = error
    raise TypeError(
        f"There is no job {name}. The project has: {', '.join(registry.job_types()) or 'none'}."
    ) from failure


def snapshot(item: Item, error: BaseException | None = None) -> EnqueuedJob:
    """Describe an item to a test."""
    return EnqueuedJob(
        name=item.job_type,
        key=item.operation_id.removeprefix(f"{item.job_type}/"),
        tenant=item.tenant_id,
        arguments=_arguments_of(item),
        at=item.scheduled_for,
        state=State(item.state),
        outcome_code=item.outcome_code,
        attempts=item.attempts,
        priority=item.priority,
        error=error,
    )


def listed(jobs: list[EnqueuedJob]) -> str:
    """Format jobs for a failure message, one to a line."""
    more = f"\n  and {len(jobs) - _MOST_SHOWN} more" if len(jobs) > _MOST_SHOWN else ""
    return "".join(f"\n  {job!r}" for job in jobs[:_MOST_SHOWN]) + more


def _arguments_of(item: Item) -> dict[str, Any]:
    body = item.body or b""
    if body.startswith(payload.START) and (task := catalogue.task_named(item.job_type)):
        return payload.arguments_in(task, json.loads(body))
    job = registry.job_types().get(item.job_type)
    try:
        given = with_defaults(json.loads(body), job.defaults if job else {})
        arguments = {name: value for name, value in given.items() if name != "version"}
    except ValueError, TypeError:  # `fencewatch.enqueue` takes any bytes
        return {}
    function = getattr(job.handler, "function", None) if job else None
    return from_json(function, arguments) if function else arguments


def _matches(job: EnqueuedJob, expected: Mapping[str, Any]) -> bool:
    if expected.get("key") is not None and "key" not in job.arguments:  # a task's argument may have any name
        expected = {**expected, "key": str(expected["key"])}  # as `enqueue` does
    at = expected.get("at")
    if isinstance(at, datetime) and timezone.is_naive(at) and "at" not in job.arguments:  # `run_after` without USE_TZ
        expected = {**expected, "at": timezone.make_aware(at, timezone.get_default_timezone())}
    has = {**{name: getattr(job, name) for name in _OF_ENQUEUE}, **job.arguments}
    return all(name in has and _as_sent(value) == has[name] for name, value in expected.items())


def _as_sent(value: Any) -> Any:
    """Return a value with lists in place of its tuples, as a job receives it."""
    if isinstance(value, dict):
        return {name: _as_sent(inner) for name, inner in value.items()}
    return [_as_sent(inner) for inner in value] if isinstance(value, list | tuple) else value


def _refuse_unknown(job: JobType, expected: Mapping[str, Any]) -> None:
    schemas: list[Any] = list(job.schema.values())
    schemas = [one["properties"]["kwargs"] if payload.USING in one.get("properties", ()) else one for one in schemas]
    if any(schema.get("additionalProperties", True) for schema in schemas):
        return
    known = {name for schema in schemas for name in schema.get("properties", ())} - {"version"} | {*_OF_ENQUEUE}
    if unknown := sorted(expected.keys() - known):
        raise TypeError(f"{job.name} has no argument {unknown[0]}. It has: {', '.join(sorted(known))}.")


def _spelled(name: str, given: Mapping[str, Any]) -> str:
    return f"{name}({', '.join(f'{argument}={value!r}' for argument, value in given.items())})"
