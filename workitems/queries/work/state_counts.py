"""How many items the work list has in each unfinished state, and in each condition such as `stalled`."""

import datetime
from dataclasses import dataclass, replace
from pathlib import Path

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.queries.common.scope import DEAD, LAPSED, WAITING, WITHOUT_PROGRESS, Filters, Scope
from fencewatch.workitems.queries.work.lists import of_types

CAP = 1_000  # the most items that one scan reads; lower than a list's cap, because every list pays for all states

_SQL = Path(__file__).with_name("state_counts.sql")


@dataclass(frozen=True)
class Count:
    """A number of items. If it is `capped`, there may be more."""

    items: int = 0
    capped: bool = False

    def __add__(self, other: Count) -> Count:
        return Count(self.items + other.items, self.capped or other.capped)

    @property
    def text(self) -> str:
        """The count for display: `1,234` or `1,000+`. It is empty where `0+` would say nothing."""
        return f"{self.items:,}{'+' * self.capped}" if self.items or not self.capped else ""


def state_counts(scope: Scope, filters: Filters, *, at: datetime.datetime) -> dict[str, Count]:
    """Count the items that the list would have with each state or condition in place of those in `filters`.

    A cause belongs to one state, so it is left out too. Finished items are not counted, and nothing is if a filter
    other than tenant, job type and target is set, because it would have to read items that do not match.
    """
    kept = Filters(job_types=filters.job_types, targets=filters.targets, tenant=filters.tenant)
    conditions = ("stalled", "without_progress", "pending", "retrying", "dead", "closed")
    chosen = {name: getattr(kept, name) for name in ("states", *conditions)}
    others = replace(filters, **chosen, because=None, fault=None, window_hours=None, sort=None, order="newest")
    if others != kept:
        return {}
    allowed = scope.only(filters.tenant)
    condition, types = of_types(kept) if kept.job_types or kept.targets else ("true", [])
    sql = statements(_SQL)["counts"].format(
        own=allowed.condition,
        of_types=condition,
        queued_by="i.job_type" if allowed.sees_all else "i.tenant_digest",  # the first column of an index
        lapsed=LAPSED,
        dead=DEAD,
        without_progress=WITHOUT_PROGRESS,
        cap=CAP,
    )
    rows = fetch_all(sql, allowed.params | {"types": types, "at": at}, using=DASHBOARD)
    found = {key: Count(min(items, CAP) if is_cut else items, is_cut) for key, items, is_cut in rows}
    return {state.value: Count() for state in WAITING} | found
