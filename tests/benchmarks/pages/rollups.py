"""Thirty days of rollups for the page benchmark, in which no bucket of any tenant and job type is empty."""

from typing import Any

# They reach an hour into the future, because no keeper runs during the benchmark.
_FILL = """
DELETE FROM rollup; DELETE FROM cause_rollup; DELETE FROM rollup_delta; DELETE FROM rolled_up; DELETE FROM marker;
INSERT INTO rollup (minutes, bucket, tenant_digest, job_type, claims, takeovers, results, quarantines, finished, waits,
                    waited, stalled, backlog, unknown_age)
SELECT s.minutes, b.bucket, t.digest, j.name, f.n, f.n * random() / 20, f.n, f.n * random() / 50, f.n, f.n,
       f.n * random(), 9 * random(), 900 * random(), 9000 * random()
  FROM rollup_steps() s
 CROSS JOIN generate_series(-60 / s.minutes - 1, s.buckets) back
 CROSS JOIN LATERAL (SELECT make_interval(mins => s.minutes)) l (step)
 CROSS JOIN date_bin(l.step, now() - back * l.step, 'epoch') b (bucket)
 CROSS JOIN (SELECT tenant_digest FROM tenant UNION ALL SELECT '') t (digest)
 CROSS JOIN (SELECT name FROM job_type UNION ALL SELECT '') j
 CROSS JOIN LATERAL (SELECT s.minutes * (500 + back % 4 * 100)) f (n)
 ORDER BY s.minutes, b.bucket;
SELECT roll_up_causes(at, now())
  FROM (SELECT generate_series(now() - interval '1 day', now(), '1 hour')
        UNION SELECT generate_series(now() - interval '2 hours', now() + interval '1 hour', '5 minutes')) moments (at);
INSERT INTO rolled_up (up_to, timeline, sampled)
VALUES (now(), timeline(), tstzmultirange(tstzrange(now() - interval '31 days', now() + interval '1 hour')));
INSERT INTO marker (at, kind, label)
SELECT now() - day * interval '1 day', 'release', '4.' || 30 - day FROM generate_series(1, 29) day
"""


def add_rollups(superuser: Any) -> None:
    """Replace the rollups, with a release on each day. The waiting items have to be counted first."""
    superuser.execute(_FILL)
