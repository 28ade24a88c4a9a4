"""Job type metadata for display: each type's configuration, current hold, duplicate risk and warnings."""

import datetime
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from django.utils.timezone import get_current_timezone

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.models import JobType
from fencewatch.workitems.queries.common.limit_waits import Rule, rules_of
from fencewatch.workitems.queries.common.reading import select
from fencewatch.workitems.states import (
    DUPLICATE_RISK,
    LEGACY,
    NO_OWNERS,
    TARGET_NAME,
    SideEffect,
    State,
    Target,
    next_owner,
)
from fencewatch.workitems.text.zones import abbreviation, in_zone
from fencewatch.workitems.verbs.on_call import RERUNS

_NO_CEILING = 2**31 - 1  # stored for a file-declared job type that has no attempts ceiling
_LACKS_LEASE = "SELECT 1 FROM fencewatch.attachment WHERE names #> '{library,has_lease}' = 'false'"
_RULE = "coalesce((SELECT fencewatch.rules_in_force(%(names)s::text[])) ->> i.name, '')"
TWO, ONE, HARMLESS = "two", "one", "harmless"  # the approval rules
FROZEN = "A worker that held it may only be frozen. If it wakes, nothing stops its call."
_UNREAD = (
    "Fencewatch has not checked the payload. Reveal it, or look at it where your producer keeps it and compare its hash"
    " with the one on the item's page."
)
_MAY_BE_ALIVE = (
    "A worker that lost its claim may still be alive, and nothing stops its call. Stop it first, then check the other"
    " system."
)
_KEY_OF_ANY_AGE = "The table does not say when it was first sent, so the provider may have forgotten its key."
_END_IT_FIRST = (
    "A worker that held it may only be frozen: make sure that its process had ended before the other system was asked."
)


