"""Queries for key records that have expired or soon will.

A key record documents a provider's idempotency key guarantee, with a date by which it must be rechecked. From that
date, workers claim no items of its job type.
"""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.models import JobType
from fencewatch.workitems.queries.common.job_facts import JobFacts, facts_of
from fencewatch.workitems.queries.common.scope import CAP, Filters, Scope
from fencewatch.workitems.queries.work.lists import counted
from fencewatch.workitems.states import State

WARN_BEFORE = datetime.timedelta(days=30)


@dataclass(frozen=True, kw_only=True)
class EndingKey:
    """A job type whose provider's idempotency guarantee is due for rechecking, soon or already (`is_over`).

    Once it is overdue, workers claim none of the job type's items, and `waiting` counts the queued ones.
    """

    facts: JobFacts
    is_over: bool
    waiting: int | None

    @property
    def waiting_text(self) -> str:
        """The queued count for display: `1,234`, `10,000+`, or empty if not counted."""
        if self.waiting is None:
            return ""
        return f"{CAP:,}+" if self.waiting > CAP else f"{self.waiting:,}"


def ending_facts(*, at: datetime.datetime, using: str = DASHBOARD) -> list[JobFacts]:
    """Return the job types whose provider's idempotency guarantee needs rechecking within 30 days, earliest first."""
    # Usually there is none, and the ORM takes longer to build its query than PostgreSQL to run this one.
    sql = "SELECT name FROM fencewatch.job_type WHERE key_expires_on <= %s AND retired_at IS NULL"
    names = [name for (name,) in fetch_all(sql, [at.date() + WARN_BEFORE], using=using)]
    ending = JobType.objects.using(using).filter(name__in=names).order_by("key_expires_on", "name") if names else []
    return [facts_of(row.name, row) for row in ending]


def ending_keys(scope: Scope, *, at: datetime.datetime) -> Sequence[EndingKey]:
    """Return the job types whose provider's idempotency guarantee is due for rechecking within 30 days of `at`.

    An overdue recheck stops all claims, so those job types come with the number of their queued items in `scope`.
    """
    keys = []
    for facts in ending_facts(at=at):
        is_over, queued = facts.key_is_over(at), Filters(states=(State.QUEUED,), job_types=(facts.name,))
        keys.append(EndingKey(facts=facts, is_over=is_over, waiting=counted(scope, queued, at=at) if is_over else None))
    return keys
