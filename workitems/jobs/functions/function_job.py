"""The `@job` decorator, which turns a function into a background job with one operation per key.

Workers discover jobs in each app's `jobs.py`. `fencewatch.job_type` is the lower-level form.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from datetime import datetime
from functools import update_wrapper
from typing import TYPE_CHECKING, Any, Concatenate, Literal, Protocol, Self

from asgiref.sync import sync_to_async
from django.apps import apps

from fencewatch.workitems.errors import BadItem, BadJobType, Conflict
from fencewatch.workitems.jobs import cancellation
from fencewatch.workitems.jobs.cancellation import Cancellation
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.functions.function_handler import handler_of
from fencewatch.workitems.jobs.http import webhooks
from fencewatch.workitems.jobs.http.webhooks import Settled
from fencewatch.workitems.jobs.payloads.arguments import VERSION, body_of, schema_of
from fencewatch.workitems.jobs.payloads.repeats import with_defaults
from fencewatch.workitems.jobs.producer import Call, submit
from fencewatch.workitems.jobs.providers.api import Api
from fencewatch.workitems.jobs.registration.registry import job_type
from fencewatch.workitems.jobs.registration.schedule_options import with_payload
from fencewatch.workitems.protocol import Answer, Enqueued
from fencewatch.workitems.protocol.enqueue import check_priority
from fencewatch.workitems.states import CANCELLED, SideEffect, Target

log = logging.getLogger(__name__)


class Job[**Arguments = ...]:  # the default makes a plain `Job` a valid annotation
    """A function decorated with `@job`. Call it like the function to test it."""

    def __init__(self, function: Callable[..., Any], definition: JobType) -> None:
        update_wrapper(self, function)
        self.definition = definition
        self._function = function
        self._priority: int | None = None

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<Job {self.definition.name}>"

    def using(self, *, priority: int | None = None) -> Self:
        """Return a copy of this job that enqueues with another priority, from -100 to 100. Higher runs first.

        None stands for the job's own. The priority is no part of the key: a repeat with another one is a replay, and
        the item keeps the first.

        Raises: BadItem for an invalid priority.
        """
        check_priority(priority)
        changed = copy(self)
        changed._priority = priority
        return changed

    if TYPE_CHECKING:  # a ParamSpec cannot follow keyword-only parameters, so these signatures allow positions too

        def enqueue(
            self,
            key: str,
            tenant: str | None = None,
            at: datetime | None = None,
            *args: Arguments.args,
            **arguments: Arguments.kwargs,
        ) -> Enqueued:
            """Enqueue this job, inside the caller's transaction if there is one. Pass all arguments by name."""

        async def aenqueue(
            self,
            key: str,
            tenant: str | None = None,
            at: datetime | None = None,
            *args: Arguments.args,
            **arguments: Arguments.kwargs,
        ) -> Enqueued:
            """Enqueue this job from async code. Pass all arguments by name."""

    else:

        def enqueue(
            self, *, key: str, tenant: str | None = None, at: datetime | None = None, **arguments: Any
        ) -> Enqueued:
            """Enqueue this job with these arguments, inside the caller's transaction if there is one.

            `key` names the business intent, such as `refund-17`; derive it from your data, never from a clock or a
            random number. Repeating the call enqueues nothing: it returns `replay` with the state of the existing item.
            `tenant` is optional while there is only one. `at` is the earliest time to run. Arguments are strings,
            numbers, booleans, None, lists and dicts; or UUID, Decimal, date and aware datetime, if the function
            annotates them so.

            Raises: Conflict if the key was used with other arguments; BadItem for invalid arguments; TenantNeeded,
            UnknownTenant or NotSetUp. With sharding, LivesElsewhere or TwoTransactions if the job cannot commit with
            the caller's transaction.
            """
            return self._enqueue(key, tenant, at, arguments)

        async def aenqueue(self, **arguments: Any) -> Enqueued:
            """Enqueue this job from async code. See `enqueue`."""
            return await sync_to_async(self.enqueue)(**arguments)

    def _enqueue(self, key: object, tenant: str | None, at: datetime | None, arguments: Mapping[str, Any]) -> Enqueued:
        call = Call(
            operation_id=f"{self.definition.name}/{_key_text(key)}",
            job_type=self.definition.name,
            body=self.body(arguments),
            at=at,
            priority=self.definition.priority if self._priority is None else self._priority,
            former_names=self.definition.former_names,
            defaults=self.definition.defaults,
        )
        (answer,) = submit([call], tenant=tenant)
        if answer.outcome == Answer.CONFLICT:
            raise Conflict
        if answer.outcome_code == CANCELLED:
            log.warning("%s was not enqueued: its key belongs to a cancelled job. Use a new key.", self.definition.name)
        return answer

    def cancel(self, *, key: str, tenant: str | None = None) -> Cancellation:
        """Withdraw the job with this key if it has never begun, inside the caller's transaction if there is one.

        The result is true if the job is cancelled, by this call or an earlier one. If it is false, nothing changed, and
        the job may have run or may still run. The call never waits for a running job. `key` and `tenant` are as for
        `enqueue`. The key stays used: enqueueing it again is a replay, and runs nothing.

        Raises: BadItem or BadIdentifier for an invalid key; the tenant and database errors of `enqueue`.
        """
        return cancellation.cancel(self.definition.names, key=_key_text(key), tenant=tenant)

    async def acancel(self, *, key: str, tenant: str | None = None) -> Cancellation:
        """Withdraw a job from async code. See `cancel`."""
        return await sync_to_async(self.cancel)(key=key, tenant=tenant)

    def settle(
        self,
        result: Literal["succeeded", "failed"],
        *,
        key: str | None = None,
        reference: str | None = None,
        tenant: str | None = None,
        code: str | None = None,
    ) -> Settled:
        """Finish a sent job with the result that its provider's webhook reports. Authenticate the webhook first.

        Identify the job by `key` (that of `enqueue`, or the idempotency key) or by the provider's `reference`. The job
        may be pending, unknown or still running. If the outcome is `applied`, the code after its API call does not run.
        `tenant` is as for `enqueue`, and `code` is the outcome code. The call is idempotent.

        Raises: BadItem for invalid arguments; the tenant and database errors of `enqueue`.
        """
        return webhooks.settle(self.definition.names, result, key=key, reference=reference, tenant=tenant, code=code)

    async def asettle(self, result: Literal["succeeded", "failed"], **arguments: Any) -> Settled:
        """Finish a sent job from async code. See `settle`."""
        return await sync_to_async(self.settle)(result, **arguments)

    def body(self, given: Mapping[str, Any]) -> bytes:
        """Return the canonical JSON payload for the job arguments `given`. Raise BadItem if they are invalid."""
        required = self.definition.schema.get(VERSION, {}).get("required", ())  # a job's own schema may need a default
        defaults = {name: text for name, text in self.definition.defaults.items() if name in required}
        return body_of(self._function, with_defaults(given, defaults), name=self.definition.name)


