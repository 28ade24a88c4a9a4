"""A worker that sends the statements of GoodJob 4 and Active Job, written from GoodJob's source.

LOCK_STRATEGY is advisory, hybrid or skiplocked. The class Pay has a retry_on with three attempts. Guarded::Pay has
none, and includes InterruptErrors. One session stands for the pool, and no dead process is cleaned up.
"""

import datetime
import os
import uuid
from typing import Any

import paying
import polling
import psycopg
from psycopg.rows import dict_row
from psycopg.types.json import Jsonb

STRATEGY, PROCESS = os.environ["LOCK_STRATEGY"], uuid.uuid4()
LOCK_TYPE = {"advisory": 0, "skiplocked": 1, "hybrid": 2}[STRATEGY]
INTERRUPTED, UNHANDLED, RETRIED, RETRY_STOPPED = 0, 1, 3, 4
LOCK_KEY = "('x' || left(md5('good_jobs-' || id), 16))::bit(64)::bigint"
HEARTBEAT = """
INSERT INTO good_job_processes AS p (id, created_at, updated_at, state) VALUES (%(process)s, %(now)s, %(now)s, %(state)s)
    ON CONFLICT (id) DO UPDATE SET updated_at = %(now)s WHERE p.updated_at < %(now)s - interval '30 seconds'
"""
DUE = """
SELECT id FROM good_jobs
 WHERE finished_at IS NULL AND scheduled_at <= %(now)s AND id <> ALL (%(own)s::uuid[]) {}
   AND queue_name NOT IN (SELECT jsonb_array_elements_text(value -> 'queues') FROM good_job_settings WHERE key = 'pauses')
 ORDER BY priority, created_at {}
"""
# An advisory claim writes nothing, and does not ask whether the job was started before.
LOCK = (
    f"WITH due AS MATERIALIZED ({DUE.format('', '')}) SELECT id FROM due WHERE pg_try_advisory_lock({LOCK_KEY}) LIMIT 1"
)
MARK = f"""
WITH due AS MATERIALIZED ({DUE.format("AND locked_by_id IS NULL", "LIMIT 1 FOR NO KEY UPDATE SKIP LOCKED")})
UPDATE good_jobs SET locked_by_id = %(process)s, locked_at = %(now)s, lock_type = {LOCK_TYPE}
 WHERE id = (SELECT id FROM due {f"WHERE pg_try_advisory_lock({LOCK_KEY})" if STRATEGY == "hybrid" else ""})
RETURNING id
"""
INTERRUPT = f"""
UPDATE good_job_executions SET finished_at = %s, error = 'GoodJob::InterruptedError: Interrupted', error_event = {INTERRUPTED}
 WHERE active_job_id = %s AND finished_at IS NULL
"""
START = "INSERT INTO good_job_executions (id, active_job_id, created_at, updated_at) VALUES (%(execution)s, %(id)s, %(now)s, %(now)s)"
END = """
UPDATE good_job_executions SET finished_at = %(now)s, error = %(error)s, error_event = %(error_event)s WHERE id = %(execution)s
"""

database = psycopg.connect(paying.URL, autocommit=True, row_factory=dict_row)
own: set[uuid.UUID] = set()  # a session can take its own lock again, which another session of a pool cannot


def now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC).replace(tzinfo=None)


def save(job: dict[str, Any], values: dict[str, Any], *, together_with: str) -> None:
    """Like Active Record, write by the id alone, and only the values that differ from those in this worker's memory."""
    changed = [name for name in values if name in job and values[name] != job[name]]
    job |= values
    columns = "".join(f"{name} = %({name})s, " for name in changed)
    statement = f"WITH other AS ({together_with}) UPDATE good_jobs SET {columns} updated_at = %(now)s WHERE id = %(id)s"
    database.execute(statement, job | {"now": now(), "serialized_params": Jsonb(job["serialized_params"])})


def lock_type(job: dict[str, Any], value: int | None) -> dict[str, int | None]:
    """The column came in 4.15."""
    return {"lock_type": value} if "lock_type" in job else {}


def fetch(most: int) -> list[tuple]:
    values = {"process": PROCESS, "now": now(), "state": Jsonb({"hostname": "web1", "pid": os.getpid()})}
    database.execute(HEARTBEAT, values)
    claim, jobs = LOCK if STRATEGY == "advisory" else MARK, []
    while len(jobs) < most and (claimed := database.execute(claim, values | {"own": list(own)}).fetchone()):
        own.add(claimed["id"])
        jobs.append((claimed["id"],))
    return jobs


def execute(job_id: uuid.UUID) -> None:
    job = database.execute("SELECT * FROM good_jobs WHERE id = %s AND finished_at IS NULL", [job_id]).fetchone()
    if job:
        perform(job)
    if STRATEGY != "skiplocked":
        database.execute(f"SELECT pg_advisory_unlock({LOCK_KEY}) FROM (SELECT %s::uuid AS id) job", [job_id])
    own.remove(job_id)


def perform(job: dict[str, Any]) -> None:
    started = {"execution": uuid.uuid4(), "performed_at": now(), "executions_count": (job["executions_count"] or 0) + 1}
    if was_interrupted := job["performed_at"] is not None:
        database.execute(INTERRUPT, [now(), job["id"]])
        started |= {"error": "GoodJob::InterruptedError: Interrupted", "error_event": INTERRUPTED}
    if STRATEGY == "advisory":
        started |= {"locked_by_id": PROCESS, "locked_at": now()} | lock_type(job, LOCK_TYPE)
    save(job, started, together_with=START)
    outcome = run(job, was_interrupted=was_interrupted)
    ended = {"finished_at": now(), "locked_by_id": None, "locked_at": None} | lock_type(job, None)
    save(job, ended | outcome, together_with=END)


def run(job: dict[str, Any], *, was_interrupted: bool) -> dict[str, Any]:
    """Run the job as Active Job does, and return the values that its outcome gives to its row."""
    if was_interrupted and job["job_class"] == "Guarded::Pay":
        return {"error": "GoodJob::InterruptError: Interrupted after starting perform", "error_event": INTERRUPTED}
    params = job["serialized_params"]
    try:
        paying.pay(job["id"], params["arguments"][0])
    except (paying.BankError, paying.ValidationError) as raised:
        error = f"Shop::{type(raised).__name__}: {raised}"
    else:
        return {"error": None, "error_event": None}
    if job["job_class"] == "Guarded::Pay":
        return {"error": error, "error_event": UNHANDLED}
    failures = params["exception_executions"].get("[StandardError]", 0) + 1
    if failures >= 3:
        return {"error": error, "error_event": RETRY_STOPPED}
    counted = {"executions": params["executions"] + 1, "exception_executions": {"[StandardError]": failures}}
    again = {
        "performed_at": None,
        "finished_at": None,
        "created_at": now(),
        "scheduled_at": now() + datetime.timedelta(1),
    }
    return again | {"error": error, "error_event": RETRIED, "serialized_params": params | counted}


polling.work(fetch, execute)
