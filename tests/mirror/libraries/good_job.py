"""The adapter of GoodJob: its tables, and a worker with its statements."""

import json
import sys
import uuid

from tests.mirror.libraries.adapter import APPS, Adapter, Limit, later_job_limit
from tests.mirror.libraries.bank import FAILS

# Written from the migration that installs GoodJob 4.0, without what no scan or action meets.
_TABLES = """
CREATE TABLE good_jobs (
    id uuid PRIMARY KEY, active_job_id uuid, job_class text, queue_name text, priority int, serialized_params jsonb,
    created_at timestamp NOT NULL, updated_at timestamp NOT NULL,
    scheduled_at timestamp, performed_at timestamp, finished_at timestamp,
    error text, error_event smallint, executions_count int, locked_by_id uuid, locked_at timestamp,
    concurrency_key text, cron_key text, cron_at timestamp, batch_id uuid, batch_callback_id uuid, labels text[],
    retried_good_job_id uuid, is_discrete boolean);
CREATE INDEX ON good_jobs (scheduled_at) WHERE finished_at IS NULL;
CREATE TABLE good_job_executions (
    id uuid PRIMARY KEY, active_job_id uuid NOT NULL, created_at timestamp NOT NULL, updated_at timestamp NOT NULL,
    finished_at timestamp, error text, error_event smallint, duration interval);
CREATE INDEX ON good_job_executions (active_job_id, created_at);
CREATE TABLE good_job_processes (
    id uuid PRIMARY KEY, created_at timestamp NOT NULL, updated_at timestamp NOT NULL, state jsonb, lock_type smallint);
CREATE TABLE good_job_settings (key text UNIQUE, value jsonb);
"""
_LATER_MIGRATIONS = """
ALTER TABLE good_jobs ADD lock_type smallint;
CREATE INDEX ON good_jobs (concurrency_key, created_at);
CREATE INDEX ON good_jobs (id) WHERE finished_at IS NULL OR error IS NOT NULL;
"""
_ENQUEUE = """
INSERT INTO good_jobs (id, active_job_id, job_class, queue_name, priority, serialized_params, concurrency_key, batch_id,
                       created_at, updated_at, scheduled_at)
SELECT %(id)s, %(id)s, %(class)s, %(queue)s, 0, %(params)s, %(key)s, %(batch)s, utc, utc, utc + %(days)s * interval '1 day'
  FROM timezone('UTC', now()) utc
"""
_RELEASE = """
WITH dead AS (DELETE FROM good_job_processes WHERE updated_at < timezone('UTC', now()) - interval '5 minutes' RETURNING id)
UPDATE good_jobs SET locked_by_id = NULL, locked_at = NULL WHERE locked_by_id IN (SELECT id FROM dead)
"""
_CLEAN = "DELETE FROM good_jobs WHERE finished_at <= timezone('UTC', now()) - interval '14 days'"


class GoodJob(Adapter):
    """Its versions are lock strategies, and "4.0", whose schema allows only the strategy `advisory`.

    The contract keeps a killed worker's job waiting beside a free worker, and reruns a frozen worker's job. Advisory
    locks allow neither, so test_good_job.py covers the strategies that have them.
    """

    name, table, versions = "good_job", "public.good_jobs", ("skiplocked",)
    options = ("--profile", "good_job")
    next_schema = "ALTER TABLE good_jobs ADD archived_at timestamp"
    shop = "serialized_params #>> '{arguments,0,shop}'"
    limits = (
        Limit(
            write="park",
            what="take or cancel a job or a callback of a batch",
            because="the batch would report a success, or never finish",
            page_says="It is in a batch",
            state="killed",
            options={"batch": uuid.uuid4()},
        ),
        later_job_limit("concurrency key and arguments", {"key": "limited"}),
    )
    unique = {"key": "invoice"}
    title = "GoodJob"
    tested_with = "none: only with the statements of version 4"
    itself = "reruns the job of a dead worker, by default at once; deletes failed jobs after 14 days"

    def install(self):
        self.team.run(_TABLES if self.version == "4.0" else _TABLES + _LATER_MIGRATIONS)

    def release_dead_processes(self):
        self.team.run(_RELEASE)

    def clean(self):
        self.team.run(_CLEAN)

    def pause(self, **names):
        """`names` has the keys queues, job_classes or labels."""
        statement = (
            "INSERT INTO good_job_settings VALUES ('pauses', %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
        )
        self.team.superuser.execute(statement, [json.dumps(names)])

    def give_up(self):
        self.freeze_worker(job := self.enqueue(job_class="Guarded::Pay"))
        self.let_pass("6 minutes")
        self.release_dead_processes()
        self.work_off(job)
        return [job]

    def hold_back(self):
        self.pause(queues=["paused"])
        return [self.enqueue(queue="paused")]

    def enqueue(
        self, payload=None, *, later=False, retries=False, key=None, batch=None, queue="default", job_class="Pay"
    ):
        """Jobs with the same `key` have the same arguments, so the bank fails the first run of each."""
        job, arguments = uuid.uuid4(), [FAILS | {"invoice": key} if key else payload or {}]
        params = {"job_id": str(job), "job_class": job_class, "arguments": arguments, "executions": 0}
        params["exception_executions"] = {} if retries else {"[StandardError]": 2}  # as if on its last attempt
        values = {"id": job, "class": job_class, "queue": queue, "key": key, "batch": batch, "days": int(later)}
        self.team.superuser.execute(_ENQUEUE, values | {"params": json.dumps(params)})
        return str(job)

    def program(self):
        strategy = "advisory" if self.version == "4.0" else self.version
        return [sys.executable, APPS / "good_job_app.py"], {"LOCK_STRATEGY": strategy}
