"""A job type's limits in words, and the limit for which an item waits. limit_waits.sql has the queries."""

import datetime
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all

_UNITS = {"day": 86_400, "hour": 3_600, "minute": 60, "second": 1}


@dataclass(frozen=True, kw_only=True)
class Rule:
    """One limit: on starts within `seconds`, or on running items if that is None.

    `by` is `job_type`, `tenant` or `argument`. `argument` is the name of the job's argument, and never its value.
    """

    by: str
    maximum: int
    seconds: float | None = None
    argument: str = ""

    def __str__(self) -> str:
        """Return words such as `2 running at once for each tenant` or `100 starts per minute`."""
        scope = {"tenant": " for each tenant", "argument": f" for each “{self.argument}”"}.get(self.by, "")
        if self.seconds is None:
            return f"{self.maximum:,} running at once{scope}"
        return f"{self.maximum:,} start{'s' * (self.maximum > 1)} per {_period(self.seconds)}{scope}"


@dataclass(frozen=True, kw_only=True)
class LimitWait:
    """The standing of one due item under the limits of its job type."""

    full: Rule | None  # None if every limit has room for it
    opens_at: datetime.datetime | None  # when a full limit on starts has room again, if this user may know
    drained_at: datetime.datetime | None  # when a worker last found that the limits admit nothing more


def rules_of(limits: Mapping[str, Any] | None) -> tuple[Rule, ...]:
    """Return the rules in a value of job_type.limits."""
    if not limits:
        return ()
    return tuple(_rule(limits, rule["by"], rule["most"], rule.get("seconds")) for rule in limits["rules"])


def limit_waits(limits: Mapping[bytes, Mapping[str, Any]]) -> dict[bytes, LimitWait]:
    """Return the standing of some items by digest. `limits` has the value of job_type.limits for each of them."""
    sql = "SELECT * FROM fencewatch.limit_waits(%b::bytea[])"
    return {
        digest: LimitWait(
            full=by and _rule(limits[digest], by, maximum, seconds), opens_at=opens_at, drained_at=drained
        )
        for digest, drained, by, maximum, seconds, opens_at in fetch_all(sql, [list(limits)], using=DASHBOARD)
    }


def _rule(limits: Mapping[str, Any], by: str, maximum: int, seconds: float | None) -> Rule:
    return Rule(
        by=by, maximum=maximum, seconds=seconds, argument=limits["argument"]["name"] if by == "argument" else ""
    )


def _period(seconds: float) -> str:
    """Format a period exactly, in the largest unit that divides it: `minute`, `90 seconds`, `2 hours`."""
    unit = next((unit for unit, length in _UNITS.items() if seconds % length == 0), "second")
    return unit if seconds == _UNITS[unit] else f"{seconds / _UNITS[unit]:,.10g} {unit}s"
