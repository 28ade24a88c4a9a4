-- The results of the checks that actions can reach the team's table (access_check.py). attachment.access_checks has an
-- object for each process, with `seen_at` and `checked_at`, and during a fault its `code`, `detail` and `since`.

-- The server, database and profile or mapping that a check must find. Returns no row if the table is read-only and
-- always was for this role, because then no action is expected.
CREATE OR REPLACE FUNCTION fencewatch.expected_access(of_writer text)
RETURNS TABLE (server text, database text, names text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT a.server ->> 'server', a.server ->> 'database', a.names::text FROM fencewatch.attachment a
     WHERE a.read_only = '' OR a.writer = of_writer
$$;

-- The checks that count: the keeper's, and those of the web servers that still run.
CREATE OR REPLACE FUNCTION fencewatch.live_checks(checks jsonb) RETURNS jsonb
LANGUAGE sql STABLE
RETURN (SELECT coalesce(jsonb_object_agg(c.key, c.value), '{}') FROM jsonb_each(checks) c
         WHERE c.key = 'the keeper'
            OR (c.value ->> 'seen_at')::timestamptz > clock_timestamp() - interval '1 minute');

-- Record that a web server is running, and return whether it should check now: on its first call, once after each of
-- the keeper's checks, and during a fault after pauses that double.
CREATE OR REPLACE FUNCTION fencewatch.claim_access_check(process text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
    checks jsonb := (SELECT a.access_checks FROM fencewatch.attachment a FOR NO KEY UPDATE);
    own jsonb := coalesce(checks -> process, '{}') || jsonb_build_object('seen_at', clock_timestamp());
    checked_at timestamptz := own ->> 'checked_at';
    is_due boolean := checked_at IS NULL
                      OR checked_at < (checks -> 'the keeper' ->> 'checked_at')::timestamptz
                      OR clock_timestamp() - checked_at > checked_at - (own ->> 'since')::timestamptz;
BEGIN
    IF is_due THEN
        own := own || jsonb_build_object('checked_at', clock_timestamp());
    END IF;
    UPDATE fencewatch.attachment a SET access_checks = checks || jsonb_build_object(process, own);
    RETURN is_due IS TRUE;
END $$;

-- Store the result of a check. A null `code` means no fault.
CREATE OR REPLACE FUNCTION fencewatch.take_access(process text, of_writer text, code text, detail text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
    UPDATE fencewatch.attachment a
       SET writer = CASE WHEN process = 'the keeper' AND code IS NULL AND a.read_only = '' THEN of_writer
                         ELSE a.writer END,
           access_checks = fencewatch.live_checks(a.access_checks) || jsonb_build_object(process, jsonb_build_object(
               'seen_at', clock_timestamp(), 'checked_at', clock_timestamp(), 'code', code, 'detail', detail,
               'since', CASE WHEN code IS NOT NULL
                             THEN least((a.access_checks -> process ->> 'since')::timestamptz, clock_timestamp()) END))
$$;

-- The keeper's fault, or else the oldest fault of a web server. Returns no row if there is none.
CREATE OR REPLACE FUNCTION fencewatch.access_fault()
RETURNS TABLE (code text, detail text, process text, since timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT c.value ->> 'code', c.value ->> 'detail', c.key, (c.value ->> 'since')::timestamptz
      FROM fencewatch.attachment a
     CROSS JOIN jsonb_each(fencewatch.live_checks(a.access_checks)) c
     WHERE c.value ->> 'code' IS NOT NULL
     ORDER BY c.key <> 'the keeper', 4
     LIMIT 1
$$;

-- Since when actions have failed although the table can be read. Returns no row if they work, or a suspension explains
-- it. This is separate from common_troubles, because earlier releases have no description for this trouble.
CREATE OR REPLACE FUNCTION fencewatch.cannot_act_since() RETURNS SETOF timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT f.since FROM fencewatch.attachment a, fencewatch.access_fault() f
     WHERE a.fault = '' AND fencewatch.suspension() IS NULL
$$;

GRANT EXECUTE ON FUNCTION fencewatch.access_fault, fencewatch.cannot_act_since TO fencewatch_web, fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.expected_access, fencewatch.claim_access_check, fencewatch.take_access
    TO fencewatch_keeper;
