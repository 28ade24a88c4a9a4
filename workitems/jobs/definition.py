"""The definition of a job type: its target, owners and limits."""

import hashlib
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import date, timedelta
from functools import cached_property
from inspect import iscoroutinefunction
from typing import Any

from fencewatch.workitems.jobs.analysis.call_graph import Reach, reach_of
from fencewatch.workitems.jobs.limits import Limits
from fencewatch.workitems.jobs.payloads import JsonSchema
from fencewatch.workitems.jobs.payloads.arguments import defaults_of
from fencewatch.workitems.jobs.schedule import Schedule
from fencewatch.workitems.states import SideEffect, Target

PENDING_FOR = timedelta(days=3)


@dataclass(frozen=True, kw_only=True, slots=True)
class KeyRecord:
    """A provider's guarantee about idempotency keys (target C), and who verified it, where and when."""

    window: timedelta  # how long the provider remembers a key, from its first use
    source: str  # where the guarantee is documented
    scope: str = "not recorded"  # where a key is unique: in an account, at an endpoint, ...
    mismatch: str = "not recorded"  # the response to a different payload under the same key
    verified_by: str = ""  # empty: nobody has verified it
    verified_on: date | None = None
    expires_on: date | None = None  # verify again before this day, on which workers stop claiming the job type


