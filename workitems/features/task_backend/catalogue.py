"""The tasks that this process has imported, and the job types that they become."""

import hashlib
import re
import sys
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from string import Formatter
from threading import RLock
from typing import Any

from django.core.signals import setting_changed
from django.dispatch import receiver

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.features.task_backend import frameworks, options, payload, running
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.functions.function_job import job
from fencewatch.workitems.jobs.limits import Limits
from fencewatch.workitems.jobs.payloads.arguments import VERSION
from fencewatch.workitems.jobs.registration import registry, schedule_options

LEASE = 3_600  # of an at-most-once task, which was not written to send heartbeats, and is never taken over
CLAIM_LEASE = 60  # the part of LEASE that a worker takes at a time, so that its death shows soon
_NAME = re.compile(r"[a-z][a-z0-9_]*(\.[a-z][a-z0-9_]*)*")
_NAME_CHARS = 100


@dataclass(frozen=True, kw_only=True)
class TaskJob:
    """A declared task with its job types: one for its own queue, and one for each queue that it can be moved to."""

    task: Any
    by_queue: dict[str, JobType]
    key: Any  # a format string, a function or None
    tenant: Any  # likewise

    def definition(self, queue: str) -> JobType:
        """Return the job type for a queue. A queue that QUEUES does not list counts as the task's own."""
        return self.by_queue.get(queue) or self.by_queue[self.task.queue_name]

    def queue_of(self, job_type: str) -> str | None:
        """Return the queue whose job type has or had this name, or None."""
        return next((queue for queue, definition in self.by_queue.items() if job_type in definition.names), None)


_declared: dict[str, Any] = {}  # by module path
_jobs: dict[str, TaskJob] = {}
_lock = RLock()


def declare(task: Any) -> None:
    """Remember a task as its module declares it. Later copies, which `Task.using` makes, change nothing."""
    path = task.module_path
    named: Any = vars(sys.modules.get(task.func.__module__, sys)).get(task.func.__name__)
    with _lock:
        if path not in _declared or _declared[path].func is not task.func:
            _forget(path)  # its module was reloaded
            _declared[path] = named if frameworks.of_task(named) and named.func is task.func else task


def job_of(task: Any) -> TaskJob:
    """Return a task's job types, and register them at the first call. Raise BadJobType if its options are invalid."""
    path = task.module_path
    declared = _declared.setdefault(path, task)
    if declared.func is not task.func:
        raise BadJobType(f"{path}: two tasks have this name, so a worker cannot tell them apart; rename one.")
    if path in _jobs:
        return _jobs[path]
    given = options.options_of(declared)  # outside the lock, because it may import modules that declare tasks
    with _lock:
        try:
            return _jobs.get(path) or _jobs.setdefault(path, _register(declared, given))
        except TypeError as error:  # an unknown option
            raise BadJobType(f"{path}: its job options are invalid: {error}.") from None


def jobs() -> list[TaskJob]:
    """Return the job types of all tasks that have been imported, and register them. Raise BadJobType."""
    # After a failed import, a task would run without the rest of its module.
    return [job_of(task) for task in list(_declared.values()) if task.func.__module__ in sys.modules]


def task_named(job_type: str) -> Any:
    """Return the imported task whose job type has or had this name, or None."""
    return next((one.task for one in jobs() if one.queue_of(job_type) is not None), None)


def in_queues(job_types: Iterable[JobType], queues: Collection[str]) -> list[JobType]:
    """Return the job types of these queues, or all if there is none. Jobs that are no tasks are in the queue `default`.

    Raises: BadJobType for a queue without job types, which is probably a misspelling.
    """
    of_job = [(job, getattr(job.handler, "queue", options.DEFAULT_QUEUE)) for job in job_types]
    known = {queue for _, queue in of_job}
    for queue in sorted(set(queues) - known):
        raise BadJobType(f"No task is in the queue {queue}. The queues are: {', '.join(sorted(known))}.")
    return [job for job, queue in of_job if not queues or queue in queues]


