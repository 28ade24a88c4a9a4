"""Outcomes that have waited too long in the outbox. Only people who see all tenants are told."""

import datetime
from dataclasses import dataclass

from fencewatch.workitems.queries.reading import run
from fencewatch.workitems.queries.scope import CAP


@dataclass(frozen=True, kw_only=True)
class LateOutcomes:
    """How many outcomes wait, and since when the oldest does."""

    count: int
    since: datetime.datetime

    @property
    def count_text(self) -> str:
        """`1,234` or `10,000+`."""
        return f"{CAP:,}+" if self.count > CAP else f"{self.count:,}"


def late_outcomes() -> LateOutcomes | None:
    """Waiting outcomes, if the oldest has waited for some minutes.

    None: there are none, or the person may not see them.
    """
    ((count, since),) = run("SELECT waiting, waits_since FROM fencewatch.outcomes_late()", {})
    return None if since is None else LateOutcomes(count=count, since=since)
