"""Kinds of queue tables that applications write for themselves, each with its workers' claim.

Row 1 waits, 2 has a healthy worker, 3 is stalled, 4 is dead, 5 is done, and 7 has failed and will be tried again.
"""

from dataclasses import dataclass

from tests.mirror.team import Team

AGO, SOON = "now() - interval '4 hours'", "now() + interval '10 minutes'"
ALL = "park requeue succeed"


@dataclass(frozen=True, kw_only=True)
class HomeGrown:
    """`columns` follow the key `id`. `claims` is the WHERE of the claim, and `writes` names the lists to be drafted."""

    name: str = "jobs"
    columns: str
    rows: str
    more: str = ""
    claims: str
    writes: str

    def create(self, team: Team) -> None:
        team.run(
            f"DROP TABLE work_item; SET TimeZone = UTC; CREATE TABLE {self.name} (id int PRIMARY KEY, {self.columns})"
        )
        team.run(f"INSERT INTO {self.name} VALUES {self.rows}; {self.more}")

    def claimed(self, team: Team) -> set[int]:
        """Return the rows that the workers' claim takes."""
        return {row for (row,) in team.run(f"SELECT id FROM {self.name} t WHERE {self.claims} FOR UPDATE SKIP LOCKED")}


def unix(time: str) -> str:
    return f"extract(epoch FROM {time})"


