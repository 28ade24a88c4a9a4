"""Keeps the copy of the user's work table that the dashboard of `fencewatch watch` reads, in an embedded database.

That database exists only while the command runs. The triggers that enforce Fencewatch's rules are disabled in it,
because the copied rows need not obey them.
"""

import base64
import contextlib
import itertools
import json
import secrets
import time
from collections import Counter
from collections.abc import Iterable
from typing import Any

import psycopg

from fencewatch.workitems.identifiers import pads
from fencewatch.workitems.onboarding.watch.reader import NOT_LISTED, Group, Key, Row, Scan
from fencewatch.workitems.states import State

ROWS_AT_ONCE = 1_000
_PREPARE = """
ALTER TABLE fencewatch.work_item DISABLE TRIGGER USER, DROP CONSTRAINT claimed_iff_leased,
    DROP CONSTRAINT queued_has_attempts_left, DROP CONSTRAINT fence_not_negative, DROP CONSTRAINT attempts_not_negative;
ALTER TABLE fencewatch.tenant DROP CONSTRAINT tenant_id_bounded, DROP CONSTRAINT tenant_label_is_not_the_id;
DELETE FROM fencewatch.tenant_key;
DELETE FROM fencewatch.tenant;
DELETE FROM fencewatch.verb_right WHERE verb NOT IN ('search', 'reveal');

CREATE TABLE fencewatch.watch_status (
    table_name text NOT NULL DEFAULT '', absent text[] NOT NULL DEFAULT '{}', hides_rows boolean NOT NULL DEFAULT false,
    has_index boolean NOT NULL DEFAULT true, index_statement text NOT NULL DEFAULT '',
    source_clock timestamptz, read_at timestamptz, lag_seconds float8 NOT NULL DEFAULT 0,
    took_seconds float8 NOT NULL DEFAULT 0,
    share float8, is_complete boolean NOT NULL DEFAULT false, fault text NOT NULL DEFAULT '');
INSERT INTO fencewatch.watch_status DEFAULT VALUES;
CREATE TABLE fencewatch.watch_count (
    tenant_digest bytea, state text NOT NULL, flaw text NOT NULL, items bigint NOT NULL, oldest_at timestamptz);
ALTER TABLE fencewatch.watch_count ENABLE ROW LEVEL SECURITY;
CREATE POLICY web_by_context ON fencewatch.watch_count FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON fencewatch.watch_count TO fencewatch_web;
GRANT SELECT ON fencewatch.watch_status TO PUBLIC;

-- Pages judge leases at the moment of the reading, by the source's clock.
CREATE OR REPLACE FUNCTION fencewatch.page_clock() RETURNS timestamptz
LANGUAGE sql VOLATILE
RETURN coalesce((SELECT s.source_clock FROM fencewatch.watch_status s), clock_timestamp());
"""
# A heartbeat changes updated_at, so claimed_at is kept while the fence and the attempt are unchanged. A claim need not
# set updated_at, but one that the previous scan did not show must have started after that scan.
_WRITE = """
WITH written AS (
    INSERT INTO fencewatch.work_item AS w (
        tenant_id, operation_id, payload_hash, payload_ref, state, fence, attempts, max_attempts, lease_owner,
        lease_expires_at, outcome_code, updated_at, available_at, enqueued_at, claimed_at, foreign_claimed,
        effect_system, enqueue_timeline, op_digest, tenant_digest, digest_key_version)
    SELECT r.tenant_id, r.operation_id, decode(r.payload_hash, 'hex'), coalesce(r.payload_ref, ''), r.state,
           coalesce(r.fence, 0), greatest(least(coalesce(r.attempts, 0), 1e9), is_claimed::int),
           greatest(least(coalesce(r.max_attempts, 0), 1e9), 0),
           coalesce(r.lease_owner, CASE WHEN is_claimed THEN '?' END),
           CASE WHEN is_claimed THEN coalesce(to_timestamp(r.lease_expires_at), seen_at - interval '1 ms') END,
           r.outcome_code, coalesce(changed_at, seen_at), seen_at, seen_at,
           CASE WHEN is_claimed THEN greatest(seen_at, to_timestamp(%(last_at)s)) END,
           was_claimed, CASE WHEN was_claimed THEN '?' ELSE '' END, fencewatch.timeline(),
           fencewatch.item_digest(k.inner_pad, k.outer_pad, r.tenant_id, r.operation_id), t.tenant_digest, k.version
      FROM json_to_recordset(%(rows)s::json) AS r (
               tenant_id text, operation_id text, state text, lease_expires_at float8, updated_at float8, fence bigint,
               attempts bigint, max_attempts bigint, lease_owner text, outcome_code text, payload_hash text,
               payload_ref text)
      JOIN fencewatch.tenant t USING (tenant_id)
      JOIN fencewatch.tenant_key k USING (tenant_id)
     CROSS JOIN LATERAL (
           SELECT r.state = 'claimed', to_timestamp(r.updated_at), to_timestamp(least(r.updated_at, %(at)s)),
                  r.state IN ('claimed', 'unknown') OR coalesce(greatest(r.attempts, r.fence) > 0, true)
           ) AS d (is_claimed, changed_at, seen_at, was_claimed)
    ON CONFLICT (tenant_id, operation_id) DO UPDATE
       SET (payload_hash, payload_ref, state, fence, attempts, max_attempts, lease_owner, lease_expires_at,
            outcome_code, updated_at, available_at, foreign_claimed, effect_system)
         = (excluded.payload_hash, excluded.payload_ref, excluded.state, excluded.fence, excluded.attempts,
            excluded.max_attempts, excluded.lease_owner, excluded.lease_expires_at, excluded.outcome_code,
            excluded.updated_at, excluded.available_at, excluded.foreign_claimed, excluded.effect_system),
           claimed_at = CASE WHEN (w.state, w.fence, w.attempts, w.lease_owner)
                                  = (excluded.state, excluded.fence, excluded.attempts, excluded.lease_owner)
                             THEN w.claimed_at ELSE excluded.claimed_at END
    RETURNING op_digest, tenant_digest, tenant_id, operation_id)
INSERT INTO fencewatch.item_key (op_digest, tenant_digest, tenant_id, operation_id) SELECT * FROM written
ON CONFLICT DO NOTHING
"""
_REMOVE = """
WITH removed AS (
    DELETE FROM fencewatch.work_item w USING unnest(%s::text[], %s::text[]) AS gone (tenant_id, operation_id)
     WHERE (w.tenant_id, w.operation_id) = (gone.tenant_id, gone.operation_id)
    RETURNING w.op_digest)
DELETE FROM fencewatch.item_key k USING removed WHERE k.op_digest = removed.op_digest
"""
_COUNT = """
INSERT INTO fencewatch.watch_count
SELECT t.tenant_digest, c.state, c.flaw, c.items, to_timestamp(c.oldest)
  FROM json_to_recordset(%s::json) AS c (tenant_id text, state text, flaw text, items bigint, oldest float8)
  LEFT JOIN fencewatch.tenant t USING (tenant_id)
"""
_STATUS = """
UPDATE fencewatch.watch_status
   SET table_name = %s, absent = %s, hides_rows = %s, has_index = %s, index_statement = %s,
       source_clock = to_timestamp(%s), read_at = clock_timestamp() - make_interval(secs => %s), lag_seconds = %s,
       took_seconds = %s, share = %s, is_complete = %s, fault = ''
"""
UNLISTED = "unlisted"  # the `flaw` of rows that exceed the listing limit of their state


