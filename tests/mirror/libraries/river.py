"""The adapter of River: its tables, and a worker with its statements."""

import hashlib
import json
import sys

from tests.mirror.libraries.adapter import APPS, Adapter, Limit, later_job_limit

# Written from River's migrations 1 to 6, without the tables and the indexes that no scan or action meets.
_TABLES = """
CREATE TYPE river_job_state AS ENUM (
    'available', 'cancelled', 'completed', 'discarded', 'pending', 'retryable', 'running', 'scheduled');
CREATE TABLE river_job (
    id bigserial PRIMARY KEY,
    state river_job_state NOT NULL DEFAULT 'available',
    attempt smallint NOT NULL DEFAULT 0,
    max_attempts smallint NOT NULL CHECK (max_attempts > 0),
    attempted_at timestamptz, finalized_at timestamptz,
    created_at timestamptz NOT NULL DEFAULT now(), scheduled_at timestamptz NOT NULL DEFAULT now(),
    priority smallint NOT NULL DEFAULT 1, args jsonb NOT NULL, attempted_by text[], errors jsonb[], kind text NOT NULL,
    metadata jsonb NOT NULL DEFAULT '{}', queue text NOT NULL DEFAULT 'default', tags varchar(255)[] NOT NULL DEFAULT '{}',
    unique_key bytea, unique_states bit(8),
    CHECK ((finalized_at IS NOT NULL) = (state IN ('cancelled', 'completed', 'discarded'))));
CREATE INDEX ON river_job (state, finalized_at) WHERE finalized_at IS NOT NULL;
CREATE INDEX ON river_job (state, queue, priority, scheduled_at, id);
CREATE FUNCTION river_job_state_in_bitmask(bitmask bit(8), state river_job_state) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT get_bit(bitmask, array_position(
        '{scheduled, running, retryable, pending, discarded, completed, cancelled, available}', state) - 1) = 1 $$;
CREATE UNIQUE INDEX ON river_job (unique_key)
 WHERE unique_key IS NOT NULL AND unique_states IS NOT NULL AND river_job_state_in_bitmask(unique_states, state);
CREATE TABLE river_queue (name text PRIMARY KEY, paused_at timestamptz);
CREATE TABLE river_migration (line text, version bigint, PRIMARY KEY (line, version));
INSERT INTO river_migration SELECT 'main', generate_series(1, 8);
"""
_DEFAULT_UNIQUE_STATES = "11110101"  # all but cancelled and discarded
_RESCUE = """
UPDATE river_job
   SET state = CASE WHEN attempt < max_attempts THEN 'retryable' ELSE 'discarded' END::river_job_state,
       finalized_at = CASE WHEN attempt >= max_attempts THEN now() END,
       errors = errors || jsonb_build_object('at', now(), 'attempt', attempt, 'error', 'Stuck job rescued by JobRescuer')
 WHERE state = 'running' AND attempted_at < now() - interval '1 hour'
"""
_CLEAN = """
DELETE FROM river_job WHERE finalized_at < now() - CASE state WHEN 'discarded' THEN interval '7 days' ELSE '1 day' END
"""


class River(Adapter):
    """Its version is that of the migrations. 7 and 8 change nothing that a scan or an action meets."""

    name, table, versions = "river", "public.river_job", ("schema8",)
    options = ("--profile", "river")
    next_schema = "INSERT INTO river_migration VALUES ('main', 99)"
    shop = "args->>'shop'"
    limits = (
        later_job_limit("unique key", {"key": "limited"}),
        Limit(
            write="requeue",
            what="rerun a job that River was asked to cancel",
            because="somebody wants it not to run",
            page_says="Somebody has asked River to cancel it",
            options={"metadata": {"cancel_attempted_at": "2026-01-01T00:00:00Z"}},
        ),
    )
    unique = {"key": "invoice"}
    title = "River"
    tested_with = "none: only with its statements, for the migrations 6 to 8"
    itself = "reruns a job with attempts left after an hour; deletes failed jobs after 7 days"

    def install(self):
        self.team.run(_TABLES)

    def rescue(self):
        self.team.run(_RESCUE)

    def clean(self):
        self.team.run(_CLEAN)

    def give_up(self):
        self.freeze_worker(job := self.enqueue())
        self.let_pass("61 minutes")
        self.rescue()
        return [job]

    def hold_back(self):
        self.team.run("INSERT INTO river_queue VALUES ('paused', now())")
        return [self.enqueue(queue="paused")]

    def enqueue(self, payload=None, *, later=False, retries=False, key=None, queue="default", metadata=None):
        unique = [hashlib.sha256(key.encode()).digest(), _DEFAULT_UNIQUE_STATES] if key else [None, None]
        schedule = [3 if retries else 1, "scheduled" if later else "available", int(later)]
        ((job,),) = self.team.superuser.execute(
            "INSERT INTO river_job (kind, args, metadata, queue, unique_key, unique_states, max_attempts, state,"
            " scheduled_at) VALUES ('pay', %s, %s, %s, %s, %s, %s, %s, now() + %s * interval '1 day') RETURNING id",
            [json.dumps(payload or {}), json.dumps(metadata or {}), queue, *unique, *schedule],
        )
        return str(job)

    def program(self):
        return [sys.executable, APPS / "river_app.py"], {}