@dataclass(frozen=True, kw_only=True)
class JobFacts:
    """A job type's row in the `job_type` table. If there is no row, `registered` is false."""

    name: str
    registered: bool
    target: str = ""
    target_name: str = "unknown target"
    side_effect: str = ""
    owner: str = ""
    producer_team: str = ""
    system_owner: str = ""
    has_lease: bool = True  # False in an attached queue whose claims have a mere time limit
    lease_seconds: int | None = None
    progress_seconds: int | None = None
    max_attempts: int | None = None
    attempts_ceiling: int | None = None
    auto_redrives: int = 0
    redrive_failed: bool | None = None
    answer_valid_seconds: int | None = None
    settle_seconds: int | None = None
    reasons: Sequence[str] = ()
    second_person: Sequence[str] = ()
    approve_first_run: bool = False
    hold_twins_seconds: int | None = None
    recent_sign_in_seconds: int | None = None
    publish_outcomes: bool = False
    runbook: str = ""
    schedule: Mapping[str, str] | None = None  # see periodic_jobs.py
    reconciles: bool = False
    no_reconciler_because: str = ""
    foreign_claims: bool = False
    held_until: datetime.datetime | None = None
    held_reason: str = ""
    held_by: int | None = None
    is_held_for_tenant: bool = False  # in an item's facts: the pause above concerns only its tenant
    drops_repeats: bool | None = None  # False if the API is not declared to deduplicate; it then has no key window
    key_window_seconds: int | None = None
    key_scope: str = ""
    key_mismatch: str = ""
    key_source: str = ""
    key_verified_by: str = ""
    key_verified_on: datetime.date | None = None
    key_expires_on: datetime.date | None = None
    declared_at: datetime.datetime | None = None  # when a file declared it; None for a job type defined in code
    operation_prefix: str | None = None
    payload_ref_prefix: str | None = None
    reads_payloads: bool | None = None
    renamed_to: str | None = None  # the job type that lists this one among its former names
    retired_at: datetime.datetime | None = None
    limits: Sequence[Rule] = ()
    approval_rule: str = ""  # `two`, `one` or `harmless`; empty if its code or its file decides instead
    priority: int | None = None  # of items whose producer names none

    @property
    def is_foreign(self) -> bool:
        """True if only foreign workers (those of other programs) run this job type."""
        return self.name == LEGACY or self.declared_at is not None

    @property
    def is_undeclared(self) -> bool:
        """True if neither code nor a file declares this job type. Its target and effect are then the worst case."""
        return self.name == LEGACY or (self.declared_at is not None and self.operation_prefix is None)

    @property
    def owners(self) -> Mapping[str, str]:
        """The `owner`, `producer_team` and `system_owner`, without those that are only placeholders."""
        named = {role: getattr(self, role) for role in NO_OWNERS}
        return {role: name for role, name in named.items() if not (self.is_foreign and name == NO_OWNERS[role])}

    @property
    def target_words(self) -> str:
        """The target for display, such as `idempotent API, type C`."""
        return "not declared" if self.is_undeclared else f"{self.target_name}, type {self.target}"

    @property
    def declared_effect(self) -> str:
        """The side effect, or "" if the job type is not declared."""
        return "" if self.is_undeclared else self.side_effect

    @property
    def effect_words(self) -> str:
        """The side effect for display. A file that names none gets `irreversible`, so there it may be an assumption."""
        if self.approval_rule == HARMLESS:
            return "a second run is harmless"
        if self.is_undeclared:
            return "Fencewatch assumes the worst"
        is_default = self.is_foreign and self.side_effect == SideEffect.IRREVERSIBLE
        return "treated as irreversible" if is_default else f"{self.side_effect} effect"

    @property
    def forgets_keys(self) -> bool:
        """True if a key that was sent counts as expired, because a mirrored row does not tell its age."""
        return self.key_window_seconds is not None and is_mirror()

    @property
    def has_unread_payloads(self) -> bool:
        """True if Fencewatch cannot read this job type's payloads, so an approval rests on people alone."""
        return self.is_foreign and not self.reads_payloads

    @property
    def is_reconciled_by_hand(self) -> bool:
        """True if a user must reconcile manually, by checking the target system and recording the result."""
        return self.is_foreign and not self.reconciles

    @property
    def is_safe_to_repeat(self) -> bool:
        """True if a file or the approval rule says that a repeat does no harm, so that a redrive needs no verdict."""
        return self.declared_at is not None and (self.target == Target.E or self.approval_rule == HARMLESS)

    @property
    def is_left_to_one(self) -> bool:
        """True if the approval rule lets one person decide."""
        return self.approval_rule in (ONE, HARMLESS)

    @property
    def may_act_late(self) -> bool:
        """True if a worker that lost its claim can still cause an effect that matters."""
        is_fenced = self.target == Target.A or (self.target == Target.B and self.reconciles)
        return not (is_fenced or self.target == Target.E or self.is_safe_to_repeat)

    @property
    def can_repeat(self) -> bool:
        """True if nothing is known to deduplicate a repeated call to the target."""
        return self.target in (Target.D, Target.F) or self.drops_repeats is False

    def caution(self, verb: str, *, claims: int = 2, begun: bool = True, may_be_alive: bool = True) -> str:
        """Return the warning to show before an action on an item of this job type, or an empty string.

        `claims` is how often the item was claimed, `begun` whether it may have acted, and `may_be_alive` whether a
        worker that had it may still run. The defaults assume all three.
        """
        if verb == "approve":
            return _UNREAD if self.has_unread_payloads else ""
        if verb in RERUNS and begun and self.forgets_keys:
            return f"{_KEY_OF_ANY_AGE} {_END_IT_FIRST}" if may_be_alive else _KEY_OF_ANY_AGE
        if self.is_safe_to_repeat or not may_be_alive:
            return ""
        if not self.can_repeat or not (claims or (begun and is_mirror())):  # a row may count only retries
            return ""
        if not self.is_foreign:
            return _MAY_BE_ALIVE if verb in ("verdict", "redrive", "abandon") else ""
        if verb in ("reconcile", "verdict"):
            return f"{FROZEN} Make sure that its process has ended before the other system is asked."
        if verb in (*RERUNS, "abandon"):
            return (
                f"{FROZEN} The answer counts only if that process had ended before the other system was asked."
                " Otherwise end it, and reconcile again."
            )
        return ""

    @property
    def other_system(self) -> str:
        """A phrase for the target system, naming its owner if the job type has one."""
        return "the other system" if self.system_owner == "on-call" else f"the system of {self.system_owner}"

    @property
    def key_window(self) -> str:
        """The time for which a type C provider remembers an idempotency key, such as `24 h` or `7 days`."""
        return _window(self.key_window_seconds or 0)

    @property
    def duplicate_risk(self) -> str:
        """A sentence that says what, if anything, prevents a duplicate effect for this job type."""
        if not self.registered:
            return "Not known: no job type of this name is registered"
        if self.approval_rule == HARMLESS:
            return "It may run more than once, which does no harm, as its approval rule says"
        if self.is_undeclared:
            return "Not declared. Assume that a second run sends it again"
        if self.target == Target.D and self.foreign_claims:
            return "A second run may send it again"
        if self.drops_repeats is False:
            return "The provider is not known to deduplicate. A retry may send it again"
        if self.is_safe_to_repeat:
            return "It may run more than once, which does no harm, as the file of job types says"
        risk = DUPLICATE_RISK[Target(self.target)].format(window=self.key_window)
        if self.forgets_keys:
            return f"{risk}, as the file of job types says. The age of a key is not known, so it counts as expired"
        return f"{risk}, as the file of job types says" if self.is_foreign else risk

    @property
    def holds_twins(self) -> bool:
        """True if this job type's suspected duplicates need a user's approval to run, while its other items do not."""
        return bool(self.hold_twins_seconds) and not self.approve_first_run

    @property
    def held_from(self) -> str:
        """The origin of a hold that no dashboard user set: `by a check` or `from the command line`."""
        return "by a check" if self.held_reason.startswith("A check failed: ") else "from the command line"

    def key_is_over(self, at: datetime.datetime) -> bool:
        """Return whether the provider's idempotency terms are overdue for review at `at`, which stops all claims."""
        return self.key_expires_on is not None and self.key_expires_on <= at.date()

    def next_owner(self, state: State) -> str:
        """Return the party that must act next on an item in `state`, such as on-call or the producer team."""
        if not self.registered and state is not State.SUCCEEDED:
            return "On-call: no job type of this name is registered"
        if state in (State.QUEUED, State.CLAIMED) and is_mirror():
            return "Your workers"
        return next_owner(
            state,
            owner=self.owner,
            producer_team=self.producer_team,
            system_owner=self.system_owner,
            is_foreign=self.is_foreign,
        )


