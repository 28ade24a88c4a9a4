"""Registry: the job types that this process knows. A wrong definition stops the start."""

import inspect
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from importlib import import_module
from typing import Any

from fencewatch.compat import warn
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs.definition import JobType, KeyRecord
from fencewatch.workitems.jobs.definition_checks import check
from fencewatch.workitems.jobs.payloads import JsonSchema
from fencewatch.workitems.jobs.reconcile import Reconciler
from fencewatch.workitems.jobs.targets.celery_task import in_place_of
from fencewatch.workitems.jobs.work import Handler
from fencewatch.workitems.states import SideEffect, Target

_DAY = 86_400
# Why two of the targets have no reconciler. Pages show this where other job types say how they ask.
_NOTHING_TO_ASK = {
    Target.A: "nothing to ask: the effect and the completion are one commit",
    Target.D: "a plain external system cannot be asked by operation identity",
    Target.E: "nothing to ask: a repeat does no harm",
}

_registered: dict[str, JobType] = {}


def job_type(
    name: str,
    *,
    target: Target,
    side_effect: SideEffect,
    owner: str,
    lease: int,
    max_attempts: int,
    schema: Mapping[int, JsonSchema],
    producer_team: str | None = None,
    system_owner: str | None = None,
    system: str | None = None,
    progress: int | None = None,
    attempts_ceiling: int | None = None,
    auto_redrives: int = 0,
    backoff: int = 5,
    answer_valid: int | None = None,
    settle: int = 60,
    reconcile: Reconciler | None = None,
    api: Any = None,
    only_through_work: bool = False,
    no_reconciler_because: str = "",
    key: KeyRecord | None = None,
    foreign_claims: bool = False,
    together: bool = False,
    reasons: Iterable[str] = (),
    second_person: Iterable[str] = (),
    approve_first_run: bool = False,
    hold_twins: timedelta | None = None,
    publish_outcomes: bool = False,
    runbook: str = "",
    instead_of: object = None,
    batch: int | None = None,
) -> Callable[[Handler], JobType]:
    """Register a handler as a job type. The decorated name becomes the `JobType`.

    `owner` takes care of failures, `producer_team` of quarantined payloads, and `system_owner` helps on-call with
    unknown outcomes. The last two are the owner unless given.
    `system`: where the effects happen, in a few words. Give another one if the work moves, since the new system knows
    nothing of earlier effects. The default is the host in `key.source`, or the owner of the system.
    `progress`: the lease unless given. `attempts_ceiling`: max_attempts unless given.
    `answer_valid`: 300 seconds unless given; 4 hours for target D, where only people answer and a second one has to
    agree.
    `reasons`: forms suggest them. `second_person`: the verbs that take two persons; a redrive of target D always does.
    `approve_first_run`: every item waits until a person has approved it.
    `hold_twins`: an item waits for an approval if another one with the same payload was enqueued within this time.
    Probably a client made a new operation id for its retry.
    `together`: for target A. The handler gets a list of `Work`, and writes for all of them in one transaction. If it
    fails, it is called again for each of them alone, with a list of one.
    `publish_outcomes`: the relay tells other systems how each item ended.
    `runbook`: the address of a page that says what to do if its work goes wrong. Pages and notices link to it.
    `api`: for `work.post`, which `job` offers; see `api.Api`.
    `only_through_work`: the handler reaches its API only through `work`, although its code does not show this. Then
    an error before its call is no doubt.
    `instead_of`: the Celery task that this job replaces. Until its cut-over, each operation is handed over
    to that task; see docs/migrate/cutover.md.
    `batch`: an old spelling; see docs/reference/old-spellings.md.

    The handler gets a `Work` and returns an outcome code.
    Raises: BadJobType if the definition contradicts itself.
    """
    if batch is not None:
        warn("job_type(batch=…)", "no batch: workers choose how many items they claim at once", in_code=True)

    def register(handler: Handler) -> JobType:
        definition = JobType(
            name=name,
            target=target,
            side_effect=side_effect,
            owner=owner,
            producer_team=owner if producer_team is None else producer_team,
            system_owner=owner if system_owner is None else system_owner,
            system=_system(key, owner if system_owner is None else system_owner) if system is None else system,
            lease=lease,
            progress=lease if progress is None else progress,
            max_attempts=max_attempts,
            attempts_ceiling=max_attempts if attempts_ceiling is None else attempts_ceiling,
            auto_redrives=auto_redrives,
            backoff=backoff,
            answer_valid=(_DAY // 6 if target == Target.D else 300) if answer_valid is None else answer_valid,
            settle=settle,
            foreign_claims=foreign_claims,
            together=together,
            batch=1 if batch is None else batch,
            reasons=tuple(reasons),
            second_person=tuple(second_person),
            approve_first_run=approve_first_run,
            hold_twins=hold_twins,
            publish_outcomes=publish_outcomes,
            runbook=runbook,
            no_reconciler_because=no_reconciler_because or _reason(target, reconcile),
            schema=schema,
            key=key,
            api=api,
            only_through_work=only_through_work,
            handler=handler,
            reconcile=reconcile,
        )
        check(definition)
        if instead_of is not None:
            definition = replace(definition, former=replace(definition, **in_place_of(definition, instead_of)))
        if name in _registered and not _is_left_over(_registered[name]):
            raise BadJobType(f"{name}: name is taken by another registered job type; give this one its own.")
        _registered[name] = definition
        return definition

    return register


def _is_left_over(job: JobType) -> bool:
    """Whether its module is not loaded any more: the import failed below this job, and Python starts it again."""
    function: Any = inspect.unwrap(job.handler)
    module = sys.modules.get(getattr(function, "__module__", ""))
    return module is None or getattr(function, "__globals__", module.__dict__) is not module.__dict__


def _system(key: KeyRecord | None, system_owner: str) -> str:
    return re.sub("^https?://", "", str(key.source if key else system_owner)).partition("/")[0]


def _reason(target: Target, reconcile: Reconciler | None) -> str:
    return _NOTHING_TO_ASK.get(target, "") if reconcile is None else ""


def job_types() -> Mapping[str, JobType]:
    """Every registered job type by name, in the order of registration."""
    return dict(_registered)


def load(modules: Iterable[str]) -> Mapping[str, JobType]:
    """Import the modules that define job types, and return all registered ones.

    Raises: BadJobType if a module is missing, or holds a wrong definition.
    """
    for module in modules:
        try:
            import_module(module)
        except ModuleNotFoundError as error:
            if error.name is None or not f"{module}.".startswith(f"{error.name}."):
                raise
            raise BadJobType(
                f"FENCEWATCH_JOB_MODULES names {module}, which cannot be imported; mend the name."
            ) from None
    return job_types()


@contextmanager
def isolated() -> Iterator[None]:
    """Begin with an empty registry, and put the former one back afterwards. For tests of definitions."""
    former = dict(_registered)
    _registered.clear()
    try:
        yield
    finally:
        _registered.clear()
        _registered.update(former)
