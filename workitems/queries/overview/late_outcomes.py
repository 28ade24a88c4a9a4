"""Queries for finished items' outcomes that have waited too long in the outbox, the queue for delivering them.

Only users who may see all tenants can see this backlog.
"""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.queries.common.scope import CAP
from fencewatch.workitems.queries.work.double_effects import OpenDoubles


@dataclass(frozen=True, kw_only=True)
class LateOutcomes:
    """The number of item outcomes that still await delivery from the outbox table, and the time of the oldest."""

    count: int
    since: datetime.datetime

    @property
    def count_text(self) -> str:
        """The count for display: `1,234` or `10,000+`."""
        return f"{CAP:,}+" if self.count > CAP else f"{self.count:,}"


def with_open_doubles(tenants: Sequence[bytes] | None) -> tuple[LateOutcomes | None, tuple[OpenDoubles, ...]]:
    """Return two overview warnings from one query: outcomes overdue for delivery, and items that took effect twice.

    The first is None if no outcome is overdue. The second summarises only unresolved items, by job type.
    """
    rows = fetch_all(
        "SELECT l.waiting, l.waits_since, d.* FROM fencewatch.outcomes_late() l"
        " LEFT JOIN fencewatch.open_doubles(%(tenants)s::bytea[]) d ON true ORDER BY d.since",
        {"tenants": None if tenants is None else list(tenants)},
        using=DASHBOARD,
    )
    count, since = rows[0][:2]
    late = None if since is None else LateOutcomes(count=count, since=since)
    return late, tuple(OpenDoubles.of(row[2:]) for row in rows if row[2] is not None)
