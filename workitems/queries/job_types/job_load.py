"""The work of each job type at one moment: how much waits, runs and is stuck, and how fast it finishes."""

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.queries.common.reading import Parts
from fencewatch.workitems.queries.common.scope import CAP, STALLED, Scope, range_of
from fencewatch.workitems.queries.trends.trends import LATE
from fencewatch.workitems.states import State

RATE_PERIOD = datetime.timedelta(minutes=5)

_SQL = Path(__file__).with_name("job_load.sql")


@dataclass(frozen=True, order=True)
class Count:
    """A number of items. If it `is_cut`, there may be more."""

    items: int = 0
    is_cut: bool = False

    def __str__(self) -> str:
        return f"{self.items:,}{'+' if self.is_cut else ''}"


@dataclass(frozen=True, kw_only=True)
class Load:
    """One job type's work. `counts` is by state or `stalled`, and lacks those whose query timed out."""

    counts: Mapping[str, Count]
    due_since: datetime.datetime | None  # of the queued item that has been due longest
    per_minute: float | None  # finished items; None if the keeper has not recorded them lately


def loads(scope: Scope, registered: Sequence[str], *, at: datetime.datetime, parts: Parts) -> dict[str, Load]:
    """Return the load of these job types, and of unregistered ones that have unfinished items, by name."""
    names = list(registered)
    params = scope.params | {"at": at, "names": names, "kinds": names, "cap": CAP}
    params |= {
        "rolled_up_as": [b""] if scope.sees_all else list(scope.tenants),
        "period": RATE_PERIOD,
        "fresh_since": at - LATE,
    }

    def read(part: str, statement: str, **pieces: str) -> dict[str, Any] | None:
        sql = statements(_SQL)[statement].format(**pieces)
        return parts.read(part, lambda: {name: rest for name, *rest in fetch_all(sql, params, using=DASHBOARD)})

    flight = range_of(State.CLAIMED, scope).each(
        f"i.job_type, {STALLED} AS is_stalled", (), f"ORDER BY i.claimed_at LIMIT (SELECT {CAP + 1})"
    )
    queued = read("queued items", "queued_of_all" if scope.sees_all else "queued_of_tenants")
    claimed = read("claimed and stalled items", "claimed", claimed=flight)
    kept = read("unknown and quarantined items, and the rates", "kept", own=scope.condition)
    # For some tenants, one scan covers all job types.
    is_scan_cut = not scope.sees_all and sum(items for items, _ in (claimed or {}).values()) > CAP

    found = {}
    for name in sorted({*names, *(queued or ()), *(claimed or ()), *(kept or ())}):
        counts: dict[str, Count] = {}
        items, since = (queued or {}).get(name, (0, None))
        if queued is not None:
            counts[State.QUEUED] = Count(min(items, CAP), items > CAP)
        if claimed is not None:
            items, stalled = claimed.get(name, (0, 0))
            is_cut = is_scan_cut or items > CAP
            counts |= {State.CLAIMED: Count(min(items, CAP), is_cut), "stalled": Count(min(stalled, CAP), is_cut)}
        unknown, quarantined, per_minute = (kept or {}).get(name, (0, 0, None))
        if kept is not None:
            counts |= {State.UNKNOWN: Count(unknown), State.QUARANTINED: Count(quarantined)}
        found[name] = Load(
            counts=counts,
            due_since=since if since and since <= at else None,
            per_minute=per_minute,
        )
    return {name: load for name, load in found.items() if not name.endswith(" (drill)")}


def summed(found: Sequence[Load]) -> Load:
    """Add up one job type's loads on several shards. What one of them lacks is unknown for the whole."""
    counts = {
        state: Count(sum(one.counts[state].items for one in found), any(one.counts[state].is_cut for one in found))
        for state in found[0].counts
        if all(state in one.counts for one in found)
    }
    rates = [one.per_minute for one in found if one.per_minute is not None]
    return Load(
        counts=counts,
        due_since=min((one.due_since for one in found if one.due_since), default=None),
        per_minute=sum(rates) if len(rates) == len(found) else None,
    )
