"""The adapters of Oban: Python's library, and Elixir's table with its worker's statements."""

import json
import secrets
import sys

from tests.fixtures.processes import ROOT
from tests.mirror.libraries.adapter import APPS, Adapter, later_job_limit
from tests.mirror.libraries.bank import FAILS, HANGS

# Written from Oban's migrations for Elixir, without the indexes and the constraints that no action meets.
_ELIXIR_TABLES = """
CREATE TYPE oban_job_state AS ENUM ('available', 'scheduled', 'executing', 'retryable', 'completed', 'discarded', 'cancelled');
CREATE TABLE oban_jobs (
    id bigserial PRIMARY KEY,
    state oban_job_state NOT NULL DEFAULT 'available',
    queue text NOT NULL DEFAULT 'default',
    worker text NOT NULL,
    args jsonb NOT NULL DEFAULT '{}',
    errors jsonb[] NOT NULL DEFAULT '{}',
    attempt int NOT NULL DEFAULT 0,
    max_attempts int NOT NULL DEFAULT 20 CHECK (max_attempts > 0),
    inserted_at timestamp NOT NULL DEFAULT timezone('UTC', now()),
    scheduled_at timestamp NOT NULL DEFAULT timezone('UTC', now()),
    attempted_at timestamp, completed_at timestamp, discarded_at timestamp, cancelled_at timestamp,
    attempted_by text[], priority int NOT NULL DEFAULT 0, tags text[] DEFAULT '{}', meta jsonb DEFAULT '{}',
    CHECK (attempt BETWEEN 0 AND max_attempts));
"""


class Oban(Adapter):
    name, table, versions = "oban", "public.oban_jobs", ("0.7",)
    next_schema = "ALTER TYPE oban_job_state ADD VALUE 'archived'"
    shop = "args->>'shop'"
    limits = (later_job_limit("unique key", {"key": "limited"}),)
    unique = {"key": "invoice"}
    title = "Oban"
    tested_with = "Python's 0.7. For Elixir's schemas 12 to 15, only with its statements"
    itself = (
        "reruns a job with attempts left after 5 minutes in Python, or an hour with Elixir's Lifeline; deletes failed"
        " jobs after a day in Python, or a minute with Elixir's Pruner"
    )

    def install(self):
        self.call("install")

    def give_up(self):
        self.freeze_worker(rescued := self.enqueue())
        self.let_pass("6 minutes")
        self.call("rescue")
        self.work_off(timed_out := self.enqueue(HANGS | {"timeout": 0.1}))
        return [rescued, timed_out]

    def hold_back(self):
        """Oban Pro suspends a job in this way until the jobs before it in a workflow have ended."""
        job = self.enqueue()
        self.team.run(f"UPDATE oban_jobs SET state = 'suspended' WHERE id = {job}")
        return [job]

    def enqueue(self, payload=None, *, later=False, retries=False, key=None):
        """A `key` is stored as Oban Pro stores a unique job's."""
        options = {"max_attempts": 3 if retries else 1, "scheduled_in": 24 * 60 * 60 if later else None}
        options["meta"] = {"uniq_key": key} if key else {}
        return str(self.call("enqueue", payload or {}, options))

    def program(self):
        return [sys.executable, APPS / "oban_app.py"], {"PYTHONPATH": str(ROOT / "deploy/demo/attached")}  # for erlpack


class ElixirOban(Oban):
    """Its versions are those of the schema. 13 and 15 only add indexes."""

    versions = ("schema14", "schema12")
    next_schema = "COMMENT ON TABLE oban_jobs IS '99'"

    def install(self):
        number = int(self.version.removeprefix("schema"))
        self.team.run(f"{_ELIXIR_TABLES} COMMENT ON TABLE oban_jobs IS '{number}'")
        if number >= 14:
            self.team.run("ALTER TYPE oban_job_state ADD VALUE 'suspended' BEFORE 'scheduled'")

    def give_up(self):
        self.freeze_worker(job := self.enqueue())
        lifeline = "state = 'discarded', discarded_at = timezone('UTC', now())"
        self.team.run(f"UPDATE oban_jobs SET {lifeline} WHERE state = 'executing' AND attempt >= max_attempts")
        return [job]

    def enqueue(self, payload=None, *, later=False, retries=False, key=None):
        """Jobs with the same `key` have the same arguments, so the bank fails the first run of each."""
        payload = FAILS | {"invoice": key} if key else (payload or {}) | {"invoice": secrets.token_hex(8)}
        ((job,),) = self.team.superuser.execute(
            "INSERT INTO oban_jobs (worker, args, max_attempts, state, scheduled_at)"
            " VALUES ('Shop.Pay', %s, %s, %s, timezone('UTC', now()) + %s * interval '1 day') RETURNING id",
            [json.dumps(payload), 3 if retries else 1, "scheduled" if later else "available", int(later)],
        )
        return str(job)

    def program(self):
        return [sys.executable, APPS / "oban_elixir_app.py"], {}
