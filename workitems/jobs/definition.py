"""Job type: what one kind of work is, who takes care of it, and which limits it has."""

import hashlib
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import date, timedelta
from functools import cached_property
from inspect import iscoroutinefunction
from typing import Any

from fencewatch.workitems.jobs.analysis.call_graph import Reach, reach_of
from fencewatch.workitems.jobs.payloads import JsonSchema
from fencewatch.workitems.states import SideEffect, Target

PENDING_FOR = timedelta(days=3)


@dataclass(frozen=True, kw_only=True, slots=True)
class KeyRecord:
    """What a type C provider promises about idempotency keys, and who has checked this, where and until when."""

    window: timedelta  # how long the provider remembers a key, from its first use
    source: str  # where the provider promises this
    scope: str = "not recorded"  # where a key is unique: in an account, at an endpoint, ...
    mismatch: str = "not recorded"  # the answer to another payload under the same key
    verified_by: str = ""  # who has checked this; empty: nobody has
    verified_on: date | None = None
    expires_on: date | None = None  # check it again before this day: from then on nothing of the job type is claimed


@dataclass(frozen=True, kw_only=True)
class JobType:
    """One job type, as its decorator has checked it. To test a handler, call the job type.

    All durations are whole seconds.
    `system`: where the effects happen.
    `lease`: how long other workers leave an item alone without a heartbeat; then the handler is ended.
    `progress`: the longest time without progress that is normal; after it, pages say "alive, no progress".
    `max_attempts`: how often an item runs by itself. `attempts_ceiling`: how often at most, with what people allow.
    `backoff`: the first pause after a release; it doubles each time.
    `answer_valid`: how long a reconcile's answer counts.
    `settle`: how long after the last effect stamp a person's verdict has to wait.
    `reasons`: usual reasons, which forms suggest.
    `second_person`: the verbs that take two persons.
    `approve_first_run`: no item runs before a person has approved it.
    `hold_twins`: how long after an item another one with the same payload waits for an approval; None: it never waits.
    `together`: the handler gets a list of items, which share one transaction.
    `batch`: how many items format 1's `run_batch` claims at once.
    `publish_outcomes`: the outbox tells other systems how each item ended.
    `runbook`: the address of its own runbook; empty: none.
    `only_through_work`: its author says that it reaches its API only through `work`.
    `former`: the definition that hands its operations over to the Celery task that it replaces, if there is one.
    """

    name: str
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
    backoff: int
    answer_valid: int
    settle: int
    foreign_claims: bool
    together: bool = False
    batch: int = 1
    reasons: tuple[str, ...]
    second_person: tuple[str, ...]
    approve_first_run: bool
    hold_twins: timedelta | None = None
    publish_outcomes: bool
    runbook: str = ""
    no_reconciler_because: str
    schema: Mapping[int, JsonSchema]
    key: KeyRecord | None
    api: Any = field(default=None, repr=False)  # api.Api: `work.post` calls it
    only_through_work: bool = False
    handler: Callable[[Any], Any] = field(repr=False)  # takes a Work, an AsyncWork, or with `together` a list of Work
    reconcile: Callable[[Any], Any] | None = field(repr=False)  # a reconcile.Reconciler
    former: "JobType | None" = field(default=None, repr=False)

    def __call__(self, work: Any) -> Any:
        return self.handler(work)

    @cached_property
    def is_async(self) -> bool:
        """Whether the handler is `async def`."""
        return iscoroutinefunction(self.handler)

    @cached_property
    def reach(self) -> Reach:
        """What the handler of a job with an API uses besides `work`. Other handlers stamp their effects themselves."""
        if self.api is None:
            return Reach()
        found = reach_of(getattr(self.handler, "function", self.handler))
        return Reach(judges_reply=found.judges_reply, words=found.words) if self.only_through_work else found

    @property
    def definitions(self) -> "tuple[JobType, ...]":
        """Itself, and `former` if there is one. The job_type table says which of them is in force."""
        return (self,) if self.former is None else (self, self.former)

    @cached_property
    def fingerprint(self) -> str:
        """SHA-256 of the definition as canonical JSON. The code of the handler is no part of it."""
        definition = {**self.row, **(self.api.usage if self.api else {})}
        canonical = json.dumps(
            definition, sort_keys=True, separators=(",", ":"), ensure_ascii=True, default=date.isoformat
        )
        return hashlib.sha256(canonical.encode()).hexdigest()

    @cached_property
    def row(self) -> Mapping[str, Any]:
        """The columns of the table job_type that the definition sets, without the fingerprint."""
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
        }
