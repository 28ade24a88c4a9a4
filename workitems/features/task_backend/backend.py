"""The backend class that the setting TASKS names, which enqueues tasks and reads their results."""

import json
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from functools import cached_property
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

from django.core import checks
from django.utils import timezone

from fencewatch.workitems.errors import BadJobType, Conflict
from fencewatch.workitems.features.task_backend import (
    catalogue,
    discovery,
    frameworks,
    options,
    payload,
    records,
    results,
)
from fencewatch.workitems.features.task_backend.running import with_alias
from fencewatch.workitems.jobs.producer import Call, present_tenant, submit
from fencewatch.workitems.protocol import Answer
from fencewatch.workitems.states import State

_OF_PATTERNS = "A pattern matches a task's module and function, as in billing.tasks.send_receipt."
# Celery imports the `tasks` module of every app, also in a project that has neither framework.
_Base: Any = frameworks.installed()[0].module("backends.base").BaseTaskBackend if frameworks.installed() else object


class Backend(_Base):  # type: ignore[misc]
    """The backend that runs the tasks of `django.tasks` and its backport on `fencewatch worker`.

    A task runs at most once, unless `job_options` says where it acts. See docs/guides/django-tasks.md.
    """

    runs_on_fencewatch = True
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    @cached_property
    def _framework(self) -> frameworks.Framework:
        return frameworks.of_backend(self)

    @property
    def task_class(self) -> Any:
        """Return the `Task` class of the framework that uses this backend."""
        return self._framework.base.Task

    def validate_task(self, task: Any) -> None:
        """Apply Django's rules to a task, and remember it so that a worker can run it. Raises: InvalidTask."""
        flags = dict.fromkeys(("supports_defer", "supports_async_task", "supports_priority"), True)
        rules = (frameworks.of_task(task) or self._framework).module("backends.base").BaseTaskBackend
        rules.validate_task(SimpleNamespace(queues=self.queues, **flags), task)
        catalogue.declare(task)

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Enqueue a task inside the caller's transaction, if there is one, and return its `TaskResult`.

        Raises: TypeError if the arguments are no JSON or do not fit the function; the errors of `Job.enqueue`.
        """
        framework = frameworks.of_task(task) or self._framework
        job = catalogue.job_of(task)
        self.validate_task(task)
        if job.key and task.queue_name != job.task.queue_name:
            raise framework.invalid_task(f"{task.module_path} has a key, so it stays in the queue that it declares.")
        task = payload.task_as_enqueued(task, {"backend": self.alias})
        args, kwargs = framework.base.normalize_json(args), framework.base.normalize_json(kwargs)
        body = payload.body_of(task, args, kwargs, has_key=bool(job.key))
        key = payload.filled(task, "key", job.key, args, kwargs) if job.key else uuid4().hex
        tenant = present_tenant(job.tenant and payload.filled(task, "tenant", job.tenant, args, kwargs))
        at = task.run_after
        definition = job.definition(task.queue_name)
        call = Call(
            operation_id=f"{definition.name}/{key}",
            job_type=definition.name,
            body=body,
            at=timezone.make_aware(at, timezone.get_default_timezone()) if at and timezone.is_naive(at) else at,
            priority=int(task.priority),  # Django accepts 5.0
            former_names=definition.former_names,
        )
        (answer,) = submit([call], tenant=tenant)
        if answer.outcome == Answer.CONFLICT:
            raise Conflict
        # Of an item that retention has removed, only the outcome is left.
        record = records.find(answer.op_digest, tenant=tenant, with_payload=False) or {
            "state": answer.state,
            "outcome_code": answer.outcome_code,
            "attempts": [],
            "enqueued_at": None,
            "updated_at": None,
        }
        task = job.task if job.key else task  # this may be a replay, and the record has the first call's options
        task = payload.task_as_enqueued(task, {"backend": self.alias, "queue_name": job.queue_of(definition.name)})
        result = results.result_of(task, results.id_of(answer.op_digest), record, {"args": args, "kwargs": kwargs})
        if answer.outcome == Answer.ENQUEUED:
            framework.module("signals").task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        """Return the `TaskResult` with this id. If the caller has a current tenant, it must be that tenant's.

        Raises: TaskResultDoesNotExist.
        """
        record = _record(result_id, self._framework, with_payload=True)
        task = catalogue.task_named(record["job_type"])
        if task is None:
            discovery.load()
            task = catalogue.task_named(record["job_type"])
        if task is None:
            missing = self._framework.module("exceptions").TaskResultDoesNotExist
            raise missing(f"{result_id} belongs to {record['job_type']}, and this code declares no such task.")
        try:
            stored = json.loads(record["body"])
        except TypeError, ValueError:  # the payload is lost or damaged, and a worker quarantines the item
            stored = {}
        queue = catalogue.job_of(task).queue_of(record["job_type"])
        task = payload.task_as_enqueued(task, with_alias(task, stored.get(payload.USING, {})) | {"queue_name": queue})
        return results.result_of(task, result_id, record, stored)

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        """Report invalid job options and patterns that match no task, once for all aliases."""
        if self.alias != next(iter(options.aliases()), None):
            return []
        try:
            tasks = [job.task for job in discovery.load()]
            patterns = [pattern for pattern, _ in options.patterns()]
        except BadJobType as error:
            return [checks.Error(str(error), id="fencewatch.E003")]
        unused = [one for one in patterns if not any(fnmatchcase(task.module_path, one) for task in tasks)]
        return [
            checks.Warning(f"{one} in TASKS matches no task.", hint=_OF_PATTERNS, id="fencewatch.W030")
            for one in unused
        ]


def state_of(result: Any) -> State:
    """Return the present state of a `TaskResult` in Fencewatch, which tells `unknown` and `quarantined` from the rest.

    Raises: TaskResultDoesNotExist, as `refresh` does.
    """
    framework = frameworks.of_task(result.task)
    assert framework is not None
    return State(_record(result.id, framework, with_payload=False)["state"])


def _record(result_id: str, framework: frameworks.Framework, *, with_payload: bool) -> records.Record:
    digest = results.digest_in(result_id)
    record = digest and records.find(digest, tenant=present_tenant(None), with_payload=with_payload)
    if not record:
        raise framework.module("exceptions").TaskResultDoesNotExist(result_id)
    return record
