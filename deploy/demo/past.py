"""The demo's generated 30 days of trends: a daily rhythm, a few releases, a hold, and an incident (incident.py)."""

import itertools
import math
import random
from collections.abc import Iterator
from dataclasses import astuple, fields, replace
from datetime import UTC, datetime, timedelta
from typing import Any

import psycopg

from fencewatch.demo import incident
from fencewatch.demo.company import RELEASE, TENANTS
from fencewatch.workitems.queries.trends.trends import MONTH, NEW_CAUSE, OLD_CAUSE, PERIODS, Totals

HOURS_AGO = 4  # the incident fills the clock hour that began so many hours before the present one
FAULTY_RELEASE = "shop-4.13.0"
EARLIER_RELEASES = {"shop-4.10.0": 26.2, "shop-4.10.1": 19.1, "shop-4.11.0": 12.3, "shop-4.11.1": 5.2, RELEASE: 2.1}
HELD = "ledger.post"
# Items per minute for an average tenant at an average hour. Together they come close to the live producer's rate.
PER_MINUTE = {"billing.refund": 6.0, HELD: 5.0, incident.JOB_TYPE: 5.0, "sms.notify": 4.0}
TENANT_SIZES = (1.3, 1.0, 0.7)

_MINUTE = timedelta(minutes=1)
_FIGURES = [field.name for field in fields(Totals)]
_PEAKS = ("stalled", "backlog", "unknown_age")
_COLUMNS = ", ".join(_FIGURES)
_OF_SLICE = ", ".join(f"{'max' if name == 'unknown_age' else 'sum'}({name}) AS {name}" for name in _FIGURES)
_OF_BUCKET = ", ".join(f"{'max' if name in _PEAKS else 'sum'}({name})" for name in _FIGURES)
_ROLLUP = f"""
INSERT INTO fencewatch.rollup (minutes, bucket, tenant_digest, job_type, {_COLUMNS})
SELECT s.minutes, date_bin(make_interval(mins => s.minutes), f.bucket, 'epoch') AS start, f.whose, f.kind, {_OF_BUCKET}
  FROM (SELECT bucket, minutes, coalesce(tenant_digest, '') AS whose, coalesce(job_type, '') AS kind, {_OF_SLICE}
          FROM slice
         GROUP BY bucket, minutes, CUBE (tenant_digest, job_type)) f
  JOIN fencewatch.rollup_steps() s ON s.minutes >= f.minutes
 GROUP BY s.minutes, start, f.whose, f.kind"""  # noqa: S608
_RATES = """
INSERT INTO fencewatch.minute_total (tenant_digest, minute, claims, takeovers, results, quarantines)
SELECT tenant_digest, bucket, claims, takeovers, results, quarantines FROM fencewatch.rollup
 WHERE minutes = 1 AND job_type = ''"""
_CAUSE = """
INSERT INTO fencewatch.cause_rollup (minutes, bucket, tenant_digest, cause, items)
SELECT %(minutes)s, b.bucket, coalesce(w.tenant_digest, ''), fencewatch.cause_hash('unknown', w.job_type, '', ''), count(*)
  FROM unnest(%(buckets)s::timestamptz[]) b (bucket)
  JOIN fencewatch.work_item w ON w.state = 'unknown' AND w.updated_at < b.bucket + make_interval(mins => %(minutes)s)
 GROUP BY b.bucket, w.job_type, ROLLUP (w.tenant_digest)"""


def generate(superuser: psycopg.Connection[Any]) -> None:
    """Write the history in one transaction, unless the demo has run before."""
    with superuser.transaction():
        now, has_run = superuser.execute(
            "SELECT date_trunc('minute', now()) AT TIME ZONE 'UTC', EXISTS (SELECT FROM fencewatch.items())"
            " OR EXISTS (SELECT FROM fencewatch.rolled_up)"
        ).fetchall()[0]
        if has_run:
            return
        past = Past(now.replace(tzinfo=UTC))
        incident.add_items(superuser, past.payouts)
        past.add_rollups(superuser)
        past.add_markers(superuser)


