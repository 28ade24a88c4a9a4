"""Nine kinds of queues that teams write themselves, each with its profile and its workers' statements.

Row 1 waits, 2 has a healthy worker, 3 is stalled, 4 is dead, 5 is done and 6 is in doubt. A statement names its row by
`%(id)s`, and a completion may use what its claim has returned.
"""

from dataclasses import dataclass, field
from typing import Any

from psycopg.rows import dict_row

from tests.mirror.team import Team

LATER, EARLIER = "now() + interval '20 minutes'", "now() - interval '3 hours'"
TRUTH = {1: "queued", 2: "claimed", 3: "stalled", 4: "dead", 5: None, 6: "unknown"}


@dataclass(frozen=True, kw_only=True)
class Queue:
    schema: str
    profile: str
    claim_sql: str
    complete_sql: str
    rows: tuple[int, ...] = (1, 2, 3, 4, 5)
    operation: str = "{}"
    options: dict[str, Any] = field(default_factory=dict)
    url_query: str = ""

    def reading(self, line: str) -> str:
        """Return the profile with `line` added under [read]."""
        return self.profile.replace("[write]", f"{line}\n[write]")

    def create(self, team: Team) -> None:
        team.run(f"DROP TABLE work_item; {self.schema}")

    def attached(self, team: Team, attach: Any, first: str = "", **more: Any) -> Any:
        """Create the table, run the statements `first`, and attach it."""
        self.create(team)
        team.run(first)
        return attach(**{"profile": self.profile, "url": team.url + self.url_query, **self.options, **more})

    def claim(self, team: Team, row: int) -> dict[str, Any] | None:
        return team.superuser.cursor(row_factory=dict_row).execute(self.claim_sql, {"id": row}).fetchone()

    def complete(self, team: Team, claim: dict[str, Any]) -> bool:
        return bool(team.superuser.execute(self.complete_sql, claim).rowcount)


