"""The `@job` decorator, which turns a function into a background job with one operation per key.

Workers discover jobs in each app's `jobs.py`. `fencewatch.job_type` is the lower-level form.
"""

import inspect
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import update_wrapper
from typing import Any, Literal, cast

from asgiref.sync import sync_to_async
from django.apps import apps
from django.utils import timezone, translation

from fencewatch.workitems.errors import BadItem, BadJobType, Conflict, InDoubt
from fencewatch.workitems.jobs import webhooks
from fencewatch.workitems.jobs.classification.classifier import classify
from fencewatch.workitems.jobs.classification.sdk import http_reply, reply_of_result
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.http_request import error_of, is_plainly_no_success, judge
from fencewatch.workitems.jobs.payloads import canonical
from fencewatch.workitems.jobs.producer import Call, submit, tenant_is
from fencewatch.workitems.jobs.providers.api import Api
from fencewatch.workitems.jobs.registry import job_type
from fencewatch.workitems.jobs.webhooks import Settled
from fencewatch.workitems.jobs.work import BadHandler, is_code
from fencewatch.workitems.protocol import Answer, Enqueued
from fencewatch.workitems.states import SideEffect, Target

DONE = "done"
VERSION = 1
_OF_ENQUEUE = ("key", "tenant", "at", "version")


class Job:
    """A function decorated with `@job`. Call it like the function to test it."""

    def __init__(self, function: Callable[..., Any], definition: JobType) -> None:
        update_wrapper(self, function)
        self.definition = definition
        self._function = function

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<Job {self.definition.name}>"

    def enqueue(self, *, key: str, tenant: str | None = None, at: datetime | None = None, **arguments: Any) -> Enqueued:
        """Enqueue this job with these arguments, inside the caller's transaction if there is one.

        `key` names the business intent, such as `refund-17`; derive it from your data, never from a clock or a random
        number. Repeating the call enqueues nothing: it returns `replay` with the state of the existing item. `tenant`
        is optional while there is only one. `at` is the earliest time to run. Arguments must be JSON values: strings,
        integers, booleans, None, lists and dicts. Send money as a string.

        Raises: Conflict if the key was used with other arguments; BadItem for invalid arguments; TenantNeeded,
        UnknownTenant or NotSetUp. With sharding, LivesElsewhere or TwoTransactions if the job cannot commit with the
        caller's transaction.
        """
        if key in ("", None):
            raise BadItem("key must name the business intent, such as refund-17.")
        name = self.definition.name
        call = Call(operation_id=f"{name}/{key}", job_type=name, body=self.body(arguments), at=at)
        (answer,) = submit([call], tenant=tenant)
        if answer.outcome == Answer.CONFLICT:
            raise Conflict
        return answer

    async def aenqueue(self, **arguments: Any) -> Enqueued:
        """Enqueue this job from async code. See `enqueue`."""
        return await sync_to_async(self.enqueue)(**arguments)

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
        may be pending, unknown or still running. It never runs again, so code after its API call may not have run.
        `tenant` is as for `enqueue`, and `code` is the outcome code. The call is idempotent.

        Raises: BadItem for invalid arguments; the tenant and database errors of `enqueue`.
        """
        return webhooks.settle(self.definition.name, result, key=key, reference=reference, tenant=tenant, code=code)

    async def asettle(self, result: Literal["succeeded", "failed"], **arguments: Any) -> Settled:
        """Finish a sent job from async code. See `settle`."""
        return await sync_to_async(self.settle)(result, **arguments)

    def body(self, given: Mapping[str, Any]) -> bytes:
        """Return the canonical JSON payload for the job arguments `given`. Raise BadItem if they are invalid."""
        signature = inspect.signature(self._function)
        try:
            signature.bind(None, **given)
        except TypeError as error:
            raise BadItem(f"{self.definition.name} does not take these arguments: {error}.") from None
        # Fill in defaults, so that omitting an argument gives the same payload as passing its default.
        defaults = {p.name: p.default for p in signature.parameters.values() if p.default is not p.empty}
        arguments = {**defaults, **given}
        try:
            return canonical({"version": VERSION, **arguments})
        except BadItem:
            for name, value in arguments.items():
                try:
                    canonical({name: value})
                except BadItem as error:
                    what = f"the argument {name} of {self.definition.name} ({type(value).__name__})"
                    raise BadItem(
                        f"{what} cannot be sent: {error} Send text, such as str({name}), or the key of a model."
                    ) from None
            raise


def job(
    *misplaced: object,
    owner: str = "",
    name: str | None = None,
    same_database: bool = False,
    api: Api | None = None,
    harmless: bool = False,
    lease: int = 60,
    **more: Any,
) -> Callable[[Callable[..., Any]], Job]:
    """Turn a function into a job. Its first parameter receives the `Work`, the others the arguments of `enqueue`.

    Declare where the job acts, so that it can be retried safely:

    - `same_database=True`: only in this database. It runs in one transaction, which a stale worker cannot commit.
    - `api=Api(...)`: at a provider, through `work.post` or `work.call_sdk`; see docs/guides/providers.md.
    - `harmless=True`: running twice does no harm, as when filling a cache.
    - none of these: it runs at most once. If its outcome is unknown, an operator decides.

    `owner` is the team that handles failures. `name` defaults to `app.function`; keep it when you rename the function,
    because queued jobs carry it. `lease` is the number of seconds without a heartbeat after which another worker takes
    over. `more` takes options of `job_type`, such as `max_attempts`.

    Raises: BadJobType, whose message says what to change.
    """

    if misplaced:
        raise BadJobType("write @job(owner=...) with brackets, and each option by its name.")

    def make(function: Callable[..., Any]) -> Job:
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
            target=target,
            owner=owner,
            lease=lease,
            **{
                "schema": {VERSION: _schema_of(function, named)},
                "side_effect": SideEffect.IDEMPOTENT if target in (Target.A, Target.E) else SideEffect.IRREVERSIBLE,
                "max_attempts": 1 if once else 10,
                "attempts_ceiling": 100,
                "auto_redrives": 0 if once or target in (Target.A, Target.E) else 3,
                **({} if api is None else _of_api(api)),
                **more,
            },
        )(_handler(function, target))
        return Job(function, definition)

    return make


def _of_api(api: Api) -> dict[str, Any]:
    asks = {"reconcile": api.reconcile} if api.reconcile else {"no_reconciler_because": "no look-up is defined"}
    return {"api": api, "key": api.key, "system": api.system, **asks}


def _handler(function: Callable[..., Any], target: Target) -> Callable[[Any], Any]:
    """Wrap a `@job` function as a job type's handler, which takes a `Work` and returns an outcome code."""
    begins = target == Target.D  # the whole function counts as the effect, since nobody can tell later what it did

    def handle(work: Any) -> str:
        with tenant_is(work.tenant_id):
            try:
                if not begins:
                    return _end(work, function(work, **_arguments(work)))
                with work.effect():
                    return _end(work, function(work, **_arguments(work)))
            finally:  # do not leak the language or time zone into this thread's next job
                translation.deactivate()
                timezone.deactivate()

    async def handle_async(work: Any) -> str:
        with tenant_is(work.tenant_id):
            if not begins:
                return _end(work.sync, await _whole(function(work, **_arguments(work))))
            async with work.effect():
                return _end(work.sync, await _whole(function(work, **_arguments(work))))

    chosen: Any = handle_async if inspect.iscoroutinefunction(function) else handle
    update_wrapper(chosen, function)
    chosen.function = function  # for `JobType.reach`
    chosen.__signature__ = inspect.Signature([inspect.Parameter("work", inspect.Parameter.POSITIONAL_ONLY)])
    return cast("Callable[[Any], Any]", chosen)