class _Decorator(Protocol):
    def __call__[**P](self, function: Callable[Concatenate[Any, P], Any], /) -> Job[P]: ...


def job(
    *misplaced: object,
    owner: str = "",
    name: str | None = None,
    former_names: Sequence[str] = (),
    same_database: bool = False,
    api: Api | None = None,
    harmless: bool = False,
    lease: int = 60,
    priority: int = 0,
    **more: Any,
) -> _Decorator:
    """Turn a function into a job. Its first parameter receives the `Work`, the others the arguments of `enqueue`.

    Declare where the job acts, so that it can be retried safely:

    - `same_database=True`: only in this database. It runs in one transaction, which a stale worker cannot commit.
    - `api=Api(...)`: at a provider, through `work.post` or `work.call_sdk`; see docs/guides/providers.md.
    - `harmless=True`: running twice does no harm, as when filling a cache.
    - none of these: it runs at most once. If its outcome is unknown, an operator decides.

    `owner` is the team that handles failures. `name` defaults to `app.function`. When you rename or move the function,
    list its `former_names`, oldest first, so that its items and keys stay its own. `lease` is the number of seconds
    without a heartbeat after which another worker takes over. `priority` is from -100 to 100, and higher runs first;
    `Job.using` changes it for one call. `more` takes options of `job_type`, such as `max_attempts`.
    With `cron="0 6 * * *"`, workers enqueue the job at those times; see docs/guides/periodic-jobs.md.

    Raises: BadJobType, whose message says what to change.
    """

    if misplaced:
        raise BadJobType("write @job(owner=...) with brackets, and each option by its name.")

    def make[**P](function: Callable[Concatenate[Any, P], Any], /) -> Job[P]:
        named = name or _name_of(function)
        targets = {"same_database": same_database, "api": api, "harmless": harmless}
        given = [option for option, value in targets.items() if value]
        if len(given) > 1:
            raise BadJobType(
                f"{named}: {' and '.join(given)} exclude each other; keep the one that says where it acts."
            )
        target = {"same_database": Target.A, "api": Target.C, "harmless": Target.E}[given[0]] if given else Target.D
        if more.get("together"):
            raise BadJobType(f"{named}: together needs the long form, fencewatch.job_type, whose function gets a list.")
        once = target == Target.D
        definition = job_type(
            named,
            former_names=former_names,
            target=target,
            owner=owner,
            lease=lease,
            priority=priority,
            **{
                "schema": {VERSION: schema_of(function, named)},
                "side_effect": SideEffect.IDEMPOTENT if target in (Target.A, Target.E) else SideEffect.IRREVERSIBLE,
                "max_attempts": 1 if once else 10,
                "attempts_ceiling": 100,
                "auto_redrives": 0 if once or target in (Target.A, Target.E) else 3,
                **({} if api is None else _of_api(api)),
                **with_payload(named, more, function, lambda given: body_of(function, given, name=named)),
            },
        )(handler_of(function, target))
        return Job(function, definition)

    return make


def _key_text(key: object) -> str:
    if key in ("", None):
        raise BadItem("key must name the business intent, such as refund-17.")
    return f"{key}"


def _of_api(api: Api) -> dict[str, Any]:
    asks = {"reconcile": api.reconcile} if api.reconcile else {"no_reconciler_because": "no look-up is defined"}
    return {"api": api, "key": api.key, "system": api.system, **asks}


def _name_of(function: Callable[..., Any]) -> str:
    """Return the default job name `app.function`, such as `billing.refund_invoice`."""
    module = function.__module__
    app = apps.get_containing_app_config(module)
    return f"{app.label if app else module.removesuffix('.jobs').rpartition('.')[2]}.{function.__name__}"
