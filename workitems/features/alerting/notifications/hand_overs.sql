-- The notifications of hand-overs (operations/causes.sql). Each is a row of taken_cause whose `notify_at` is set.

-- Lease the hand-overs whose notification is due, by putting their next try off: by two minutes at first, and by up to
-- an hour. A notifier that crashes therefore loses none. Zero rows: none is due, or the database is suspended.
CREATE OR REPLACE FUNCTION fencewatch.take_hand_overs()
RETURNS TABLE (person bigint, job_type text, state text, because text, fault text, taken_at timestamptz,
               tenants bytea[], note text, notified text[], giver text, assignee text, address text, target text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH due AS MATERIALIZED (
        SELECT d.person, d.job_type, d.state, d.because, d.fault
          FROM fencewatch.taken_cause d
         WHERE d.notify_at <= (SELECT clock_timestamp()) AND (SELECT fencewatch.suspension()) IS NULL
         ORDER BY d.notify_at
         LIMIT 10
           FOR UPDATE SKIP LOCKED),
    leased AS (
        UPDATE fencewatch.taken_cause t
           SET notify_at = clock_timestamp()
                           + least(interval '1 hour', greatest(interval '2 minutes', clock_timestamp() - t.taken_at))
          FROM due d
         WHERE (t.person, t.job_type, t.state, t.because, t.fault) = (d.person, d.job_type, d.state, d.because, d.fault)
        RETURNING t.*)
    SELECT l.person, l.job_type, l.state, l.because, l.fault, l.taken_at, l.tenants, l.note, l.notified,
           coalesce(g.username, 'user ' || l.person), coalesce(a.username, 'user ' || l.assignee),
           -- An account of a host project has no address here, unless that is its name.
           coalesce(CASE WHEN a.is_active THEN coalesce(nullif(btrim(a.email), ''), a.username) END, ''),
           coalesce(j.target, '')
      FROM leased l
      LEFT JOIN fencewatch.auth_user g ON g.id = l.person
      LEFT JOIN fencewatch.auth_user a ON a.id = l.assignee
      LEFT JOIN fencewatch.job_type j ON j.name = l.job_type
$$;

-- Record who has got a hand-over's notification, and the kind of failure at the others, who are tried again. It changes
-- nothing if the user has assigned the cause anew.
CREATE OR REPLACE FUNCTION fencewatch.close_hand_over(
    of_person bigint, of_type text, of_state text, of_because text, of_fault text, made_at timestamptz,
    reached text[], failure text)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.taken_cause t
       SET notified = reached,
           notify_failure = left(failure, 200),
           notify_at = CASE WHEN failure IS NOT NULL THEN t.notify_at END
     WHERE (t.person, t.job_type, t.state, t.because, t.fault, t.taken_at)
           = (of_person, of_type, of_state, of_because, of_fault, made_at)
$$;

CREATE POLICY owner_notify ON taken_cause TO fencewatch_owner USING (true) WITH CHECK (true);
GRANT EXECUTE ON FUNCTION fencewatch.take_hand_overs, fencewatch.close_hand_over TO fencewatch_keeper;
