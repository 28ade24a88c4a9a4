"""Key records that run out soon, or already have. From then on nothing of their job type is claimed."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass

from django.db import DEFAULT_DB_ALIAS

from fencewatch.workitems.models import JobType
from fencewatch.workitems.queries.job_facts import JobFacts, facts_of
from fencewatch.workitems.queries.lists import counted
from fencewatch.workitems.queries.scope import CAP, Filters, Scope
from fencewatch.workitems.states import State

WARN_BEFORE = datetime.timedelta(days=30)


@dataclass(frozen=True, kw_only=True)
class EndingKey:
    """The key record of a job type. `waiting`: how many of its items are queued, if it ran out."""

    facts: JobFacts
    is_over: bool
    waiting: int | None

    @property
    def waiting_text(self) -> str:
        """`1,234`, `10,000+`, or nothing if it was not counted."""
        if self.waiting is None:
            return ""
        return f"{CAP:,}+" if self.waiting > CAP else f"{self.waiting:,}"


def ending_facts(*, at: datetime.datetime, using: str = DEFAULT_DB_ALIAS) -> list[JobFacts]:
    """The job types whose key record ran out or will within 30 days, the earliest first. `at`: the database's clock."""
    ending = JobType.objects.using(using).filter(key_expires_on__lte=at.date() + WARN_BEFORE)
    return [facts_of(row.name, row) for row in ending.order_by("key_expires_on", "name")]


def ending_keys(scope: Scope, *, at: datetime.datetime) -> Sequence[EndingKey]:
    """The same, with the items that wait because of it."""
    return [
        EndingKey(
            facts=facts,
            is_over=facts.key_is_over(at),
            waiting=counted(scope, Filters(states=(State.QUEUED,), job_types=(facts.name,)), at=at)
            if facts.key_is_over(at)
            else None,
        )
        for facts in ending_facts(at=at)
    ]
