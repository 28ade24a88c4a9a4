"""A worker that sends the statements of Oban's basic engine for Elixir, written from that engine's source."""

import datetime
import json

import paying
import polling
import psycopg

NOW = "timezone('UTC', now())"
STAGE = f"UPDATE oban_jobs SET state = 'available' WHERE state IN ('scheduled', 'retryable') AND scheduled_at <= {NOW}"
FETCH = f"""
UPDATE oban_jobs SET state = 'executing', attempted_at = {NOW}, attempted_by = '{{shop@host}}', attempt = attempt + 1
 WHERE id = ANY (ARRAY(SELECT id FROM oban_jobs WHERE state = 'available' AND attempt < max_attempts
                        ORDER BY priority, scheduled_at, id LIMIT %s FOR UPDATE SKIP LOCKED))
RETURNING id, args, attempt, max_attempts
"""
# An outcome is stored by the id alone.
COMPLETE = f"UPDATE oban_jobs SET state = 'completed', completed_at = {NOW} WHERE id = %s"
RETRY = f"state = 'retryable', scheduled_at = {NOW} + interval '1 day'"
DISCARD = f"state = 'discarded', discarded_at = {NOW}"

database = psycopg.connect(paying.URL, autocommit=True)


def fetch(most: int) -> list[tuple]:
    database.execute(STAGE)
    return database.execute(FETCH, [most]).fetchall()


def execute(job: int, payload: object, attempt: int, max_attempts: int) -> None:
    try:
        paying.pay(job, payload)
    except (paying.BankError, paying.ValidationError) as error:
        text = f"** (Shop.{type(error).__name__}) {error}\n    (shop 1.0.0) lib/shop/pay.ex:9: Shop.Pay.perform/1\n"
        outcome = RETRY if attempt < max_attempts else DISCARD
        statement = f"UPDATE oban_jobs SET {outcome}, errors = array_append(errors, %s::jsonb) WHERE id = %s"
        at = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        database.execute(statement, [json.dumps({"at": at, "attempt": attempt, "error": text}), job])
    else:
        database.execute(COMPLETE, [job])


polling.work(fetch, execute)
