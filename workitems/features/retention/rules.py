"""Retention rules: how long each kind of data is kept, and who owns that decision. `fencewatch retention` sets them."""

from dataclasses import dataclass
from datetime import timedelta

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.retention.periods import FOREVER, KINDS, days_text, periods, why_not_archived
from fencewatch.workitems.models import RetentionRule
from fencewatch.workitems.text.spelling import did_you_mean

COUNTED_FROM = {
    "payload": "when it was stored",
    "deleted_history": "the end of the work",
    "message": "when somebody marked it as seen",
    "conflict": "when somebody marked it as seen",
    "reason": "the decision",
    "outcome": "the end of the work",
    "batch": "its end",
    "report": "when it was sent",
    "session": "its end",
    "form": "when it was sent",
}
BY_JOB_TYPE = ("work", "payload", "history", "message", "conflict", "outcome")
BY_STATE = ("work", "payload", "history")
OTHER_KINDS = tuple(kind for kind in KINDS if kind not in (*BY_STATE, "work_table"))
GRACE = timedelta(days=3)
"""The delay after which less protection takes effect, as in the SQL function `grace_period`."""
LATE = timedelta(hours=6)
"""The delay after which an expired item is overdue. A round begins every hour, and removing an item takes two."""
_JOB_TYPES = "SELECT name FROM fencewatch.job_type UNION SELECT name FROM fencewatch.job_name"
_HAS_DATA = """
SELECT EXISTS (SELECT FROM fencewatch.retention_rule WHERE job_type = %(name)s)
       OR EXISTS (SELECT FROM fencewatch.items() WHERE job_type = %(name)s)
"""
_SET_OWNER = """
UPDATE fencewatch.retention_rule SET owner = %(owner)s
 WHERE kind = %(kind)s AND job_type = ANY (fencewatch.names_of(%(job_type)s)) AND state = %(state)s AND owner <> %(owner)s
"""


class BadRule(FencewatchError):
    """The retention rule is invalid. The message says why."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Rule:
    """A retention rule. An empty `job_type` or `state` matches all, and `keep_days` is None for "keep for ever"."""

    kind: str
    job_type: str = ""
    state: str = ""
    keep_days: int | None
    owner: str = ""

    @property
    def name(self) -> str:
        """The rule's name in lists and in the audit log, such as `work payout.send`."""
        return " ".join(filter(None, (self.kind, self.job_type, self.state)))


def set_rule(rule: Rule, *, reason: str, using: str = "owner") -> bool:
    """Set a retention rule. Longer periods apply at once, and shorter ones after GRACE.

    Return False if it was unchanged. Raises BadRule, also for a rule that would have no effect.
    """
    _check(rule.kind, rule.job_type, rule.state, rule.owner)
    minimum = 0 if rule.kind == "session" else 1
    if rule.keep_days is not None and not minimum <= rule.keep_days <= 36_500:
        raise BadRule(f"--days must be from {minimum} to 36,500, or `{FOREVER}`.")
    if rule.job_type:
        _require_job_type(rule.job_type, using=using)
    given = [rule.kind, rule.job_type, rule.state, rule.keep_days, rule.owner]
    with audit_context(reason=reason, using=using):
        changed = fetch_value("SELECT fencewatch.set_retention(%s, %s, %s, %s, %s)", given, using=using)
        _require_effect(rule, using=using)
    return bool(changed)


def set_owner(*, kind: str, job_type: str, state: str, owner: str, reason: str, using: str = "owner") -> bool:
    """Name the owner of a stored rule, and leave its period alone. Return False if nothing changed. Raises BadRule."""
    _check(kind, job_type, state, owner)
    with audit_context(reason=reason, using=using):
        return (
            execute(_SET_OWNER, {"kind": kind, "job_type": job_type, "state": state, "owner": owner}, using=using) > 0
        )


def name_owner(name: str, *, reason: str, using: str = "owner") -> None:
    """Assign `name` as the owner of each retention rule that has no owner. Rules for work items are left alone."""
    for rule in rules(using=using):
        if not rule.owner and rule.kind in OTHER_KINDS:
            set_owner(kind=rule.kind, job_type=rule.job_type, state=rule.state, owner=name, reason=reason, using=using)


