"""A worker, a dispatcher and a client that send the statements of Solid Queue 1.7, written from its source.

Each function is named after the method whose statements it sends. Locks are taken in the same order.
"""

import json
import os
import signal
import time
import uuid
from threading import Thread

import paying
import psycopg
from psycopg import Connection
from psycopg.rows import namedtuple_row

NOW = "timezone('UTC', clock_timestamp())"
EXPIRY = f"{NOW} + interval '3 minutes'"  # of a semaphore. Each limit here is 1
DISCARDS_ON_CONFLICT = "Shop::PayUnlessBusy"
CLAIMABLE = """
SELECT id, job_id FROM solid_queue_ready_executions WHERE queue_name NOT IN (SELECT queue_name FROM solid_queue_pauses)
 ORDER BY priority, job_id LIMIT %s FOR UPDATE SKIP LOCKED
"""


def connect() -> Connection:
    return psycopg.connect(paying.URL, autocommit=True, row_factory=namedtuple_row)


def as_json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def find(database: Connection, job_id: int):
    return database.execute("SELECT * FROM solid_queue_jobs WHERE id = %s", [job_id]).fetchone()


def add_execution(database: Connection, kind: str, job_id: int, **more: str) -> None:
    database.execute(
        f"INSERT INTO solid_queue_{kind}_executions ({', '.join(('job_id, queue_name, priority, created_at', *more))})"
        f" SELECT {', '.join(('id, queue_name, priority', NOW, *more.values()))} FROM solid_queue_jobs WHERE id = %s",
        [job_id],
    )


def acquire_concurrency_lock(database: Connection, key: str | None) -> bool:
    if key is None:
        return True
    if database.execute("SELECT FROM solid_queue_semaphores WHERE key = %s FOR UPDATE", [key]).rowcount:
        take = (
            f"UPDATE solid_queue_semaphores SET value = value - 1, expires_at = {EXPIRY} WHERE key = %s AND value > 0"
        )
    else:
        take = (
            "INSERT INTO solid_queue_semaphores (key, value, expires_at, created_at, updated_at)"
            f" VALUES (%s, 0, {EXPIRY}, {NOW}, {NOW}) ON CONFLICT DO NOTHING"
        )
    return database.execute(take, [key]).rowcount > 0


def dispatch(database: Connection, job_id: int) -> None:
    job = find(database, job_id)
    if acquire_concurrency_lock(database, job.concurrency_key):
        add_execution(database, "ready", job_id)
    elif job.class_name == DISCARDS_ON_CONFLICT:
        database.execute("DELETE FROM solid_queue_jobs WHERE id = %s", [job_id])
    else:
        add_execution(database, "blocked", job_id, concurrency_key="concurrency_key", expires_at=EXPIRY)


def enqueue(database: Connection, active_job: dict, concurrency_key: str | None, hours: int) -> int:
    with database.transaction():
        ((job_id,),) = database.execute(
            "INSERT INTO solid_queue_jobs (queue_name, class_name, active_job_id, arguments, concurrency_key,"
            f" scheduled_at, created_at, updated_at) VALUES (%s, %s, %s, %s, %s, {NOW} + %s * interval '1 hour', {NOW},"
            f" {NOW}) RETURNING id",
            [*map(active_job.get, ("queue_name", "job_class", "job_id")), as_json(active_job), concurrency_key, hours],
        )
        if hours:
            add_execution(database, "scheduled", job_id, scheduled_at="scheduled_at")
        else:
            dispatch(database, job_id)
    return job_id


def dispatch_next_batch(database: Connection) -> None:
    due = f"SELECT job_id FROM solid_queue_scheduled_executions WHERE scheduled_at <= {NOW} ORDER BY scheduled_at"
    with database.transaction():
        for (job_id,) in database.execute(f"{due} FOR UPDATE SKIP LOCKED").fetchall():
            dispatch(database, job_id)
            database.execute("DELETE FROM solid_queue_scheduled_executions WHERE job_id = %s", [job_id])


def release_one(database: Connection, key: str) -> None:
    first = (
        "SELECT job_id FROM solid_queue_blocked_executions WHERE concurrency_key = %s ORDER BY priority, job_id LIMIT 1"
    )
    with database.transaction():
        blocked = database.execute(f"{first} FOR UPDATE SKIP LOCKED", [key]).fetchone()
        if blocked and acquire_concurrency_lock(database, key):
            add_execution(database, "ready", blocked.job_id)
            database.execute("DELETE FROM solid_queue_blocked_executions WHERE job_id = %s", blocked)


