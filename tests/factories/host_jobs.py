"""Items for the jobs of a host project, enqueued without starting one of its programs."""

from fencewatch.workitems.jobs.payloads import canonical
from tests.fixtures.host import Host

_SUBMIT = """
SELECT fencewatch.submit(%s, array_agg(n.job || '/' || k), array_agg(sha256(n.body)), array_agg(n.job),
                         array_agg(NULL::timestamptz), array_agg(n.body))
  FROM unnest(%s::text[]) k, (VALUES (%s::text, %s::bytea)) n (job, body)
"""


def submit(
    host: Host, job: str, *keys: str, tenant: str | None = None, database: str = "shop", **arguments: object
) -> None:
    """Enqueue the job `billing.JOB` once for each key."""
    host.sql(_SUBMIT, tenant, list(keys), f"billing.{job}", canonical({"version": 1, **arguments}), database=database)