def _arguments(work: Any) -> dict[str, Any]:
    return {name: value for name, value in work.payload.items() if name != "version"}


async def _whole(result: Any) -> Any:
    """Await a job's return value until it is not awaitable, in case the job returned `work.post(...)` unawaited."""
    while inspect.isawaitable(result):
        result = await result
    return result


def _end(work: Any, returned: object) -> str:
    """Return the outcome code of a job function: its return value if that is a valid code, otherwise `done`.

    If its API call failed, raise that error even if the function caught it, so that the item cannot succeed by mistake.
    Raise BadHandler if the call was not awaited.
    """
    if work.call.error is not None:
        raise work.call.error
    if work.call.is_asked and not work.call.is_made:
        raise BadHandler("the function did not await work.post, so nothing was sent.")
    if is_code(returned):
        return str(returned)
    if returned is not None and not work.call.is_made:
        _refuse_error_reply(work, returned)
    return DONE


def _refuse_error_reply(work: Any, returned: object) -> None:
    """Raise InDoubt or Terminal if a job function sent its own HTTP request and returned a failed response."""
    api = work.job.api
    reply = http_reply(returned) if api is None else reply_of_result(returned)
    if reply is None:
        return
    outcome = judge(reply, classify if api is None else api.classify, work)
    if not is_plainly_no_success(reply, outcome):
        return
    if api is None:  # the function may have done more than this call, so a refusal is no proof either
        raise InDoubt(f"http_{reply.status_code}" if not reply.is_success else outcome.code or outcome.kind)
    work.call.outcome = outcome
    raise error_of(outcome) or InDoubt(outcome.code)


def _schema_of(function: Callable[..., Any], name: str) -> dict[str, Any]:
    """Build the JSON schema of a `@job` function's arguments: their names, and which are required."""
    try:
        _, *parameters = inspect.signature(function).parameters.values()
    except ValueError:
        raise BadJobType(
            f"{name}: the function needs a first argument for the Work, as in `def f(work, ...)`."
        ) from None
    taken = [parameter.name for parameter in parameters if parameter.name in _OF_ENQUEUE]
    if taken:
        raise BadJobType(f"{name}: the argument {taken[0]} needs another name, since `enqueue` uses this one itself.")
    plain = [p for p in parameters if p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY)]
    return {
        "type": "object",
        "properties": {"version": {"const": VERSION}, **{p.name: {} for p in plain}},
        "required": ["version", *(p.name for p in plain if p.default is p.empty)],
        "additionalProperties": any(p.kind == p.VAR_KEYWORD for p in parameters),
    }


def _name_of(function: Callable[..., Any]) -> str:
    """Return the default job name `app.function`, such as `billing.refund_invoice`."""
    module = function.__module__
    app = apps.get_containing_app_config(module)
    return f"{app.label if app else module.removesuffix('.jobs').rpartition('.')[2]}.{function.__name__}"
