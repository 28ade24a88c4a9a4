"""Rollups and markers, made without waiting for minutes to pass."""

import datetime
from dataclasses import asdict
from typing import Any

from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.queries.trends.trends import Totals

MINUTE = datetime.timedelta(minutes=1)
_ADD = """
INSERT INTO rollup AS r (minutes, bucket, tenant_digest, job_type, {columns})
SELECT s.minutes, date_bin(make_interval(mins => s.minutes), %(at)s, 'epoch'), whose, kind, {values}
  FROM rollup_steps() s, unnest(ARRAY['', %(job_type)s]) kind,
       unnest(ARRAY['', (SELECT tenant_digest FROM tenant WHERE tenant_id = %(tenant)s)]) whose
ON CONFLICT (minutes, tenant_digest, job_type, bucket) DO UPDATE SET {sums}"""


def end_minute(superuser: Any) -> datetime.datetime:
    """Count, and roll up as the keeper does when the next minute begins. Returns that time, which is in the future."""
    count()
    (at,) = superuser.execute(
        "SELECT greatest(date_trunc('minute', clock_timestamp()), upper(sampled)) + '1 minute' FROM rolled_up"
    ).fetchone()
    superuser.execute("SELECT roll_up(%s)", [at])
    return at  # type: ignore[no-any-return]


def add_sampled(superuser: Any, since: datetime.datetime, until: datetime.datetime) -> None:
    """Record that the keeper took a sample in each minute of this time."""
    superuser.execute(
        "INSERT INTO rolled_up AS u (up_to, timeline, sampled) VALUES (date_trunc('minute', now()), timeline(),"
        " tstzmultirange(tstzrange(date_trunc('minute', %s), date_trunc('minute', %s))))"
        " ON CONFLICT (only_row) DO UPDATE SET sampled = u.sampled + excluded.sampled",
        [since, until],
    )


def add_minute(superuser: Any, at: datetime.datetime, tenant: str, job_type: str = "test.job", **figures: Any) -> None:
    """Add the figures (see `Totals`) of one tenant and job type to every bucket that holds `at`."""
    totals = asdict(Totals(**figures))
    sql = _ADD.format(
        columns=", ".join(totals),
        values=", ".join(f"%({name})s" for name in totals),
        sums=", ".join(f"{name} = r.{name} + excluded.{name}" for name in totals),
    )
    superuser.execute(sql, totals | {"at": at, "tenant": tenant, "job_type": job_type})
    add_sampled(superuser, at, at + MINUTE)


def add_marker(
    superuser: Any,
    kind: str,
    at: datetime.datetime,
    *,
    label: str = "",
    until: datetime.datetime | None = None,
    job_type: str | None = None,
) -> None:
    """Add a marker for every tenant: release, rollback, hold, failover or note."""
    superuser.execute(
        "INSERT INTO marker (kind, at, label, until, job_types) VALUES (%s, %s, %s, %s, %s)",
        [kind, at, label, until, job_type and [job_type]],
    )
