"""Two home-grown queues whose writes are lists of statements."""

# A job's state is the table in which it has a second row. Job 1 waits, 2 and 3 are held, and 4 and 5 have failed.
LEDGER = """
CREATE TABLE job (id bigint PRIMARY KEY, note text NOT NULL DEFAULT 'a', done_at timestamptz);
CREATE TABLE waiting (id bigserial, job_id bigint UNIQUE REFERENCES job);
CREATE TABLE held (id bigserial, job_id bigint UNIQUE REFERENCES job, until timestamptz DEFAULT now() - interval '1 hour');
CREATE TABLE failed (id bigserial, job_id bigint UNIQUE REFERENCES job, why text);
INSERT INTO job SELECT generate_series(1, 5);
INSERT INTO waiting (job_id) VALUES (1);
INSERT INTO held (job_id) VALUES (2), (3);
INSERT INTO failed (job_id) VALUES (4), (5)
"""
LEDGER_PROFILE = """
table = "job"
key = ["id"]
late_writes = "rejected"

[read]
state = '''CASE WHEN done_at IS NOT NULL THEN 'succeeded' WHEN id IN (SELECT job_id FROM held) THEN 'claimed'
                WHEN id IN (SELECT job_id FROM failed) THEN 'dead' ELSE 'queued' END'''
claimable = "id IN (SELECT job_id FROM waiting)"
lease_expires_at = "SELECT until FROM held WHERE job_id = t.id"
claim = "coalesce((SELECT id FROM held WHERE job_id = t.id), (SELECT -id FROM failed WHERE job_id = t.id))"
payload = "note"

[write]
park = [
    { when = "id IN (SELECT job_id FROM waiting)", sql = "DELETE FROM waiting WHERE job_id = t.id" },
    { when = "id NOT IN (SELECT job_id FROM waiting)", sql = "DELETE FROM held h WHERE h.job_id = t.id" },
    "INSERT INTO failed (job_id, why) VALUES (t.id, 'parked; see t.id')",
]
requeue = ["DELETE FROM failed WHERE job_id = t.id", "INSERT INTO waiting (job_id) VALUES (t.id)"]
succeed = ["DELETE FROM failed WHERE job_id = t.id", "UPDATE t SET done_at = now()"]
"""
PLACES = """
SELECT job_id::text, string_agg(place, ', ' ORDER BY place)
  FROM (SELECT job_id, 'waiting' FROM waiting UNION ALL SELECT job_id, 'held' FROM held
         UNION ALL SELECT job_id, 'failed' FROM failed UNION ALL SELECT id, 'done' FROM job WHERE done_at IS NOT NULL) p (job_id, place)
 GROUP BY 1
"""

# Failed jobs have a table of their own, and a redrive moves one back.
GRAVEYARD = """
CREATE TABLE buried (name text PRIMARY KEY, body text NOT NULL DEFAULT 'b', ref text, buried_at timestamptz DEFAULT now());
CREATE TABLE live (id bigserial, name text, body text)
"""
GRAVEYARD_PROFILE = """
table = "buried"
key = ["name"]
read = { state = "'dead'", claimable = "false", payload = "body", updated_at = "buried_at" }

[write]
requeue = ["INSERT INTO live (name, body) VALUES (t.name, t.body)", "DELETE FROM t"]
succeed = ["DELETE FROM t"]
"""
