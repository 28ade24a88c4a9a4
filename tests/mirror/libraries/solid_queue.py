"""The adapters of Solid Queue, with its worker's statements, and of its port steady-queue, with its worker."""

import os
import signal
import sys
import uuid

from tests.mirror.libraries.adapter import APPS, Adapter, Worker, later_job_limit, python_with

EXECUTIONS = ("ready", "scheduled", "blocked", "claimed", "failed")

_JOB = "id bigserial PRIMARY KEY, job_id bigint NOT NULL UNIQUE REFERENCES solid_queue_jobs ON DELETE CASCADE"
_QUEUE = "queue_name varchar NOT NULL, priority int NOT NULL DEFAULT 0"
_CREATED = "created_at timestamp NOT NULL"
# Written from the schema of Solid Queue 1.7, without the columns and indexes that no statement here meets.
_RAILS_TABLES = f"""
CREATE TABLE solid_queue_jobs (
    id bigserial PRIMARY KEY, {_QUEUE}, class_name varchar NOT NULL, arguments text, active_job_id varchar,
    scheduled_at timestamp, finished_at timestamp, concurrency_key varchar, batch_id bigint, {_CREATED},
    updated_at timestamp NOT NULL);
CREATE INDEX ON solid_queue_jobs (active_job_id);
CREATE INDEX ON solid_queue_jobs (finished_at);
CREATE TABLE solid_queue_ready_executions ({_JOB}, {_QUEUE}, {_CREATED});
CREATE TABLE solid_queue_scheduled_executions ({_JOB}, {_QUEUE}, scheduled_at timestamp NOT NULL, {_CREATED});
CREATE TABLE solid_queue_blocked_executions (
    {_JOB}, {_QUEUE}, concurrency_key varchar NOT NULL, expires_at timestamp NOT NULL, {_CREATED});
CREATE TABLE solid_queue_claimed_executions ({_JOB}, process_id bigint, {_CREATED});
CREATE TABLE solid_queue_failed_executions ({_JOB}, error text, {_CREATED});
CREATE TABLE solid_queue_recurring_executions ({_JOB}, task_key varchar NOT NULL, run_at timestamp NOT NULL, {_CREATED});
CREATE TABLE solid_queue_batch_executions ({_JOB}, batch_id bigint NOT NULL, {_CREATED});
CREATE TABLE solid_queue_recurring_tasks (id bigserial PRIMARY KEY, key varchar NOT NULL UNIQUE);
CREATE TABLE solid_queue_pauses (id bigserial PRIMARY KEY, queue_name varchar NOT NULL UNIQUE, {_CREATED});
CREATE TABLE solid_queue_processes (
    id bigserial PRIMARY KEY, kind varchar NOT NULL, name varchar NOT NULL, hostname varchar, pid int NOT NULL,
    last_heartbeat_at timestamp NOT NULL, {_CREATED});
CREATE TABLE solid_queue_semaphores (
    id bigserial PRIMARY KEY, key varchar NOT NULL UNIQUE, value int NOT NULL DEFAULT 1, expires_at timestamp NOT NULL,
    {_CREATED}, updated_at timestamp NOT NULL);
"""


class WithExecutions(Adapter):
    """A library whose jobs have their state in other tables. Jobs that are enqueued `is_limited` run one at a time."""

    execution_table: str  # with {} for one of EXECUTIONS
    pauses: str
    processes: str

    def executions(self, job: str) -> list[str]:
        """Return the kinds of the job's executions, and "finished" if it is. A sound job has at most one of these."""
        tests = {kind: f"EXISTS (SELECT {self._execution(kind)})" for kind in EXECUTIONS}
        tests["finished"] = "finished_at IS NOT NULL"
        found = self.of(job, f"ARRAY[{', '.join(tests.values())}]")
        return [kind for kind, is_found in zip(tests, found, strict=True) if is_found]

    def version_of(self, job):
        return self.of(
            job, f"ARRAY[t.xmin, {', '.join(f'(SELECT e.xmin {self._execution(one)})' for one in EXECUTIONS)}]"
        )

    def _execution(self, kind: str) -> str:
        return f"FROM {self.execution_table.format(kind)} e WHERE e.job_id = t.id"

    def stall(self, job: str) -> Worker:
        """Freeze a worker with this job, and date its last heartbeat back. No semaphore expires."""
        worker = self.freeze_worker(job)
        self.team.run(f"UPDATE {self.processes} SET last_heartbeat_at = last_heartbeat_at - interval '6 minutes'")
        return worker

    def hold_back(self):
        self.team.run(f"INSERT INTO {self.pauses} (queue_name, created_at) VALUES ('paused', now())")
        return [self.enqueue(queue="paused")]

    def let_pass(self, interval, *jobs):
        with self.team.superuser.transaction():
            super().let_pass(interval, *jobs)
            for kind in EXECUTIONS if jobs else ():
                names = ["created_at", "scheduled_at"] if kind == "scheduled" else ["created_at"]
                moved = ", ".join(f"{name} = {name} - interval '{interval}'" for name in names)
                self.team.run(
                    f"UPDATE {self.execution_table.format(kind)} SET {moved} WHERE job_id IN ({', '.join(jobs)})"
                )