def claim(database: Connection, limit: int, process_id: int) -> list:
    insert = f"INSERT INTO solid_queue_claimed_executions (job_id, process_id, created_at) VALUES (%s, %s, {NOW})"
    claims = []
    with database.transaction():
        for ready in database.execute(CLAIMABLE, [limit]).fetchall():
            claims += database.execute(f"{insert} RETURNING id, job_id", [ready.job_id, process_id])
            database.execute("DELETE FROM solid_queue_ready_executions WHERE id = %s", [ready.id])
    return claims


def finalize(database: Connection, claim_id: int, job_id: int, error: tuple[str, str] | None) -> None:
    with database.transaction():
        if not database.execute(
            "SELECT FROM solid_queue_claimed_executions WHERE id = %s FOR UPDATE", [claim_id]
        ).rowcount:
            return
        if error:
            details = {"exception_class": error[0], "message": error[1], "backtrace": ["app/jobs/shop/pay.rb:9"]}
            failure = f"INSERT INTO solid_queue_failed_executions (job_id, error, created_at) VALUES (%s, %s, {NOW})"
            database.execute(failure, [job_id, as_json(details)])
        else:
            database.execute(
                f"UPDATE solid_queue_jobs SET finished_at = {NOW}, updated_at = {NOW} WHERE id = %s", [job_id]
            )
        database.execute("DELETE FROM solid_queue_claimed_executions WHERE id = %s", [claim_id])
    key = find(database, job_id).concurrency_key
    signal_it = (
        f"UPDATE solid_queue_semaphores SET value = value + 1, expires_at = {EXPIRY} WHERE key = %s AND value < 1"
    )
    if key and database.execute(signal_it, [key]).rowcount:
        release_one(database, key)


def perform(claim_id: int, job) -> None:
    active_job, error = json.loads(job.arguments), None
    (payload,) = active_job["arguments"]
    try:
        paying.pay(job.id, payload)
        if payload.get("then") == "raises":
            raise paying.BankError("after the call")
    except (paying.BankError, paying.ValidationError) as raised:
        error = type(raised).__name__, str(raised)
    with connect() as database:
        if error and payload.get("retry_on"):  # Active Job enqueues the next attempt, and raises nothing
            executions = active_job["executions"] + 1
            counters = {"executions": executions, "exception_executions": {f"[{error[0]}]": executions}}
            enqueue(database, active_job | counters, job.concurrency_key, hours=2)
            error = None
        finalize(database, claim_id, job.id, error)
    print(f"performed job {job.id}.", flush=True)


def work(database: Connection) -> None:
    ((process_id,),) = database.execute(
        "INSERT INTO solid_queue_processes (kind, name, hostname, pid, last_heartbeat_at, created_at)"
        f" VALUES ('Worker', %s, 'web1', %s, {NOW}, {NOW}) RETURNING id",
        [f"worker-{uuid.uuid4().hex}", os.getpid()],
    )
    stops: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: stops.append(number))
    threads, beat_at = [], time.monotonic()
    while not stops:
        threads = [thread for thread in threads if thread.is_alive()]
        dispatch_next_batch(database)
        for claim_id, job_id in claim(database, int(paying.CONCURRENCY) - len(threads), process_id):
            threads.append(Thread(target=perform, args=(claim_id, find(database, job_id))))
            threads[-1].start()
        if time.monotonic() > beat_at + 60:
            beat_at = time.monotonic()
            database.execute(f"UPDATE solid_queue_processes SET last_heartbeat_at = {NOW} WHERE id = %s", [process_id])
        time.sleep(0.1)  # the worker's polling interval
    print("stopping", flush=True)


def fail_all_claimed_executions_with(database: Connection, name: str) -> None:
    for claim_id, job_id in database.execute("SELECT id, job_id FROM solid_queue_claimed_executions").fetchall():
        finalize(database, claim_id, job_id, (f"SolidQueue::Processes::{name}", "Process was found dead"))


def maintain(database: Connection) -> None:
    database.execute(f"DELETE FROM solid_queue_semaphores WHERE expires_at < {NOW}")
    expired = f"SELECT DISTINCT concurrency_key FROM solid_queue_blocked_executions WHERE expires_at < {NOW}"
    for (key,) in database.execute(expired).fetchall():
        release_one(database, key)


def retry_all(database: Connection, job_id: int) -> None:
    with database.transaction():
        database.execute("SELECT FROM solid_queue_failed_executions WHERE job_id = %s FOR UPDATE", [job_id])
        dispatch(database, job_id)
        database.execute("DELETE FROM solid_queue_failed_executions WHERE job_id = %s", [job_id])


with connect() as own:
    if paying.ROLE == "worker":
        work(own)
    else:
        paying.serve_as_client(
            {
                "enqueue": lambda *values: enqueue(own, *values),
                "fail claims": lambda name: fail_all_claimed_executions_with(own, name),
                "maintain": lambda: maintain(own),
                "retry": lambda job: retry_all(own, int(job)),
            }
        )