def _register(task: Any, given: dict[str, Any]) -> TaskJob:
    key, tenant, fails_on = given.pop("key", None), given.pop("tenant", None), given.pop("fails_on")
    _check(task, given, key=key, tenant=tenant)
    name, formers = given.pop("name", None) or _name(task.module_path), given.pop("former_names", ())
    if isinstance(formers, str):
        raise BadJobType(f"{task.module_path}: former_names must be a list of names.")
    if "limits" in given:
        given["limits"] = Limits.given(given["limits"], of=name, arguments=payload.located_arguments(task))
    given = schedule_options.with_payload(name, given, task.func, partial(_scheduled_call, task))
    has_long_lease = "lease" not in given and not any(given.get(target) for target in options.TARGETS)
    defaults = {
        "owner": task.module_path.partition(".")[0],
        "schema": {VERSION: payload.schema_of(task)},
        **({"lease": LEASE} if has_long_lease else {}),
        **({} if given.get("cron") is None else {"priority": int(task.priority)}),  # other runs bring their own
    }
    by_queue: dict[str, JobType] = {}
    # Keys are per job type, so a task with a key has only one.
    for queue in (task.queue_name, *sorted(() if key else options.queues() - {task.queue_name})):
        suffix = f".on_{queue}" if by_queue else ""
        names: dict[str, Any] = {
            "name": _name(name + suffix),
            "former_names": [_name(former + suffix) for former in formers],
        }
        definition = job(**defaults | given | names)(running.function_of(task, fails_on)).definition
        vars(definition.handler).update(function=task.func, queue=queue)  # for `JobType.reach` and `in_queues`
        if has_long_lease:
            vars(definition.handler).update(claim_lease=CLAIM_LEASE)
        by_queue[queue] = definition
        # A periodic task is enqueued in its own queue only.
        given = {option: value for option, value in given.items() if option not in schedule_options.OPTIONS}
    return TaskJob(task=task, by_queue=by_queue, key=key, tenant=tenant)


def _scheduled_call(task: Any, arguments: Mapping[str, Any]) -> bytes:
    framework = frameworks.of_task(task)
    assert framework is not None
    return payload.body_of(task, (), framework.base.normalize_json(arguments), has_key=True)


def _check(task: Any, given: dict[str, Any], **rules: Any) -> None:
    path = task.module_path
    for option in sorted(given.keys() & {"schema", "instead_of"}):
        raise BadJobType(f"{path}: {option} is not for tasks; write the function as a @job.")
    if "priority" in given:
        raise BadJobType(f"{path}: priority is an option of the task itself, as in @task(priority=10).")
    if given["api"] is not None and not task.takes_context:
        raise BadJobType(f"{path}: a task with api calls `context.work.post`, so it needs @task(takes_context=True).")
    if given.get("cron") is not None and rules["tenant"] is not None and given.get("cron_tenants") is None:
        raise BadJobType(f'{path}: tenant does not apply to scheduled runs; add cron_tenants="all", or a list of ids.')
    parameters = payload.signature_of(task, follow_wrapped=True).parameters
    takes_any = any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values())
    for option, rule in rules.items():
        if rule is None or callable(rule):
            continue
        try:
            named = {re.split(r"[.\[]", field)[0] for _, field, _, _ in Formatter().parse(rule) if field is not None}
        except TypeError, ValueError:
            named = {""}
        if not rule or "" in named or (named - parameters.keys() and not takes_any):
            raise BadJobType(
                f'{path}: {option} must be a function, or a format string that names its arguments, as in "refund-{{pk}}".'
            )


def _name(path: str) -> str:
    """Return a task's module path as a job type's name. If it must be changed for that, a hash keeps it unique."""
    if _NAME.fullmatch(path) and len(path) <= _NAME_CHARS:
        return path
    plain = re.sub(r"[^a-z0-9_.]", "_", path.lower())[9 - _NAME_CHARS :]
    words = [word.lstrip("0123456789_") for word in plain.split(".")]
    return f"{'.'.join(filter(None, words)) or 'task'}_{hashlib.sha256(path.encode()).hexdigest()[:8]}"


def _forget(path: str) -> None:
    if path in _jobs:
        for definition in _jobs.pop(path).by_queue.values():
            registry.remove(definition)


@receiver(setting_changed)
def _settings_changed(*, setting: str, **_: Any) -> None:
    with _lock:
        for path in list(_jobs) if setting == "TASKS" else ():
            _forget(path)
