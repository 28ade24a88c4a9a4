"""A legacy worker that predates Fencewatch. It uses plain SQL, and records neither `begin` nor progress.

Occasionally a job hangs, as if on a dead connection, while the loop keeps renewing its lease. The lease is only 10
seconds, so that stalled items appear within the demo's first minute.
"""

import os
import random
import socket
import time
from dataclasses import dataclass

import psycopg

MAX_HELD = 5
HANG_SECONDS = 75.0
MAX_HANGING = 2

CLAIM = """
WITH candidate AS (
  SELECT tenant_id, operation_id FROM work_item
  WHERE attempts < max_attempts
    AND (state = 'queued' OR (state = 'claimed' AND lease_expires_at < now()))
  ORDER BY updated_at
  FOR UPDATE SKIP LOCKED LIMIT 1
)
UPDATE work_item w
SET state = 'claimed', fence = w.fence + 1, lease_owner = %(worker)s,
    lease_expires_at = now() + interval '10 seconds', attempts = w.attempts + 1, updated_at = now()
FROM candidate c
WHERE w.tenant_id = c.tenant_id AND w.operation_id = c.operation_id
RETURNING w.tenant_id, w.operation_id, w.fence, w.attempts, w.payload_ref
"""
HEARTBEAT = """
UPDATE work_item SET lease_expires_at = now() + interval '10 seconds', updated_at = now()
WHERE tenant_id = %(tenant)s AND operation_id = %(operation)s AND fence = %(fence)s AND state = 'claimed'
"""
COMPLETE = """
UPDATE work_item SET state = 'succeeded', outcome_code = 'exported',
    lease_owner = NULL, lease_expires_at = NULL, updated_at = now()
WHERE tenant_id = %(tenant)s AND operation_id = %(operation)s AND fence = %(fence)s AND state = 'claimed'
"""


@dataclass(frozen=True, kw_only=True, slots=True)
class Job:
    """An item that the demo's legacy worker has claimed. Its simulated work, or hang, ends at `ends_at`."""

    tenant: str
    operation: str
    fence: int
    ends_at: float
    hangs: bool

    @property
    def condition(self) -> dict[str, object]:
        return {"tenant": self.tenant, "operation": self.operation, "fence": self.fence}


def worker_id() -> str:
    """Return this worker's name for the column `lease_owner`. It includes the pid, which faults.py reads."""
    return f"{socket.gethostname()}/{os.getpid()}/old"


def main() -> None:
    with psycopg.connect(os.environ["FENCEWATCH_WORKER_DATABASE_URL"], autocommit=True) as connection:
        jobs: list[Job] = []
        while True:
            jobs = [job for job in jobs if _continues(connection, job)]
            if len(jobs) < MAX_HELD and (claimed := _claim(connection, jobs)) is not None:
                jobs.append(claimed)
            time.sleep(1)


def _claim(connection: psycopg.Connection, jobs: list[Job]) -> Job | None:
    row = connection.execute(CLAIM, {"worker": worker_id()}).fetchone()
    if row is None:
        return None
    # A new process's first job always hangs, so that the dashboard shows a heartbeat without progress within a minute.
    hanging = sum(job.hangs for job in jobs)
    hangs = hanging < MAX_HANGING and (not jobs or random.random() < 0.1)
    seconds = HANG_SECONDS if hangs else random.uniform(1, 4)
    return Job(tenant=row[0], operation=row[1], fence=row[2], ends_at=time.monotonic() + seconds, hangs=hangs)


def _continues(connection: psycopg.Connection, job: Job) -> bool:
    """Complete a job if it is done, else renew its lease. Return False if it is done or was lost to a newer claim."""
    is_done = time.monotonic() >= job.ends_at
    changed = connection.execute(COMPLETE if is_done else HEARTBEAT, job.condition).rowcount
    return changed == 1 and not is_done


if __name__ == "__main__":
    main()