def drop_rule(*, kind: str, job_type: str, state: str, reason: str, using: str = "owner") -> bool:
    """Remove a user's rule, so that a more general one or the default applies: after GRACE, if that is shorter.

    Return False if no user has set such a rule. Raises BadRule.
    """
    _check(kind, job_type, state)
    with audit_context(reason=reason, using=using):
        dropped = fetch_value("SELECT fencewatch.drop_retention(%s, %s, %s)", [kind, job_type, state], using=using)
    return bool(dropped)


def undo_rule(*, kind: str, job_type: str, state: str, reason: str, using: str = "owner") -> bool:
    """Undo the last change by which a rule shortened a period. Return False if none is still to take effect."""
    _check(kind, job_type, state)
    if job_type:
        _require_job_type(job_type, using=using)
    with audit_context(reason=reason, using=using):
        return bool(fetch_value("SELECT fencewatch.undo_retention(%s, %s, %s)", [kind, job_type, state], using=using))


def stored_rule(*, kind: str, job_type: str, state: str, using: str = "owner") -> RetentionRule | None:
    """Return the user's or the default rule with this name, under any name of the job type."""
    names = fetch_value("SELECT fencewatch.names_of(%s)", [job_type], using=using)
    return (
        RetentionRule.objects.using(using)
        .filter(kind=kind, job_type__in=names, state=state)
        .order_by("-keep_days")
        .first()
    )


def _check(kind: str, job_type: str, state: str, owner: str = "") -> None:
    if len(owner) > 200:
        raise BadRule("an owner has at most 200 characters.")
    if kind not in KINDS:
        raise BadRule(f"there is no such kind of data. Choose one of {', '.join(KINDS)}.")
    if job_type and kind not in BY_JOB_TYPE:
        raise BadRule(f"{KINDS[kind]} belong to no job type. Leave --job-type out.")
    if state and kind not in BY_STATE:
        raise BadRule(f"{KINDS[kind]} have no state. Leave --state out.")


def _require_job_type(name: str, *, using: str) -> None:
    known = [one for (one,) in fetch_all(_JOB_TYPES, using=using)]
    if name not in known and not fetch_value(_HAS_DATA, {"name": name}, using=using):
        nearest = did_you_mean(name, known)
        raise BadRule(f"there is no such job type.{nearest} Set the rule of a new one once it is registered.")


def _require_effect(rule: Rule, *, using: str) -> None:
    """Raise BadRule unless some data gets the period of this rule, which is stored but not committed yet."""
    known = periods(using=using)
    own = {of: period for of, period in known.items() if period.rule == rule.name}
    if any(period.final_days == period.rule_days for period in own.values()):
        return
    named = [one for of, one in known.items() if (of.kind, of.job_type) == (rule.kind, rule.job_type)]
    if not named:
        why = "for an attached table, Fencewatch stores no payloads, messages or outcomes, and archives nothing."
    elif not own:
        why = f"{' and '.join(sorted({f'`{one.rule}`' for one in named}))} come first. Change or drop those rules."
    elif rule.kind == "work_table":
        why = why_not_archived(using=using)
    elif rule.kind == "history":
        why = "a failed item keeps its history, because replacing it depends on that. Shorten `work` instead."
    else:
        other = known.get(next(iter(own))._replace(kind="payload")) or named[0]
        why = (
            f"the rule `{other.rule}` keeps their payloads {days_text(other.rule_days)}, and a payload keeps its item."
            " Set a shorter rule for `payload` first."
        )
    raise BadRule(f"this rule would have no effect, so nothing was changed: {why}")


def rules(*, using: str = "owner") -> list[Rule]:
    """Return the users' rules and the defaults that still apply, ordered by kind of data, the general rule first."""
    applied = {period.rule for period in periods(using=using).values()}
    found = []
    for row in RetentionRule.objects.using(using).order_by("job_type", "state"):
        rule = Rule(kind=row.kind, job_type=row.job_type, state=row.state, keep_days=row.keep_days, owner=row.owner)
        if row.source != "default" or rule.name in applied:
            found.append(rule)
    return sorted(found, key=lambda rule: [*KINDS, rule.kind].index(rule.kind))