LOCK_TIME = HomeGrown(
    columns="status text NOT NULL DEFAULT 'queued' CHECK (status IN ('queued', 'running', 'done', 'failed')),"
    " attempts int NOT NULL DEFAULT 0, locked_by text, locked_at timestamptz, run_at timestamptz NOT NULL DEFAULT now(),"
    " max_attempts int NOT NULL DEFAULT 6, last_error text",
    rows=f"(1, 'queued', 0, NULL, NULL), (2, 'running', 1, 'a', now()), (3, 'running', 2, 'b', {AGO}),"
    " (4, 'failed', 6, NULL, NULL), (5, 'done', 1, NULL, NULL)",
    claims="status = 'queued' AND run_at <= now()",
    writes=ALL,
)
OWN_LEASE = HomeGrown(
    columns="status text NOT NULL DEFAULT 'pending', claimed_by text, lease_expires_at timestamptz,"
    " updated_at timestamptz NOT NULL, output jsonb, user_id int NOT NULL DEFAULT 8",
    rows=f"(1, 'pending', NULL, NULL, now()), (2, 'running', 'a', {SOON}, now()), (3, 'running', 'b', {AGO}, {AGO}),"
    f" (4, 'error', 'c', {AGO}, {AGO}), (5, 'success', 'c', {AGO}, {AGO})",
    claims="status = 'pending' AND claimed_by IS NULL",
    writes=ALL,
)
FAILURE_TIME = HomeGrown(
    columns="tries int NOT NULL DEFAULT 0, locked_at timestamptz, failed_at timestamptz, run_at timestamptz NOT NULL",
    rows=f"(1, 0, NULL, NULL, now()), (2, 1, now(), NULL, now()), (4, 9, NULL, {AGO}, {AGO})",
    claims="failed_at IS NULL AND locked_at IS NULL AND run_at <= now()",
    writes="park requeue",
)
RETRIED_FOR_EVER = HomeGrown(
    name="outbox",
    columns="status text NOT NULL DEFAULT 'pending', attempts int NOT NULL DEFAULT 0, created_at timestamptz NOT NULL",
    rows=f"(1, 'pending', 0, now()), (5, 'sent', 1, now()), (7, 'failed', 80, {AGO})",
    claims="status <> 'sent'",
    writes="requeue succeed",
)
TABLES = {
    "a lock time and a limit in each row": LOCK_TIME,
    "the claim wants no owner": OWN_LEASE,
    "a time marks a dead row": FAILURE_TIME,
    "failed rows are retried for ever": RETRIED_FOR_EVER,
    "a count of the attempts that are left": HomeGrown(
        columns="retry_count int NOT NULL, claimed_at timestamptz, completed_at timestamptz, run_at timestamptz NOT NULL",
        rows=f"(1, 4, NULL, NULL, now()), (2, 3, now(), NULL, {SOON}), (4, 0, {AGO}, NULL, {AGO}), (5, 3, {AGO}, {AGO}, {AGO})",
        claims="completed_at IS NULL AND retry_count > 0 AND run_at <= now()",
        writes="park succeed",
    ),
    "Unix seconds and a token": HomeGrown(
        columns="status text NOT NULL, retry_count int NOT NULL DEFAULT 0, lease_token text, lease_expires_at bigint,"
        " created_at bigint NOT NULL, next_retry_at bigint",
        rows=f"(1, 'pending', 0, NULL, NULL, {unix('now()')}), (2, 'inflight', 0, 'a', {unix(SOON)}, {unix('now()')}),"
        f" (4, 'failed', 7, NULL, NULL, {unix(AGO)}), (5, 'published', 0, NULL, NULL, {unix(AGO)})",
        claims=f"status = 'pending' AND coalesce(next_retry_at, 0) <= ceil({unix('now()')})",
        writes=ALL,
    ),
    "a relay that never gives up": HomeGrown(
        columns="processed_at timestamptz, retries int NOT NULL DEFAULT 0, last_attempted_at timestamptz, last_error text",
        rows=f"(1, NULL, 0, NULL, NULL), (5, {AGO}, 1, {AGO}, 'reset'), (7, NULL, 300, now() - interval '20 minutes', 'no')",
        claims="processed_at IS NULL AND (last_attempted_at + least(retries, 15) * interval '1 minute' > now()) IS NOT TRUE",
        writes="requeue succeed",
    ),
    "an expired lease is taken over": HomeGrown(
        columns="status text NOT NULL CHECK (status IN ('pending', 'leased', 'completed', 'failed')), lease_token text,"
        " lease_expires_at timestamptz, updated_at timestamptz NOT NULL, CHECK (status <> 'leased' OR lease_token IS NOT NULL)",
        rows=f"(1, 'pending', NULL, NULL, now()), (3, 'leased', 'b', {AGO}, {AGO}), (4, 'failed', NULL, NULL, {AGO}),"
        " (5, 'completed', NULL, NULL, now())",
        claims="status = 'pending' OR status = 'leased' AND lease_expires_at < now()",
        writes=ALL,
    ),
    "failed is the only waiting state": HomeGrown(
        columns="status text NOT NULL, attempts int DEFAULT 0, next_retry_at timestamp, max_attempts int DEFAULT 4",
        rows=f"(5, 'SUCCESS', 1, NULL), (7, 'FAILED', 4, {AGO})",
        claims="status = 'FAILED' AND next_retry_at <= now()",
        writes="succeed",
    ),
    "a constant limit, and a state for doubt": HomeGrown(
        columns="state text NOT NULL CHECK (state IN ('pending', 'leased', 'succeeded', 'exhausted', 'indeterminate')),"
        " attempts_started int NOT NULL DEFAULT 0 CHECK (attempts_started <= 50), lease_expires_at timestamptz",
        rows=f"(1, 'pending', 0, NULL), (3, 'leased', 2, {AGO}), (4, 'exhausted', 2, NULL), (5, 'succeeded', 1, NULL)",
        claims="state = 'pending' AND attempts_started < 2 OR state = 'leased' AND lease_expires_at <= now()",
        writes=ALL,
    ),
    "leases in another table": HomeGrown(
        columns="lane int NOT NULL, attempts int NOT NULL DEFAULT 0, processed_at timestamptz,"
        f" process_after timestamptz NOT NULL DEFAULT {AGO}",
        rows=f"(1, 1, 0, NULL), (3, 3, 0, NULL), (4, 4, 12, NULL), (5, 5, 1, {AGO})",
        more="CREATE TABLE lane_locks AS SELECT 3 AS lane",
        claims="processed_at IS NULL AND process_after <= now() AND attempts < 12 AND lane NOT IN (TABLE lane_locks)",
        writes="succeed",
    ),
    "no state for a dead row": HomeGrown(
        columns="""status text NOT NULL DEFAULT 'pending', "leasedBy" text, "leaseExpiresAt" timestamp(3)""",
        rows=f"(1, 'pending', NULL, NULL), (2, 'pending', 'a', {SOON}), (5, 'completed', 'b', {AGO})",
        claims="""status <> 'completed' AND ("leasedBy" IS NULL OR "leaseExpiresAt" < now())""",
        writes="requeue succeed",
    ),
    "rows that recur, at once if they have no time": HomeGrown(
        columns="next_run_at timestamptz, running_since timestamptz",
        rows=f"(1, now(), NULL), (2, now(), now()), (3, {AGO}, {AGO})",
        claims="(next_run_at > now() OR running_since > now() - interval '5 minutes') IS NOT TRUE",
        writes="park requeue",
    ),
    "the claim ignores the due time": HomeGrown(
        columns="status text CHECK (status IN ('pending', 'processing', 'completed')), run_at timestamp NOT NULL",
        rows=f"(1, 'pending', now()), (3, 'processing', {AGO}), (5, 'completed', {AGO})",
        claims="status = 'pending'",
        writes="requeue succeed",
    ),
    "a row for each attempt": HomeGrown(
        name="deliveries",
        columns="message_id int NOT NULL, delivery_status text NOT NULL, send_at timestamptz NOT NULL",
        rows=f"(1, 20, 'PENDING', now()), (4, 21, 'FAILED', {AGO}), (5, 21, 'SUCCESSFUL', {AGO})",
        claims="delivery_status = 'PENDING' AND send_at <= now()",
        writes="succeed",
    ),
    "failed rows are retried up to a constant": HomeGrown(
        name="outbox",
        columns="status text NOT NULL DEFAULT 'pending', attempts int NOT NULL DEFAULT 0, updated_at timestamptz NOT NULL",
        rows=f"(1, 'pending', 0, now()), (3, 'running', 1, {AGO}), (4, 'failed', 3, {AGO}), (5, 'done', 1, now()),"
        " (7, 'failed', 1, now())",
        claims="status IN ('pending', 'failed') AND attempts < 3",
        writes=ALL,
    ),
    "the workers stopped during a failed row's back-off": HomeGrown(
        columns="status text NOT NULL DEFAULT 'pending', retries int NOT NULL DEFAULT 0, last_attempt_at timestamptz",
        rows=f"(1, 'pending', 0, NULL), (5, 'sent', 0, {AGO} + interval '2 minutes'), (7, 'failed', 2, {AGO})",
        claims="status = 'pending' OR status = 'failed' AND retries < 5 AND last_attempt_at < now() - interval '5 minutes'",
        writes="requeue succeed",
    ),
    "the claim limits a counter with an unusual name": HomeGrown(
        columns="status text NOT NULL DEFAULT 'pending', times_sent int NOT NULL DEFAULT 0, run_at timestamptz NOT NULL",
        rows=f"(1, 'pending', 0, now()), (2, 'running', 1, now()), (4, 'dead', 5, {AGO}), (5, 'done', 1, now())",
        claims="status = 'pending' AND run_at <= now() AND times_sent < 5",
        writes="park succeed",
    ),
    "an unusual counter has no default": HomeGrown(
        columns="status text NOT NULL DEFAULT 'pending', runs int NOT NULL, run_at timestamptz NOT NULL",
        rows=f"(1, 'pending', 0, now()), (2, 'running', 1, now()), (4, 'dead', 5, {AGO}), (5, 'done', 1, now())",
        claims="status = 'pending' AND run_at <= now() AND runs < 5",
        writes="park succeed",
    ),
    "an unusual counter runs down, and no row has died yet": HomeGrown(
        columns="status text NOT NULL CHECK (status IN ('pending', 'running', 'dead', 'done')),"
        " lives int NOT NULL DEFAULT 3, run_at timestamptz NOT NULL",
        rows="(1, 'pending', 3, now()), (2, 'running', 0, now()), (5, 'done', 2, now())",
        claims="status = 'pending' AND run_at <= now() AND lives > 0",
        writes="park succeed",
    ),
    "the first back-off is hours long": HomeGrown(
        columns="status text NOT NULL DEFAULT 'pending', retries int NOT NULL DEFAULT 0, last_attempt_at timestamptz",
        rows=f"(1, 'pending', 0, NULL), (5, 'sent', 0, now()), (7, 'failed', 1, {AGO})",
        claims="status = 'pending' OR status = 'failed' AND retries < 5 AND last_attempt_at < now() - interval '4 hours'",
        writes="requeue succeed",
    ),
    "failed rows are retried up to their own limit": HomeGrown(
        columns="status text NOT NULL DEFAULT 'Pending', attempts int NOT NULL DEFAULT 0, lock_by text, lock_at timestamptz,"
        f" done_at timestamptz, max_attempts int NOT NULL DEFAULT 25, run_at timestamptz NOT NULL DEFAULT {AGO}",
        rows=f"(1, 'Pending', 0, NULL, NULL, NULL), (3, 'Running', 1, 'a', {AGO}, NULL), (4, 'Failed', 25, 'a', {AGO}, {AGO}),"
        f" (5, 'Done', 1, 'a', {AGO}, {AGO}), (7, 'Failed', 2, 'a', now(), now())",
        claims="(status = 'Pending' AND lock_by IS NULL OR status = 'Failed' AND attempts < max_attempts) AND run_at <= now()",
        writes=ALL,
    ),
    "one more run at the limit of retries": HomeGrown(
        columns="status text NOT NULL, retries int NOT NULL DEFAULT 0, run_at timestamptz, max_retries int DEFAULT 2",
        rows=f"(1, 'new', 0, now()), (4, 'failed', 3, {AGO}), (5, 'done', 0, now()), (7, 'failed', 2, now())",
        claims="status IN ('new', 'failed') AND retries <= max_retries AND run_at <= now()",
        writes=ALL,
    ),
    "a failed row is dead without a next time": HomeGrown(
        columns="status text NOT NULL DEFAULT 'pending', next_retry_at timestamptz, updated_at timestamptz NOT NULL",
        rows=f"(1, 'pending', now(), now()), (4, 'failed', NULL, {AGO}), (5, 'sent', NULL, now()), (7, 'failed', now(), now())",
        claims="status IN ('pending', 'failed') AND next_retry_at <= now()",
        writes=ALL,
    ),
    "the workers have been down for hours": HomeGrown(
        name="outbox",
        columns="status text NOT NULL DEFAULT 'pending', attempts int NOT NULL DEFAULT 0, updated_at timestamptz NOT NULL",
        rows=f"(1, 'pending', 0, now()), (5, 'sent', 1, {AGO} - interval '1 minute'), (7, 'failed', 1, {AGO})",
        claims="status IN ('pending', 'failed') AND attempts < 10",
        writes="requeue succeed",
    ),
    "a time marks the last failure": HomeGrown(
        name="outbox",
        columns="published_at timestamptz, failed_at timestamptz, attempts int NOT NULL DEFAULT 0",
        rows=f"(1, NULL, NULL, 0), (4, NULL, {AGO}, 5), (5, now(), NULL, 1), (7, NULL, now(), 1)",
        claims="published_at IS NULL AND attempts < 5",
        writes=ALL,
    ),
    "the claim skips rows with an error": HomeGrown(
        name="inbox",
        columns="processed_at timestamptz, error text",
        rows="(1, NULL, NULL), (4, NULL, 'bad link'), (5, now(), NULL)",
        claims="processed_at IS NULL AND error IS NULL",
        writes=ALL,
    ),
    "delivered means claimed": HomeGrown(
        columns="delivered bool DEFAULT false, delivered_at timestamptz, not_before timestamptz DEFAULT now()",
        rows=f"(1, false, NULL), (3, true, {AGO})",
        claims="NOT delivered AND not_before <= now() OR delivered_at < now() - interval '1 minute'",
        writes="",
    ),
    "the claim tests only the next time": HomeGrown(
        columns="status text NOT NULL DEFAULT 'pending', next_attempt_at timestamptz",
        rows="(1, 'pending', now()), (4, 'exhausted', NULL), (5, 'delivered', NULL)",
        claims="next_attempt_at <= now()",
        writes=ALL,
    ),
    "the claim tests only the end time": HomeGrown(
        columns="status text NOT NULL DEFAULT 'pending', finished_at timestamptz, locked_at timestamptz",
        rows="(1, 'pending', NULL), (4, 'dead', now()), (5, 'done', now())",
        claims="finished_at IS NULL AND locked_at IS NULL",
        writes=ALL,
    ),
    "an error is retried, and a failure is not": HomeGrown(
        name="outbox",
        columns="status text NOT NULL DEFAULT 'pending', updated_at timestamptz",
        rows=f"(1, 'pending', now()), (4, 'failed', {AGO}), (5, 'done', now()), (7, 'error', now())",
        claims="status IN ('pending', 'error')",
        writes=ALL,
    ),
    "sent rows wait for an acknowledgement": HomeGrown(
        name="outbox",
        columns="status text NOT NULL CHECK (status IN ('pending', 'sent', 'acked', 'dead'))",
        rows="(1, 'pending'), (4, 'dead'), (5, 'acked')",
        claims="status IN ('pending', 'sent')",
        writes="park requeue",
    ),
    "schedules with the last run's state": HomeGrown(
        columns="status text NOT NULL, next_run_at timestamptz NOT NULL, cron text",
        rows=f"(1, 'pending', now()), (5, 'success', {SOON})",
        claims="next_run_at <= now()",
        writes="",
    ),
    "a flag tells whether a failure is retried": HomeGrown(
        name="outbox",
        columns="status text NOT NULL DEFAULT 'pending', is_transient bool, updated_at timestamptz",
        rows=f"(1, 'pending', NULL, now()), (4, 'failed', false, {AGO}), (5, 'done', NULL, now()), (7, 'failed', true, now())",
        claims="status = 'pending' OR status = 'failed' AND is_transient",
        writes="succeed",
    ),
    "no next attempt after a deadline": HomeGrown(
        name="outbox",
        columns="next_attempt timestamptz DEFAULT now(), deadline timestamptz NOT NULL, latest_attempt timestamptz",
        rows=f"(1, now(), {SOON}, NULL), (4, NULL, {AGO}, {AGO})",
        claims="next_attempt <= now()",
        writes="park",
    ),
    "a claim time with an odd name": HomeGrown(
        name="outbox",
        columns="status text NOT NULL, attempts int NOT NULL, sending_at timestamptz, sent_at timestamptz",
        rows=f"(1, 'pending', 0, NULL, NULL), (3, 'sending', 1, {AGO}, NULL), (4, 'failed', 4, NULL, NULL),"
        " (5, 'sent', 1, NULL, now()), (7, 'failed', 1, NULL, NULL)",
        claims="status IN ('pending', 'failed') AND attempts < 4",
        writes="succeed",
    ),
    "each attempt is logged under its number": HomeGrown(
        columns="status text NOT NULL, attempts int NOT NULL DEFAULT 0, locked_at timestamptz",
        rows="(1, 'queued', 0), (4, 'dead', 1), (5, 'done', 1)",
        more="CREATE TABLE tries (job_id int, attempt int, UNIQUE (job_id, attempt)); INSERT INTO tries VALUES (4, 1)",
        claims="status = 'queued' AND (id, attempts + 1) NOT IN (TABLE tries)",
        writes="park succeed",
    ),
    "a deadline": HomeGrown(
        columns="status text NOT NULL DEFAULT 'queued', run_at timestamptz NOT NULL, expires_at timestamptz NOT NULL",
        rows=f"(1, 'queued', now(), {SOON}), (4, 'dead', {AGO}, {AGO}), (5, 'done', {AGO}, {AGO})",
        claims="status = 'queued' AND run_at <= now() AND expires_at > now()",
        writes="park succeed",
    ),
    "a flag that no write clears": HomeGrown(
        columns="status text NOT NULL DEFAULT 'queued', cancel_requested bool NOT NULL DEFAULT false, locked_at timestamptz",
        rows="(1, 'queued', false), (4, 'dead', true), (5, 'done', false)",
        claims="status = 'queued' AND NOT cancel_requested",
        writes="park succeed",
    ),
    "a worker's mark with an odd name": HomeGrown(
        columns="status text NOT NULL DEFAULT 'queued', pod text, locked_at timestamptz",
        rows="(1, 'queued', NULL), (4, 'dead', 'a'), (5, 'done', 'a')",
        claims="status = 'queued' AND pod IS NULL",
        writes="park succeed",
    ),
    "scheduled means handed over": HomeGrown(
        columns="status text NOT NULL DEFAULT 'new', retry_num int NOT NULL DEFAULT 0, modified_at timestamptz NOT NULL,"
        f" scheduled_at timestamptz NOT NULL DEFAULT {AGO}",
        rows=f"(1, 'new', 0, now()), (2, 'scheduled', 0, now()), (4, 'failed', 3, {AGO}), (5, 'completed', 0, now()),"
        " (7, 'retry', 1, now())",
        claims="status IN ('new', 'retry') AND scheduled_at <= now()",
        writes=ALL,
    ),
    "new rows wait for an approval": HomeGrown(
        columns="status text NOT NULL DEFAULT 'pending', locked_at timestamptz",
        rows="(0, 'pending'), (1, 'ready'), (4, 'dead'), (5, 'done')",
        claims="status = 'ready'",
        writes="park succeed",
    ),
    "a record of a broker's jobs": HomeGrown(
        columns="status text NOT NULL DEFAULT 'pending', started_at timestamptz, error text",
        rows="(1, 'pending'), (4, 'dead'), (5, 'done')",
        more="CREATE TABLE messages AS SELECT 1 AS id",
        claims="status = 'pending' AND id IN (TABLE messages)",
        writes="park succeed",
    ),
    "the state is in the JSON too": HomeGrown(
        columns="state text NOT NULL, document jsonb NOT NULL, run_at timestamptz",
        rows="""(1, 'NEW', '{"state": "new"}'), (4, 'DEAD', '{"state": "dead"}'), (5, 'DONE', '{"state": "done"}')""",
        claims="document ->> 'state' = 'new'",
        writes="",
    ),
    "waiting jobs are listed in another table": HomeGrown(
        columns="state text NOT NULL, run_at timestamptz",
        rows="(1, 'new'), (4, 'dead'), (5, 'done')",
        more="CREATE TABLE job_queue AS SELECT 1 AS job_id",
        claims="id IN (TABLE job_queue)",
        writes="",
    ),
    "steps of a run that has failed": HomeGrown(
        name="tasks",
        columns="status text NOT NULL, run_id int NOT NULL, locked_at timestamptz",
        rows="(1, 'queued', 1), (4, 'dead', 2), (5, 'done', 1)",
        more="CREATE TABLE runs (id int PRIMARY KEY, status text); INSERT INTO runs VALUES (1, 'running'), (2, 'failed');"
        " ALTER TABLE tasks ADD FOREIGN KEY (run_id) REFERENCES runs",
        claims="status = 'queued' AND run_id IN (SELECT id FROM runs WHERE status = 'running')",
        writes="park succeed",
    ),
}
