"""Rates of lease takeovers and quarantines, from the keeper's per-minute totals (see counting.sql)."""

import datetime
from dataclasses import dataclass
from pathlib import Path

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.queries.common.scope import Scope

TAKEOVER_THRESHOLD = 0.05  # fraction of all claims
QUARANTINE_THRESHOLD = 0.01  # fraction of all ended claims
FEW = 20  # with fewer claims than this, a percentage says nothing
EVENTS_FOR_ALARM = 3
LATE = datetime.timedelta(minutes=1)  # the keeper counts every ten seconds

_SQL = Path(__file__).with_name("overview.sql")


@dataclass(frozen=True, kw_only=True)
class Rate:
    """A ratio, such as takeovers per claim, over the last hour, the last five minutes and the hour before."""

    part: int
    whole: int
    threshold: float
    part_lately: int
    whole_lately: int
    part_before: int
    whole_before: int

    @property
    def lately(self) -> float | None:
        """The rate, such as takeovers per claim, over the last five minutes."""
        return _share(self.part_lately, self.whole_lately)

    @property
    def before(self) -> float | None:
        """The rate, such as takeovers per claim, between two hours and one hour ago."""
        return _share(self.part_before, self.whole_before)

    @property
    def share(self) -> float | None:
        """The rate, such as takeovers per claim, over the last hour: 0 to 1, or None if there was nothing to count."""
        return _share(self.part, self.whole)

    @property
    def over_threshold(self) -> bool:
        """True if the last hour's rate, such as takeovers per claim, exceeds `threshold`. One or two events never do."""
        return self.part >= EVENTS_FOR_ALARM and self.share is not None and self.share > self.threshold

    @property
    def is_of_few(self) -> bool:
        """True if there were events, but too few claims for a percentage to mean much."""
        return self.part > 0 and self.whole < FEW


@dataclass(frozen=True, kw_only=True)
class Rates:
    """The rates of lease takeovers and quarantines, as counted by the keeper."""

    takeovers: Rate
    quarantines: Rate
    is_late: bool  # the rates are stale, because the keeper has not counted recently
    late_since: datetime.datetime | None  # when the keeper last counted, if `is_late`


def rates(scope: Scope, *, at: datetime.datetime) -> Rates:
    """Return the takeover and quarantine rates for the tenants in `scope`. `at` is the database time."""
    tenants = [b""] if scope.sees_all else list(scope.tenants)
    hour, lately, before = fetch_all(statements(_SQL)["rates"], {"tenants": tenants, "at": at}, using=DASHBOARD)

    def rate(part: int, whole: int, threshold: float) -> Rate:
        return Rate(
            part=hour[part],
            whole=hour[whole],
            threshold=threshold,
            part_lately=lately[part],
            whole_lately=lately[whole],
            part_before=before[part],
            whole_before=before[whole],
        )

    counted_at = hour[4]
    is_late = counted_at is None or at - counted_at > LATE
    return Rates(
        takeovers=rate(0, 1, TAKEOVER_THRESHOLD),
        quarantines=rate(2, 3, QUARANTINE_THRESHOLD),
        is_late=is_late,
        late_since=counted_at if is_late else None,
    )


def _share(part: int, whole: int) -> float | None:
    return part / whole if whole else None
