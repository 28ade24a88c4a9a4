"""Retention rules: how long each kind of data is kept, and who owns that decision. `fencewatch retention` sets them."""

from collections.abc import Collection
from dataclasses import dataclass, replace
from datetime import timedelta
from math import inf

from django.db import IntegrityError

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.models import RetentionRule

KINDS = {
    "work": "finished work",
    "payload": "payloads of finished work",
    "history": "history of removed work",
    "work_table": "finished items in the work table",
    "message": "refused messages",
    "conflict": "refused enqueues",
    "reason": "reasons and evidence in the audit log",
    "outcome": "outcomes for other systems",
    "batch": "batches",
    "report": "providers' files",
    "session": "users' sessions",
    "form": "results of submitted forms",
}
"""The dashboard's label for each kind of data."""
COUNTED_FROM = {
    "work": "its end",
    "payload": "the end of the work",
    "history": "the end of the work",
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
FOREVER = "forever"
LATE = timedelta(hours=6)
"""The delay after which an expired item is overdue. A round begins every hour, and removing an item takes two."""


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


def set_rule(rule: Rule, *, reason: str, using: str = "owner") -> bool:
    """Set a retention rule, with immediate effect. Return False if it was unchanged. Raises BadRule."""
    _check(rule.kind, rule.job_type, rule.state)
    minimum = 0 if rule.kind == "session" else 1
    if rule.keep_days is not None and not minimum <= rule.keep_days <= 36_500:
        raise BadRule(f"--days must be from {minimum} to 36,500, or `{FOREVER}`.")
    given = [rule.kind, rule.job_type, rule.state, rule.keep_days, rule.owner]
    try:
        with audit_context(reason=reason, using=using):
            changed = fetch_value("SELECT fencewatch.set_retention(%s, %s, %s, %s, %s)", given, using=using)
    except IntegrityError:
        raise BadRule("an owner has at most 200 characters.") from None
    return bool(changed)


def name_owner(name: str, *, reason: str, using: str = "owner") -> None:
    """Assign `name` as the owner of each retention rule that has no owner. Rules for work items are left alone."""
    for rule in rules(using=using):
        if not rule.owner and rule.kind in OTHER_KINDS:
            set_rule(replace(rule, owner=name), reason=reason, using=using)


def drop_rule(*, kind: str, job_type: str, state: str, reason: str, using: str = "owner") -> bool:
    """Delete the retention rule for a job type or state, so that the general rule for this kind of data applies.

    Return False if there is no such rule, or no general rule to fall back on. Raises BadRule.
    """
    _check(kind, job_type, state)
    with audit_context(reason=reason, using=using):
        dropped = fetch_value("SELECT fencewatch.drop_retention(%s, %s, %s)", [kind, job_type, state], using=using)
    return bool(dropped)


def _check(kind: str, job_type: str, state: str) -> None:
    if kind not in KINDS:
        raise BadRule(f"there is no such kind of data. Choose one of {', '.join(KINDS)}.")
    if job_type and kind not in BY_JOB_TYPE:
        raise BadRule(f"{KINDS[kind]} belong to no job type. Leave --job-type out.")
    if state and kind not in BY_STATE:
        raise BadRule(f"{KINDS[kind]} have no state. Leave --state out.")


def is_registered(job_type: str, *, using: str = "owner") -> bool:
    """Return True if the job type is registered. A retention rule may also name an unregistered one that has items."""
    return bool(fetch_value("SELECT EXISTS (SELECT FROM fencewatch.job_type WHERE name = %s)", [job_type], using=using))


def in_force(stored: Collection[RetentionRule]) -> list[RetentionRule]:
    """Return the rules without the defaults that give way to a general rule, as in the SQL function `kept_since`."""
    general = {rule.kind: rule.keep_days or inf for rule in stored if not rule.job_type and not rule.state}
    return [rule for rule in stored if not (rule.is_default and general.get(rule.kind, 0) >= (rule.keep_days or inf))]


def rules(*, using: str = "owner") -> list[Rule]:
    """Return the retention rules in force, ordered by kind of data, each kind's general rule first."""
    stored = list(RetentionRule.objects.using(using).order_by("job_type", "state"))
    return [
        Rule(kind=rule.kind, job_type=rule.job_type, state=rule.state, keep_days=rule.keep_days, owner=rule.owner)
        for rule in sorted(in_force(stored), key=lambda rule: [*KINDS, rule.kind].index(rule.kind))
    ]