MAILS = Queue(
    schema=f"""
CREATE TABLE mails (id bigint PRIMARY KEY, shop text DEFAULT 'acme', type text NOT NULL DEFAULT 'receipt',
    payload jsonb NOT NULL DEFAULT '{{}}', status text NOT NULL CHECK (status IN ('queued', 'running', 'done', 'failed')),
    attempts int NOT NULL DEFAULT 0, max_attempts int NOT NULL DEFAULT 4, run_at timestamptz NOT NULL DEFAULT now(),
    locked_by text, locked_at timestamptz, last_error text);
INSERT INTO mails (id, status, attempts, locked_by, locked_at) VALUES (1, 'queued', 0, NULL, NULL),
    (2, 'running', 1, 'a', now()), (3, 'running', 1, 'b', {EARLIER}), (4, 'failed', 4, NULL, NULL), (5, 'done', 1, NULL, NULL)
""",
    profile='''
table = "mails"
key = ["id"]
[read]
state = """CASE status WHEN 'queued' THEN 'queued' WHEN 'running' THEN 'claimed' WHEN 'done' THEN 'succeeded'
    WHEN 'failed' THEN CASE WHEN last_error LIKE 'Invalid%' THEN 'quarantined' ELSE 'dead' END END  -- by its error"""
lease_expires_at = "locked_at + interval '20 minutes'"
claimable = "status = 'queued' AND run_at <= now()"
tenant_id = "shop"
job_type = "type"
attempts = "attempts"
max_attempts = "max_attempts"
lease_owner = "locked_by"
error = "last_error"
payload = "payload"
[write]
park = "status = 'failed', locked_by = NULL, locked_at = NULL"
requeue = "status = 'queued', run_at = now()"
succeed = "status = 'done'"
''',
    claim_sql="UPDATE mails SET status = 'running', attempts = attempts + 1, locked_by = 'c', locked_at = now()"
    " WHERE id = %(id)s AND status = 'queued' AND run_at <= now() RETURNING *",
    complete_sql="UPDATE mails SET status = 'done', locked_by = NULL, locked_at = NULL WHERE id = %(id)s",
)
RUNS = Queue(
    schema=f"""
CREATE TABLE runs (id int PRIMARY KEY, status text NOT NULL, claimed_by text, lease_expires_at timestamptz, note text);
INSERT INTO runs VALUES (1, 'pending', NULL, NULL), (2, 'running', 'a', {LATER}), (3, 'running', 'b', {EARLIER}),
    (4, 'error', NULL, NULL), (5, 'success', NULL, NULL)
""",
    profile='''
table = "runs"
key = ["id"]
late_writes = "rejected while parked"
[read]
state = """CASE status WHEN 'pending' THEN 'queued' WHEN 'running' THEN 'claimed' WHEN 'success' THEN 'succeeded'
    WHEN 'error' THEN 'dead' END"""
lease_expires_at = "lease_expires_at"
claimable = "status = 'pending' AND claimed_by IS NULL"
lease_owner = "claimed_by"
[write]
park = "status = 'error', claimed_by = NULL, lease_expires_at = NULL"
requeue = "status = 'pending', claimed_by = NULL"
''',
    claim_sql=f"UPDATE runs SET status = 'running', claimed_by = 'c', lease_expires_at = {LATER}"
    " WHERE id = %(id)s AND status = 'pending' AND claimed_by IS NULL RETURNING *",
    complete_sql="UPDATE runs SET status = 'success' WHERE id = %(id)s AND status IN ('pending', 'running')",
)
EVENTS = Queue(
    schema=f"""
CREATE TABLE events (id int PRIMARY KEY, status text NOT NULL, retry_count int NOT NULL, lease_token text,
    lease_expires_at bigint, next_retry_at bigint, payload bytea NOT NULL DEFAULT '\\xff00');
INSERT INTO events VALUES (1, 'pending', 0, NULL, NULL), (2, 'inflight', 0, 'a', extract(epoch FROM {LATER})),
    (3, 'inflight', 0, 'b', extract(epoch FROM {EARLIER})), (4, 'failed', 0, NULL, NULL), (5, 'published', 0, NULL, NULL)
""",
    profile='''
table = "events"
key = ["id"]
late_writes = "rejected"
[read]
state = """CASE status WHEN 'pending' THEN 'queued' WHEN 'inflight' THEN 'claimed' WHEN 'published' THEN 'succeeded'
    WHEN 'failed' THEN 'dead' END"""
lease_expires_at = "to_timestamp(lease_expires_at)"
claimable = "status = 'pending' AND coalesce(next_retry_at, 0) <= extract(epoch FROM now())"
attempts = "retry_count"
claim = "lease_token"
payload = "payload"
[write]
park = "status = 'failed', lease_token = NULL, lease_expires_at = NULL"
requeue = "status = 'pending', next_retry_at = NULL"
succeed = "status = 'published'"
''',
    claim_sql="UPDATE events SET status = 'inflight', lease_token = gen_random_uuid(),"
    f" lease_expires_at = extract(epoch FROM {LATER}) WHERE id = %(id)s AND status = 'pending'"
    " AND coalesce(next_retry_at, 0) <= extract(epoch FROM now()) RETURNING *",
    complete_sql="UPDATE events SET status = 'published' WHERE id = %(id)s AND lease_token = %(lease_token)s",
)
STEPS = Queue(
    schema=f"""
CREATE TABLE steps (id int PRIMARY KEY, status text NOT NULL, lease_token text, lease_expires_at timestamptz,
    tenant_id uuid NOT NULL DEFAULT md5('acme')::uuid, updated_at timestamptz NOT NULL DEFAULT now(),
    CHECK ((status = 'leased') = (lease_token IS NOT NULL)));
INSERT INTO steps VALUES (1, 'pending', NULL, NULL), (2, 'leased', 'a', {LATER}), (3, 'leased', 'b', {EARLIER}),
    (4, 'failed', NULL, NULL), (5, 'completed', NULL, NULL);
ALTER TABLE steps ENABLE ROW LEVEL SECURITY;
CREATE POLICY for_workers ON steps USING (current_setting('app.part', true) = 'worker')
""",
    profile='''
table = "steps"
key = ["id"]
late_writes = "rejected"
[read]
state = """CASE status WHEN 'pending' THEN 'queued' WHEN 'leased' THEN 'claimed' WHEN 'completed' THEN 'succeeded'
    WHEN 'failed' THEN 'dead' END"""
lease_expires_at = "lease_expires_at"
claimable = "status = 'pending' OR status = 'leased' AND lease_expires_at < now()"
unfinished = "status = 'pending' OR status = 'leased' OR status = 'failed'"
tenant_id = "tenant_id"
claim = "lease_token"
updated_at = "updated_at"
[write]
park = "status = 'failed', lease_token = NULL, lease_expires_at = NULL, updated_at = now()"
requeue = "status = 'pending', updated_at = now()"
succeed = "status = 'completed', updated_at = now()"
''',
    claim_sql=f"UPDATE steps SET status = 'leased', lease_token = gen_random_uuid(), lease_expires_at = {LATER}"
    " WHERE id = %(id)s AND (status = 'pending' OR status = 'leased' AND lease_expires_at < now()) RETURNING *",
    complete_sql="UPDATE steps SET status = 'completed', lease_token = NULL"
    " WHERE id = %(id)s AND lease_token = %(lease_token)s",
    url_query="?options=-capp.part%3Dworker",
)
ALERTS = Queue(
    schema=f"""
CREATE TABLE alerts (id int, state text NOT NULL, attempts_started int NOT NULL CHECK (attempts_started <= 3),
    fencing_token bigint NOT NULL, lease_expires_at timestamptz, channel text DEFAULT 'sms', PRIMARY KEY (id, channel));
INSERT INTO alerts VALUES (1, 'pending', 0, 0, NULL), (2, 'leased', 1, 1, {LATER}), (3, 'leased', 3, 3, {EARLIER}),
    (4, 'exhausted', 3, 3, NULL), (5, 'succeeded', 1, 1, NULL), (6, 'indeterminate', 3, 4, NULL)
""",
    profile='''
table = "alerts"
key = ["id", "channel"]
late_writes = "rejected"
[read]
state = """CASE state WHEN 'pending' THEN 'queued' WHEN 'leased' THEN 'claimed' WHEN 'succeeded' THEN 'succeeded'
    WHEN 'exhausted' THEN 'dead' WHEN 'indeterminate' THEN 'unknown' END"""
lease_expires_at = "lease_expires_at"
claimable = "state = 'pending' AND attempts_started < 3 OR state = 'leased' AND lease_expires_at <= now()"
fence = "fencing_token"
attempts = "attempts_started"
max_attempts = "3"
[write]
park = "state = 'indeterminate', fencing_token = fencing_token + 1, lease_expires_at = NULL"
requeue = "state = 'pending', attempts_started = least(attempts_started, 2)"
succeed = "state = 'succeeded'"
''',
    claim_sql="UPDATE alerts SET state = 'leased', attempts_started = attempts_started + (state = 'pending')::int,"
    f" fencing_token = fencing_token + 1, lease_expires_at = {LATER} WHERE id = %(id)s"
    " AND (state = 'pending' AND attempts_started < 3 OR state = 'leased' AND lease_expires_at <= now()) RETURNING *",
    complete_sql="UPDATE alerts SET state = 'succeeded' WHERE id = %(id)s AND fencing_token = %(fencing_token)s",
    rows=(1, 2, 3, 4, 5, 6),
    operation="({},sms)",
)
LETTERS = Queue(
    schema=f"""
CREATE TABLE lanes (lane int PRIMARY KEY, held_until timestamptz NOT NULL);
CREATE TABLE letters (id int PRIMARY KEY, lane int NOT NULL, attempts int NOT NULL, processed_at timestamptz,
    process_after timestamptz NOT NULL DEFAULT now() - interval '1 day');
INSERT INTO letters VALUES (1, 1, 0, NULL), (2, 2, 0, NULL), (3, 3, 0, NULL), (4, 4, 8, NULL), (5, 5, 1, {EARLIER});
INSERT INTO lanes VALUES (2, {LATER}), (3, {EARLIER})
""",
    profile='''
table = "letters"
key = ["id"]
[read]
state = """CASE WHEN processed_at IS NOT NULL THEN 'succeeded' WHEN attempts >= 8 THEN 'dead'
    WHEN EXISTS (SELECT FROM lanes l WHERE l.lane = t.lane AND l.held_until > t.process_after) THEN 'claimed'
    ELSE 'queued' END"""
lease_expires_at = "(SELECT held_until FROM lanes l WHERE l.lane = t.lane)"
claimable = "processed_at IS NULL AND process_after < now() AND attempts < 8"
attempts = "attempts"
[write]
park = "attempts = 8"
requeue = "attempts = 7, process_after = now()"
succeed = "processed_at = now()"
''',
    claim_sql=f"INSERT INTO lanes SELECT lane, {LATER} FROM letters WHERE id = %(id)s AND processed_at IS NULL"
    " AND process_after < now() AND attempts < 8 ON CONFLICT (lane) DO UPDATE SET held_until = excluded.held_until"
    " WHERE lanes.held_until < now() RETURNING lane AS id",
    complete_sql="UPDATE letters SET processed_at = now(), attempts = attempts + 1 WHERE id = %(id)s",
)
SALES = Queue(
    schema=f"""
SET TimeZone = 'Asia/Tokyo';
CREATE TABLE "Sales" (id int PRIMARY KEY, status text NOT NULL, "fencingToken" int NOT NULL, "leasedBy" text,
    "leaseExpiresAt" timestamp(3), "updatedAt" timestamp(3) NOT NULL DEFAULT now());
INSERT INTO "Sales" VALUES (1, 'pending', 0, NULL, NULL), (2, 'pending', 1, 'a', {LATER}),
    (3, 'pending', 1, 'b', {EARLIER}), (5, 'completed', 1, 'b', {EARLIER})
""",
    profile='''
table = "Sales"
key = ["id"]
late_writes = "rejected"
[read]
state = """CASE status WHEN 'pending' THEN CASE WHEN "leasedBy" IS NULL THEN 'queued' ELSE 'claimed' END
    WHEN 'completed' THEN 'succeeded' WHEN 'parked' THEN 'unknown' END"""
lease_expires_at = '"leaseExpiresAt"'
claimable = """status = 'pending' AND ("leasedBy" IS NULL OR "leaseExpiresAt" < now())"""
fence = '"fencingToken"'
lease_owner = '"leasedBy"'
updated_at = '"updatedAt"'
[write]
park = """status = 'parked', "fencingToken" = "fencingToken" + 1, "leasedBy" = NULL, "leaseExpiresAt" = NULL"""
requeue = "status = 'pending'"
''',
    claim_sql=f"""UPDATE "Sales" SET "leasedBy" = 'c', "leaseExpiresAt" = {LATER}, "fencingToken" = "fencingToken" + 1,
    "updatedAt" = now() WHERE id = %(id)s AND status = 'pending' AND ("leasedBy" IS NULL OR "leaseExpiresAt" < now())
    RETURNING *""",
    complete_sql="""UPDATE "Sales" SET status = 'completed' WHERE id = %(id)s AND "fencingToken" = %(fencingToken)s""",
    rows=(1, 2, 3, 5),
    options={"time_zone": "Asia/Tokyo"},
)
POLLS = Queue(
    schema=f"""
CREATE TABLE polls (id int PRIMARY KEY, next_run_at timestamptz, running_since timestamptz);
INSERT INTO polls VALUES (1, now(), NULL), (2, now(), now()), (3, {EARLIER}, {EARLIER})
""",
    profile="""
table = "polls"
key = ["id"]
late_writes = "rejected"
[read]
state = "CASE WHEN running_since IS NOT NULL THEN 'claimed' WHEN next_run_at IS NULL THEN 'unknown' ELSE 'queued' END"
lease_expires_at = "running_since + interval '20 minutes'"
claimable = "next_run_at <= now() AND (running_since >= now() - interval '20 minutes') IS NOT TRUE"
[write]
park = "running_since = NULL, next_run_at = NULL"
requeue = "next_run_at = now()"
succeed = "next_run_at = now() + interval '1 hour'"
""",
    claim_sql="UPDATE polls SET running_since = now() WHERE id = %(id)s AND next_run_at <= now()"
    " AND (running_since >= now() - interval '20 minutes') IS NOT TRUE RETURNING *",
    complete_sql=f"UPDATE polls SET running_since = NULL, next_run_at = {LATER}"
    " WHERE id = %(id)s AND running_since = %(running_since)s",
    rows=(1, 2, 3),
)
CALLS = Queue(
    schema="""
CREATE TABLE calls (id int PRIMARY KEY, message_id int NOT NULL, call_status varchar(20) NOT NULL,
    send_at timestamptz NOT NULL DEFAULT now());
INSERT INTO calls VALUES (1, 70, 'PENDING'), (4, 71, 'FAILED'), (5, 71, 'SUCCESSFUL')
""",
    profile="""
table = "calls"
key = ["id"]
[read]
state = "CASE call_status WHEN 'PENDING' THEN 'queued' WHEN 'SUCCESSFUL' THEN 'succeeded' WHEN 'FAILED' THEN 'dead' END"
claimable = "call_status = 'PENDING' AND send_at < now()"
""",
    claim_sql="SELECT * FROM calls WHERE id = %(id)s AND call_status = 'PENDING' FOR UPDATE SKIP LOCKED",
    complete_sql="UPDATE calls SET call_status = 'SUCCESSFUL' WHERE id = %(id)s",
    rows=(1, 4, 5),
)
QUEUES = {
    "no lease and no guard": MAILS,
    "only the state guards": RUNS,
    "a token and Unix seconds": EVENTS,
    "takeovers and row security": STEPS,
    "a counter and a constant limit": ALERTS,
    "no state, and leases in another table": LETTERS,
    "pending while held": SALES,
    "rows that recur": POLLS,
    "a row for each attempt": CALLS,
}