class SteadyQueue(WithExecutions):
    name, table, versions = "steady-queue", "public.steady_queue_job", ("0.3",)
    execution_table, pauses, processes = "steady_queue_{}execution", "steady_queue_pause", "steady_queue_process"
    next_schema = "INSERT INTO django_migrations VALUES (DEFAULT, 'steady_queue', '0002_next', now())"
    shop = "arguments #>> '{arguments,kwargs,0,__sq_hash__,shop}'"
    lacks = {"retrying": "the library never retries a task", "unique keys": "it has none"}
    tested_with = "0.3"
    itself = "reruns a task that is running at a shutdown; fails those of a dead worker; deletes no failed task"

    def install(self):
        self.call("migrate")

    def give_up(self):
        self.stall(pruned := self.enqueue())
        self.call("prune")
        supervisor = self.freeze_worker(crashed := self.enqueue()).process.pid
        process = self.of(crashed, f"(SELECT e.process_id {self._execution('claimed')})")
        ((worker,),) = self.team.run(f"SELECT pid FROM {self.processes} WHERE id = {process}")
        os.kill(worker, signal.SIGKILL)
        os.kill(supervisor, signal.SIGCONT)
        self.wait_for_end(crashed)
        return [pruned, crashed]

    def enqueue(self, payload=None, *, later=False, retries=False, queue="default", is_limited=False):
        return self.call("enqueue", payload or {}, later, queue, is_limited)

    def program(self):
        return [*python_with("steady_queue"), APPS / "steady_queue_app.py"], {}


class SolidQueue(WithExecutions):
    name, table, versions = "solid-queue", "public.solid_queue_jobs", ("1.7",)
    options = ("--profile", "solid-queue")
    execution_table, pauses, processes = "solid_queue_{}_executions", "solid_queue_pauses", "solid_queue_processes"
    next_schema = "ALTER TABLE solid_queue_claimed_executions ADD started_at timestamp"
    shop = "arguments::json #>> '{arguments,0,shop}'"
    limits = (later_job_limit("Active Job id", {"job_id": "limited"}),)
    lacks = {"retrying": "each retry is a new job"}
    unique = {"job_id": "invoice"}
    unreadable = ({"shop": "\0"}, "{}")
    title = "Solid Queue"
    tested_with = "none: only with the statements of 1.7"
    itself = "reruns a job that a shutdown interrupts; fails those of a dead worker; deletes no failed job"

    def install(self):
        self.team.run(_RAILS_TABLES)

    def give_up(self):
        jobs = []
        for error in ("ProcessPrunedError", "ProcessMissingError", "ProcessExitError", "ThreadTerminatedError"):
            jobs.append(self.enqueue())
            self.freeze_worker(jobs[-1])
            self.call("fail claims", error)
        return jobs

    def enqueue(
        self, payload=None, *, later=False, retries=False, queue="default", is_limited=False, job_id="", of="Shop::Pay"
    ):
        active_job = {
            "job_class": of,
            "job_id": job_id or str(uuid.uuid4()),
            "queue_name": queue,
            "arguments": [(payload or {}) | {"retry_on": retries}],
            "executions": 0,
            "exception_executions": {},
        }
        return str(self.call("enqueue", active_job, "account" if is_limited else None, 24 if later else 0))

    def program(self):
        return [sys.executable, APPS / "solid_queue_app.py"], {}