class Mirror:
    """Copies the table that `fencewatch watch` observes to a new database, on a superuser's autocommit connection."""

    def __init__(self, connection: psycopg.Connection[Any], *, longest_claim_seconds: int) -> None:
        self._connection = connection
        self._rows: dict[Key, Row] = {}
        self._tenants: set[str] = set()
        self._last_at: float | None = None  # the time of the previous scan, if it listed every claim
        self._analyzed_rows = 0
        connection.execute(_PREPARE)
        connection.execute("UPDATE fencewatch.job_type SET progress_seconds = %s", [longest_claim_seconds])

    def add_tenants(self, tenants: Iterable[str]) -> None:
        """Create the watched table's tenants in the local copy if they are new, each with a random key for digests."""
        new = set(tenants) - self._tenants
        with self._connection.cursor() as cursor:
            values = [(tenant, *pads(secrets.token_bytes(32))) for tenant in new]
            cursor.executemany("SELECT fencewatch.add_tenant(%s, '', %s, %s)", values)
        self._tenants |= new

    def write(self, scan: Scan) -> None:
        """Update the local copy of the watched table to match `scan`, writing only the rows that changed."""
        changed = [row for key, row in scan.rows.items() if self._rows.get(key) != row]
        gone, counts, table = self._rows.keys() - scan.rows.keys(), _counts(scan), scan.table
        self.add_tenants(row.tenant_id for row in changed)
        self.add_tenants(group.tenant_id for group in counts if group.tenant_id is not None)
        execute = self._connection.execute
        with self._connection.transaction():
            for rows in itertools.batched(changed, ROWS_AT_ONCE):
                named = [row._asdict() | {"payload_hash": _hash(row.payload_hash).hex()} for row in rows]
                execute(_WRITE, {"rows": json.dumps(named), "at": scan.at, "last_at": self._last_at})
            if gone:
                execute(_REMOVE, [list(column) for column in zip(*gone, strict=True)], prepare=False)
            if changed or gone:
                execute("DELETE FROM fencewatch.waiting_count; SELECT fencewatch.recount_waiting()")
            execute("DELETE FROM fencewatch.watch_count")
            numbers = [group._asdict() | {"items": items, "oldest": at} for group, (items, at) in counts.items()]
            execute(_COUNT, [json.dumps(numbers)])
            about_table = [table.name, table.absent, table.hides_rows, scan.has_index, table.index]
            age = time.monotonic() - scan.began
            times = [scan.at, age, scan.lag_seconds, age - scan.lag_seconds]
            execute(_STATUS, [*about_table, *times, scan.share, scan.is_complete])
        self._rows = dict(scan.rows)
        self._last_at = scan.at if scan.is_complete and State.CLAIMED not in scan.bounds else None
        if len(self._rows) > 2 * self._analyzed_rows + 100:  # autovacuum would come a minute later
            self._analyzed_rows = len(self._rows)
            execute("ANALYZE fencewatch.work_item, fencewatch.item_key, fencewatch.tenant, fencewatch.tenant_key")

    def record_error(self, cause: str) -> None:
        """Store why the last scan of the watched table failed, for the dashboard. Copied rows stay unchanged."""
        self._connection.execute("UPDATE fencewatch.watch_status SET fault = %s", [cause])


def _counts(scan: Scan) -> dict[Group, tuple[int, float | None]]:
    """Return the count and oldest `updated_at` of each group of rows that are malformed or over the listing limit."""
    found = {group: count for group, count in scan.counts.items() if group.flaw}
    listed = Counter((row.tenant_id, row.state) for row in scan.rows.values())
    more: dict[Group, tuple[int, float | None]] = {}
    for group, (items, oldest) in scan.counts.items():
        if group.state in scan.bounds and group.flaw not in NOT_LISTED:
            same = group._replace(flaw=UNLISTED)
            before, earlier = more.get(same, (-listed[group.tenant_id or "", group.state], None))
            more[same] = (before + items, min(filter(None, (oldest, earlier)), default=None))
    return found | {group: count for group, count in more.items() if count[0] > 0}


def _hash(text: str | None) -> bytes:
    """Decode a payload hash from hex or base64, ignoring a prefix such as `sha256:`. Other text is encoded as UTF-8."""
    digits = (text or "").rpartition(":")[2]
    with contextlib.suppress(ValueError):
        return bytes.fromhex(digits)
    with contextlib.suppress(ValueError):
        return base64.b64decode(digits, validate=True)
    return (text or "").encode()