class Past:
    """The 30 days before `now`."""

    def __init__(self, now: datetime) -> None:
        self._random = random.Random(30)
        self._now = now
        self._since = MONTH.starts(now)[0]
        self._hour = now.replace(minute=0) - timedelta(hours=HOURS_AGO)
        self._hold = (self._hour - timedelta(hours=11), self._hour - timedelta(hours=10, minutes=15))
        self.payouts = incident.payouts(self._hour, self._random)

    def figures(self) -> Iterator[tuple[int, datetime, str, str, Totals]]:
        """Yield the minutes and the start of each bucket, with a tenant's id, a job type and their figures."""
        for (start, minutes), (tenant, size), job_type in itertools.product(
            self._slices(), zip(TENANTS, TENANT_SIZES, strict=True), PER_MINUTE
        ):
            end = start + minutes * _MINUTE
            totals = self._usual(job_type, start, end, size=size)
            if job_type == incident.JOB_TYPE:
                totals = self._with_incident(totals, tenant.tenant_id, start, end)
            yield minutes, start, tenant.tenant_id, job_type, totals

    def add_rollups(self, superuser: psycopg.Connection[Any]) -> None:
        """Write the figures of every bucket, as the keeper would have."""
        digests = dict(superuser.execute("SELECT tenant_id, tenant_digest FROM fencewatch.tenant").fetchall())
        superuser.execute("CREATE TEMPORARY TABLE slice (LIKE fencewatch.rollup) ON COMMIT DROP")
        columns = f"minutes, bucket, tenant_digest, job_type, {_COLUMNS}"
        with superuser.cursor().copy(f"COPY slice ({columns}) FROM STDIN".encode()) as copy:
            for minutes, start, tenant_id, job_type, totals in self.figures():
                copy.write_row((minutes, start, digests[tenant_id], job_type, *astuple(totals)))
        superuser.execute(_ROLLUP.encode())
        superuser.execute(_RATES)
        for period in (NEW_CAUSE, OLD_CAUSE):
            superuser.execute(_CAUSE, {"minutes": period.minutes, "buckets": period.starts(self._now)})
        superuser.execute(
            "INSERT INTO fencewatch.rolled_up (up_to, sampled, timeline)"
            " VALUES (%(now)s, tstzmultirange(tstzrange(%(since)s, %(now)s)), fencewatch.timeline())",
            {"now": self._now, "since": self._since},
        )

    def add_markers(self, superuser: psycopg.Connection[Any]) -> None:
        """Write the releases, the hold, and the note that calls all this generated."""
        types = [name for (name,) in superuser.execute("SELECT name FROM fencewatch.job_type")]
        note = f"The history before {self._now:%H:%M} UTC on {self._now.day} {self._now:%B} is generated for the demo."
        markers: list[tuple[Any, ...]] = [
            *(
                ("release", name, self._now - timedelta(days=days), None, types)
                for name, days in EARLIER_RELEASES.items()
            ),
            ("release", FAULTY_RELEASE, self._hour + incident.BEGINS, None, types),
            ("rollback", RELEASE, self._hour + incident.ENDS, None, types),
            ("hold", "", *self._hold, [HELD]),
            ("note", note, self._since, self._now, None),
        ]
        superuser.cursor().executemany(
            "INSERT INTO fencewatch.marker (kind, label, at, until, job_types) VALUES (%s, %s, %s, %s, %s)", markers
        )

    def _slices(self) -> Iterator[tuple[datetime, int]]:
        """Cut the time into the shortest buckets that a chart still shows. Yield each one's start and minutes."""
        end = self._now
        for period, longer in itertools.zip_longest(PERIODS.values(), list(PERIODS.values())[1:]):
            first = period.starts(self._now)[0]
            since = longer.starts(first + _MINUTE)[-1] if longer else first
            while end > since:
                end -= period.step
                yield end, period.minutes

    def _usual(self, job_type: str, start: datetime, end: datetime, *, size: float) -> Totals:
        chance, middle = self._random, start + (end - start) / 2
        rhythm = 1 + 0.45 * math.sin((middle.hour + middle.minute / 60 - 8) / 24 * math.tau)
        rate = (
            PER_MINUTE[job_type] * size * rhythm * (0.75 if middle.weekday() >= 5 else 1) * chance.uniform(0.85, 1.15)
        )
        minutes, backlog, waited = (end - start) / _MINUTE, round(rate / 5 * chance.random()), 0.0
        if job_type == HELD:
            held_since, held_until = self._hold
            minutes -= max(0, (min(end, held_until) - max(start, held_since)) / _MINUTE)
            if start < held_until and end > held_since:
                backlog += round(rate * ((min(end, held_until) - held_since) / _MINUTE))
            if start <= held_until < end:  # the items that waited run now
                length = held_until - held_since
                minutes += length / _MINUTE
                waited = rate * (length / _MINUTE) * length.total_seconds() / 2
        items = round(rate * minutes)
        takeovers, quarantines = (
            int(items * share * chance.uniform(0.5, 1.5) + chance.random()) for share in (0.003, 0.002)
        )
        if end - start == _MINUTE:  # the overview counts these minutes, and links to the items of their events
            takeovers = quarantines = 0
        return Totals(
            stalled=int(chance.random() < min(0.08, minutes / 400)),
            backlog=backlog,
            unknown_age=chance.uniform(5, 240) if chance.random() < minutes / 1500 else 0,
            claims=items + takeovers,
            takeovers=takeovers,
            results=items,
            quarantines=min(quarantines, items),
            finished=max(0, items - quarantines),
            waits=items,
            waited=waited + items * rhythm * chance.uniform(0.7, 1.1),
        )

    def _with_incident(self, usual: Totals, tenant_id: str, start: datetime, end: datetime) -> Totals:
        own = [payout for payout in self.payouts if payout.tenant_id == tenant_id and payout.ended_at < end]
        unknown = [payout.ended_at for payout in own if not payout.taken_by]
        takeovers = sum(payout.ended_at >= start for payout in own if payout.taken_by)
        return replace(
            usual,
            stalled=usual.stalled + min(math.ceil(takeovers / 8), 4),
            unknown_age=(end - unknown[0]).total_seconds() if unknown else usual.unknown_age,
            claims=usual.claims + takeovers,
            takeovers=usual.takeovers + takeovers,
            finished=max(0, usual.finished - sum(at >= start for at in unknown)),
        )
