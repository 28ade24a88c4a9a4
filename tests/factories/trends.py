"""A made-up course of the signals: calm, then a release and a rise."""

import datetime
from typing import Any

from fencewatch.workitems.queries.trends.trends import Marker, Period, Totals, Trends


def rise(period: Period, at: datetime.datetime, **changes: Any) -> Trends:
    """Make trends with a gap in step 3, a hold in steps 10 to 14, and a release ten steps before the end."""
    starts = period.starts(at)
    totals = {}
    for step, start in enumerate(starts):
        bad = max(0, step - (period.buckets - 11))
        claims = period.minutes * (200 + step * 37 % 50)
        totals[start] = Totals(
            stalled=3 * bad,
            backlog=20 + step * 13 % 17 + 150 * bad,
            unknown_age=bad * period.minutes * 60,
            claims=claims,
            takeovers=claims * bad // 100,
            results=claims,
            quarantines=claims // 500 * (step % 7 == 0),
            finished=claims,
            waits=claims,
            waited=claims * (0.25 + 9 * bad),
        )
    del totals[starts[3]]
    markers = (
        Marker(kind="hold", at=starts[10], until=starts[15], job_type="test.job"),
        Marker(kind="failover", at=starts[30]),
        Marker(kind="release", at=starts[-10], release="4.2.0"),
    )
    known = {"totals": totals, "recorded_since": starts[0], "recorded_until": at, "markers": markers}
    return Trends(at=at, period=period, **known | changes)