@dataclass(frozen=True, kw_only=True)
class JobType:
    """A validated job type definition. Call it with a `Work` to test its handler.

    Durations given as `int` are in seconds.

    `system`: where the effects happen.
    `lease`: how long a claim lasts without a heartbeat; the handler is then stopped.
    `progress`: the longest normal time without progress; after it, the dashboard shows "alive, no progress".
    `max_attempts`: the limit for automatic attempts. `attempts_ceiling`: the limit with operators' extra attempts.
    `redrive_failed`: operators may run an item again that failed because its attempts ran out.
    `backoff`: the delay before the first retry; it doubles each time.
    `priority`: from -100 to 100, for items whose producer names none; higher runs first.
    `answer_valid`: how long a reconcile verdict stays valid.
    `settle`: how long after the last `begin` an operator must wait to record a verdict, as a call may be in flight.
    `reasons`: the reasons that the dashboard's forms suggest.
    `second_person`: the actions that need two-person approval.
    `approve_first_run`: no item runs until a user has approved it.
    `hold_twins`: an item needs approval if one with the same payload was enqueued within this time; None: never.
    `recent_sign_in`: users may act on its items only this soon after they signed in; None: at any time.
    `limits`: how many items may run at once or start in a period, across all workers; None: any number.
    `together`: the handler receives a list of items, which share one transaction.
    `batch`: how many items the old function `run_batch` claims at once.
    `schedule`: when workers enqueue it, if it is a periodic job.
    `publish_outcomes`: the outbox reports each item's outcome to other systems.
    `runbook`: the URL of the job type's runbook, or empty.
    `only_through_work`: the author asserts that the handler calls its API only through `work`.
    `former_names`: the names that the job type had before it was renamed, oldest first.
    `renamed_to`: the job type's present name, if this is one of its `copies`.
    `former`: the definition that hands operations to the Celery task that this job type replaces, if any.
    """

    name: str
    former_names: tuple[str, ...] = ()
    renamed_to: str = ""
    target: Target
    side_effect: SideEffect
    owner: str
    producer_team: str
    system_owner: str
    system: str = ""
    lease: int
    progress: int
    max_attempts: int
    attempts_ceiling: int
    auto_redrives: int
    redrive_failed: bool = False
    backoff: int
    priority: int = 0
    answer_valid: int
    settle: int
    foreign_claims: bool
    together: bool = False
    batch: int = 1
    reasons: tuple[str, ...]
    second_person: tuple[str, ...]
    approve_first_run: bool
    hold_twins: timedelta | None = None
    recent_sign_in: timedelta | None = None
    limits: Limits | None = None
    publish_outcomes: bool
    runbook: str = ""
    schedule: Schedule | None = field(default=None, repr=False)
    no_reconciler_because: str
    schema: Mapping[int, JsonSchema]
    key: KeyRecord | None
    api: Any = field(default=None, repr=False)  # the `Api` that `work.post` calls
    only_through_work: bool = False
    handler: Callable[[Any], Any] = field(repr=False)  # takes a Work, an AsyncWork or a list of Work
    reconcile: Callable[[Any], Any] | None = field(repr=False)  # a reconcile.Reconciler
    former: JobType | None = field(default=None, repr=False)

    def __call__(self, work: Any) -> Any:
        return self.handler(work)

    @property
    def names(self) -> tuple[str, ...]:
        """Return the job type's name, followed by its former names."""
        return (self.name, *self.former_names)

    @cached_property
    def defaults(self) -> Mapping[str, str]:
        """Return the canonical JSON of each default of a `@job` function's arguments."""
        function = getattr(self.handler, "function", None)
        return {} if function is None else defaults_of(function)

    @property
    def claim_lease(self) -> int:
        """Return the lease that a worker takes. One that is shorter than `lease` is renewed (worker/renewal.py).

        It is no part of the fingerprint, so workers that take the whole lease can serve the same job type.
        """
        return min(self.lease, getattr(self.handler, "claim_lease", self.lease))

    @cached_property
    def is_async(self) -> bool:
        """Return whether this job type's handler is an `async def` function."""
        return iscoroutinefunction(self.handler)

    @cached_property
    def reach(self) -> Reach:
        """Return the HTTP clients that static analysis finds in the handler. The result is empty without an `api`."""
        if self.api is None:
            return Reach()
        found = reach_of(getattr(self.handler, "function", self.handler))
        return Reach(judges_reply=found.judges_reply, functions=found.functions) if self.only_through_work else found

    @property
    def is_former_name(self) -> bool:
        """Return whether this is one of a renamed job type's `copies`."""
        return self.name in self.former_names

    @cached_property
    def copies(self) -> tuple[JobType, ...]:
        """Return this definition under each former name. Workers run the items of those names with them."""
        return tuple(
            replace(self, name=name, renamed_to=self.name, former=self.former and replace(self.former, name=name))
            for name in self.former_names
        )

    @property
    def definitions(self) -> tuple[JobType, ...]:
        """Return this definition, followed by `former` (the definition before a cut-over) if there is one."""
        return (self,) if self.former is None else (self, self.former)

    @cached_property
    def fingerprint(self) -> str:
        """Return the SHA-256 of the definition as canonical JSON. The handler's code is not included."""
        definition = {**self.row, **(self.api.usage if self.api else {})}
        definition |= self.schedule.usage if self.schedule else {}
        canonical = json.dumps(
            definition, sort_keys=True, separators=(",", ":"), ensure_ascii=True, default=date.isoformat
        )
        return hashlib.sha256(canonical.encode()).hexdigest()

    @cached_property
    def row(self) -> Mapping[str, Any]:
        """Return the definition as columns of the job_type table, except `fingerprint`, which is computed from them."""
        return {
            "name": self.name,
            "target": str(self.target),
            "side_effect": str(self.side_effect),
            "owner": self.owner,
            "producer_team": self.producer_team,
            "system_owner": self.system_owner,
            "system": f"{self.target} {self.system}",
            "lease_seconds": self.lease,
            "progress_seconds": self.progress,
            "max_attempts": self.max_attempts,
            "attempts_ceiling": self.attempts_ceiling,
            "auto_redrives": self.auto_redrives,
            "backoff_seconds": self.backoff,
            "answer_valid_seconds": self.answer_valid,
            "settle_seconds": self.settle,
            "reconciles": self.reconcile is not None,
            "no_reconciler_because": self.no_reconciler_because,
            "foreign_claims": self.foreign_claims,
            "reasons": list(self.reasons),
            "second_person": sorted(self.second_person),
            "approve_first_run": self.approve_first_run,
            "hold_twins_seconds": int(self.hold_twins.total_seconds()) if self.hold_twins else None,
            "publish_outcomes": self.publish_outcomes,
            "runbook": self.runbook,
            "key_window_seconds": int(self.key.window.total_seconds()) if self.key else None,
            "key_scope": self.key.scope if self.key else "",
            "key_mismatch": self.key.mismatch if self.key else "",
            "key_source": self.key.source if self.key else "",
            "key_verified_on": self.key.verified_on if self.key else None,
            "key_verified_by": self.key.verified_by if self.key else "",
            "key_expires_on": self.key.expires_on if self.key else None,
            "schemas": {str(version): schema for version, schema in self.schema.items()},
            # Only if it is used, so that other job types keep the fingerprint that earlier releases compute.
            **({"schedule": self.schedule.row} if self.schedule else {}),
            **({"recent_sign_in_seconds": int(self.recent_sign_in.total_seconds())} if self.recent_sign_in else {}),
            **({"limits": self.limits.column(self.defaults)} if self.limits else {}),
            **({"priority": self.priority} if self.priority else {}),
            **({"redrive_failed": True} if self.redrive_failed else {}),
        }
