"""Queries for approval rules, and for the requests to loosen one. See features/accounts/rule_changes.sql."""

import datetime
import json
from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.queries.common.job_facts import HARMLESS, ONE, TWO

DEFAULT = ""  # in place of a job type's name
RULES = {TWO: "Two people decide", ONE: "One person decides", HARMLESS: "A second run is harmless"}
"""The label of each rule, the strictest first."""


@dataclass(frozen=True, kw_only=True)
class RuleStatus:
    """The rule of a job type, or the default, and what the user may do about it."""

    job_type: str
    rule: str
    is_chosen: bool  # False if it follows the default
    is_ruled_by_file: bool
    harmless_fault: str | None  # the refusal code, if it cannot be harmless
    may_tighten: bool
    may_loosen: bool
    needs_second: bool  # a second approver must agree to a looser rule
    has_second: bool  # somebody could


@dataclass(frozen=True)
class RuleRequest:
    """A request for the looser rule `wanted`. `refusal` is the code that bars the user from agreeing, or None."""

    job_type: str
    wanted: str
    entry: int
    requested_by: int
    requested_at: datetime.datetime
    why: str | None
    refusal: str | None


def rule_status(job_type: str) -> RuleStatus | None:
    """Return the status of a job type's rule, or of the DEFAULT. None if it can have no rule."""
    found = fetch_value("SELECT fencewatch.rule_status(%s)::text", [job_type], using=DASHBOARD)
    return RuleStatus(**json.loads(found)) if found else None


def rule_requests() -> list[RuleRequest]:
    """Return the open requests for a looser rule, oldest first. A user who does not see all tenants gets none."""
    return [RuleRequest(*row) for row in fetch_all("SELECT * FROM fencewatch.rule_requests()", using=DASHBOARD)]


def asks_for_default() -> bool:
    """Return whether nobody has chosen the default rule of a new installation yet, and this user could."""
    return bool(fetch_value("SELECT fencewatch.asks_for_default_rule()", using=DASHBOARD))