def _window(seconds: int) -> str:
    """Format an idempotency key window as providers usually state it, such as `24 h` or `7 days`."""
    if seconds % 86_400 == 0 and seconds > 172_800:
        return f"{seconds // 86_400} days"
    return f"{seconds // 3600} h" if seconds >= 3600 else f"{seconds // 60} min"


def facts_of(name: str, registered: JobType | None) -> JobFacts:
    """Build `JobFacts` from a job type's row, or placeholder facts for an unregistered name."""
    if registered is None:
        return JobFacts(name=name, registered=False)
    taken = {
        field: getattr(registered, field)
        for field in JobFacts.__dataclass_fields__
        if field not in {"registered", "target_name", "is_held_for_tenant", "has_lease", "approval_rule"}
    }
    taken["has_lease"] = vars(registered).get("has_lease", True)
    taken["approval_rule"] = vars(registered).get("approval_rule", "")
    taken["limits"] = rules_of(registered.limits)
    taken["answer_valid_seconds"] = registered.answers_last_seconds
    if name == LEGACY or registered.attempts_ceiling == _NO_CEILING:
        taken["attempts_ceiling"] = None
    if registered.drops_repeats is False:
        taken["key_window_seconds"] = None
        return JobFacts(registered=True, target_name="API", **taken)
    return JobFacts(registered=True, target_name=TARGET_NAME[Target(registered.target)], **taken)


def registered_types(names: Iterable[str] | None = None) -> dict[str, JobType]:
    """Return these job types (or all) by name, in name order, without the temporary copies that drills create."""
    return {name: row for name, row in stored_types(names).items() if not name.endswith(" (drill)")}


def stored_types(names: Iterable[str] | None) -> dict[str, JobType]:
    """Return these job types (or all) by name, with what `facts_of` needs to know of the team's own workers."""
    which = "true" if names is None else "i.name = ANY (%(names)s::text[])"
    params = {"names": None if names is None else list(names)}
    found = select(JobType, f"WHERE {which} ORDER BY i.name", params, approval_rule=_RULE)
    if found and is_mirror() and fetch_all(_LACKS_LEASE, using=DASHBOARD):
        for row in found:
            vars(row)["has_lease"] = False
    return {row.name: row for row in found}


def registered_targets() -> dict[str, str]:
    """Return the target type of each job type by name, in name order, without the copies that drills create."""
    sql = "SELECT name, target FROM fencewatch.job_type WHERE name NOT LIKE '% (drill)' ORDER BY name"
    return dict(fetch_all(sql, using=DASHBOARD))


def held_words(facts: JobFacts) -> str:
    """Return a sentence that says until when a job type is paused, and why."""
    end = facts.held_until and in_zone(facts.held_until, get_current_timezone())
    until = f"{end:%H:%M} {abbreviation(end)} on {end:%d %B}" if end else ""
    because = f": “{facts.held_reason}”" if facts.held_reason else ""
    return f"Its job type is paused{' for this tenant' * facts.is_held_for_tenant} until {until}{because}."


def all_job_facts() -> tuple[JobFacts, ...]:
    """Return the facts of every registered job type, sorted by name."""
    return tuple(facts_of(name, row) for name, row in registered_types().items())
