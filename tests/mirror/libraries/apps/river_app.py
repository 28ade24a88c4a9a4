"""A worker that sends the statements of River's scheduler, producer and completer, written from River's source."""

import datetime
import json

import paying
import polling
import psycopg

# River's scheduler also discards a job whose unique key another has taken, which the default unique states rule out.
SCHEDULE = (
    "UPDATE river_job SET state = 'available' WHERE state IN ('scheduled', 'retryable') AND scheduled_at <= now()"
)
# River's producer remembers that its queue is paused, and then sends no fetch.
FETCH = """
UPDATE river_job SET state = 'running', attempt = attempt + 1, attempted_at = now(), attempted_by = attempted_by || '{shop_1}'
 WHERE id = ANY (ARRAY(SELECT id FROM river_job
                        WHERE state = 'available' AND scheduled_at <= now()
                          AND queue NOT IN (SELECT name FROM river_queue WHERE paused_at IS NOT NULL)
                        ORDER BY priority, scheduled_at, id LIMIT %s FOR UPDATE SKIP LOCKED))
RETURNING id, args, attempt, max_attempts
"""
# An outcome is stored if the job is running, whoever holds it.
STORE = "UPDATE river_job SET {} WHERE id = %(job)s AND state = 'running'"
COMPLETE = "state = 'completed', finalized_at = now()"
SNOOZE = """state = 'scheduled', scheduled_at = now() + interval '1 day', attempt = attempt - 1,
            metadata = metadata || '{"snoozes": 1}'"""
RETRY = "state = 'retryable', scheduled_at = now() + interval '1 day', errors = errors || %(error)s::jsonb"
DISCARD = "state = 'discarded', finalized_at = now(), errors = errors || %(error)s::jsonb"

database = psycopg.connect(paying.URL, autocommit=True)


def fetch(most: int) -> list[tuple]:
    database.execute(SCHEDULE)
    return database.execute(FETCH, [most]).fetchall()


def execute(job: int, payload: dict, attempt: int, max_attempts: int) -> None:
    started, error = datetime.datetime.now(datetime.UTC), None
    try:
        paying.pay(job, payload)
    except (paying.BankError, paying.ValidationError) as raised:
        at = started.strftime("%Y-%m-%dT%H:%M:%S.%f123Z")  # Go writes nanoseconds
        error = json.dumps({"at": at, "attempt": attempt, "error": str(raised), "trace": ""})
        outcome = RETRY if attempt < max_attempts else DISCARD
    else:
        outcome = SNOOZE if payload.get("snoozes") else COMPLETE
    database.execute(STORE.format(outcome), {"job": job, "error": error})


polling.work(fetch, execute)
