"""Rates of the last hour and their trend, from the sums by minute that the keeper writes (alerting/metrics/counting.sql)."""

import datetime
from dataclasses import dataclass
from pathlib import Path

from fencewatch.workitems.db.statements import statements
from fencewatch.workitems.queries.reading import run
from fencewatch.workitems.queries.scope import Scope

TAKEOVER_THRESHOLD = 0.05  # as a part of all claims
QUARANTINE_THRESHOLD = 0.01  # as a part of all ended claims
LATE = datetime.timedelta(minutes=1)  # the keeper counts every five seconds

_SQL = Path(__file__).with_name("overview.sql")


@dataclass(frozen=True, kw_only=True)
class Rate:
    """A share within the last hour, and its trend."""

    part: int
    whole: int
    threshold: float
    part_lately: int
    whole_lately: int
    part_before: int
    whole_before: int

    @property
    def lately(self) -> float | None:
        """The share of the last 5 minutes."""
        return _share(self.part_lately, self.whole_lately)

    @property
    def before(self) -> float | None:
        """The share of the hour before."""
        return _share(self.part_before, self.whole_before)

    @property
    def share(self) -> float | None:
        """Between 0 and 1. None: there was nothing to count."""
        return _share(self.part, self.whole)

    @property
    def over_threshold(self) -> bool:
        """Whether the share is higher than it should be."""
        return self.share is not None and self.share > self.threshold


@dataclass(frozen=True, kw_only=True)
class Rates:
    """Both rates. `is_late`: no keeper counts now. `late_since`: when one did last; None if never, or if not late."""

    takeovers: Rate
    quarantines: Rate
    is_late: bool
    late_since: datetime.datetime | None


def rates(scope: Scope, *, at: datetime.datetime) -> Rates:
    """The rates of the tenants in `scope`. `at` is the database's clock."""
    tenants = [b""] if scope.sees_all else list(scope.tenants)
    hour, lately, before = run(statements(_SQL)["rates"], {"tenants": tenants, "at": at})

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
