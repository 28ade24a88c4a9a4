-- Stores in the mirror what the sync has read in the team's table (store/mirror.py). All times are by this server's
-- clock. `read_at` is a moment before the reading began: whatever was written to the mirror since then is newer, and is
-- kept.

-- A row of the team's table, as conversion.py makes it. A row that has vanished has only its key and the state `gone`.
-- `row_key`, `row_state` and `facts` are null under a mapping.
CREATE TYPE fencewatch.read_row AS (
    tenant_id text, operation_id text, item_operation text, state text, fence bigint, attempts int, max_attempts int,
    lease_owner text, lease_expires_at timestamptz, updated_at timestamptz, outcome_code text, payload_hash bytea,
    payload_ref text, job_type text, was_claimed boolean, version bigint, is_shared boolean, fault text,
    row_key text[], row_state text, facts jsonb, due_at timestamptz, failing_since timestamptz, failed_with text,
    xid bigint);

-- The attachment's profile or mapping.
CREATE OR REPLACE FUNCTION fencewatch.mirror_names() RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT a.names FROM fencewatch.attachment a $$;

-- When the table was first read, for keepers from before schema 30.
CREATE OR REPLACE FUNCTION fencewatch.first_read(OUT at float8, OUT xid bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT date_part('epoch', a.first_read_at), a.first_xid FROM fencewatch.attachment a $$;

-- The versions that a scan expects to find.
CREATE OR REPLACE FUNCTION fencewatch.mirrored_versions() RETURNS bigint[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(array_agg(m.version), '{}') FROM fencewatch.mirrored_row m WHERE m.is_open AND NOT m.is_shared
$$;

-- When a claim counts as stalled, unless it is renewed.
CREATE OR REPLACE FUNCTION fencewatch.stalls_at(w fencewatch.work_item) RETURNS timestamptz
LANGUAGE sql STABLE
RETURN least(w.lease_expires_at, w.claimed_at + (SELECT make_interval(secs => t.progress_seconds)
                                                   FROM fencewatch.job_type t WHERE t.name = w.job_type));

-- The rows to look up by key at the end of a scan: those whose versions the scan has not seen, those that share an
-- identity, and the claims that would have stalled while the scan ran.
CREATE OR REPLACE FUNCTION fencewatch.missed_items(versions bigint[], since timestamptz, until timestamptz)
RETURNS TABLE (item_id bigint, tenant_id text, operation_id text, item_operation text, row_key text[], row_state text,
               is_kept boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT m.item_id, m.tenant_id, m.operation_id, coalesce(m.item_operation, m.operation_id), m.row_key,
           coalesce(m.row_state,
                    (SELECT w.state FROM fencewatch.work_item w
                      WHERE (w.tenant_id, w.operation_id) = (m.tenant_id, coalesce(m.item_operation, m.operation_id)))),
           m.is_kept
      FROM (SELECT o.* FROM fencewatch.mirrored_row o JOIN unnest(versions) v ON v = o.version
             WHERE o.is_open AND o.tombstone IS NULL
             UNION
            SELECT * FROM fencewatch.mirrored_row o WHERE o.is_open AND o.is_shared
             UNION
            SELECT o.* FROM fencewatch.work_item w JOIN fencewatch.mirrored_row o USING (item_id)
             WHERE w.state = 'claimed' AND w.attempts > 0
               AND CASE WHEN w.lease_expires_at >= since THEN fencewatch.stalls_at(w) BETWEEN since AND until END) m
$$;

-- missed_items for keepers from before schema 20.
CREATE OR REPLACE FUNCTION fencewatch.missed_rows(versions bigint[], since timestamptz, until timestamptz)
RETURNS TABLE (tenant_id text, operation_id text, item_operation text, state text, is_kept boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT m.tenant_id, m.operation_id, m.item_operation, m.row_state, m.is_kept
      FROM fencewatch.missed_items(versions, since, until) m
$$;

-- One item, in the form of missed_items.
CREATE OR REPLACE FUNCTION fencewatch.mirrored_item(of_item bigint)
RETURNS TABLE (item_id bigint, tenant_id text, operation_id text, item_operation text, row_key text[], row_state text,
               is_kept boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT m.item_id, m.tenant_id, m.operation_id, coalesce(m.item_operation, m.operation_id), m.row_key,
           coalesce(m.row_state, ''), m.is_kept
      FROM fencewatch.mirrored_row m
     WHERE m.item_id = of_item
$$;

-- An item's revision: the number of changes to its row that its state and fence do not show, such as the team's own
-- UPDATE or a restore. It returns to 0 when the fence rises. An action names the revision that its user saw; the
-- default is 0.
CREATE OR REPLACE FUNCTION fencewatch.revision_of(of_item bytea) RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT m.moves::bigint
      FROM fencewatch.work_item w
      JOIN fencewatch.mirrored_row m ON m.item_id = w.item_id
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
       AND (session_user <> 'fencewatch_web' OR fencewatch.context_sees(w.tenant_digest))
$$;

-- has_twin_row for the dashboard, limited to items that the user may see.
CREATE OR REPLACE FUNCTION fencewatch.shares_identity(of_item bytea) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.has_twin_row(w.item_id)
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
       AND fencewatch.context_sees(w.tenant_digest)
$$;

-- An item's key in the team's table, and its revision.
CREATE OR REPLACE FUNCTION fencewatch.mirrored_key(of_item bytea)
RETURNS TABLE (item_id bigint, tenant_id text, operation_id text, item_operation text, revision bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT m.item_id, m.tenant_id, m.operation_id, w.operation_id, fencewatch.revision_of(of_item)
      FROM fencewatch.work_item w
      JOIN fencewatch.mirrored_row m ON m.item_id = w.item_id
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
$$;

-- Create those of the team's tenants that are new.
CREATE OR REPLACE FUNCTION fencewatch.admit_mirrored_tenants(ids text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    new_id text;
BEGIN
    FOR new_id IN SELECT DISTINCT i FROM unnest(ids) i
                   WHERE i IS NOT NULL AND NOT EXISTS (SELECT FROM fencewatch.tenant t WHERE t.tenant_id = i)
                   ORDER BY i LOOP
        PERFORM fencewatch.add_tenant(new_id, '', p[1], p[2]) FROM fencewatch.random_pads() p;
        -- An erased tenant is back, so its tombstones count for it again.
        UPDATE fencewatch.mirrored_row m SET tenant_id = new_id
         WHERE m.tombstone IS NOT NULL AND m.tenant_id = ''
           AND m.tombstone ->> 'tenant' = (SELECT fencewatch.salted(new_id, a) FROM fencewatch.attachment a);
    END LOOP;
END $$;

-- Create the job types that a column of the team's table names, up to 500. Until a file declares one, it has the
-- defaults of a foreign job type, which assume the worst. The pages say so if there are more.
CREATE OR REPLACE FUNCTION fencewatch.admit_mirrored_types(names text[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.put_foreign_type(fencewatch.undeclared_type(n.name))
      FROM (SELECT DISTINCT name FROM unnest(names) name
             WHERE name <> '' AND NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = name.name)
             ORDER BY name
             LIMIT greatest(0, 500 - (SELECT count(*) FROM fencewatch.job_type))) n;
    UPDATE fencewatch.attachment a SET has_more_job_types = true
     WHERE a.has_more_job_types IS NULL
       AND EXISTS (SELECT FROM unnest(admit_mirrored_types.names) name
                    WHERE name <> '' AND NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = name.name))
$$;

-- Store rows of the team's table. A locked item, or one with an open intent, is left to the next scan. An action that
-- holds the row's lock in the team's table passes its item as `awaited`, and so waits for the previous action on that
-- item.
CREATE OR REPLACE FUNCTION fencewatch.take_read_rows(rows jsonb, read_at timestamptz, awaited bytea) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    a fencewatch.attachment := (SELECT t FROM fencewatch.attachment t);
    given fencewatch.read_row[] := ARRAY(SELECT r FROM jsonb_populate_recordset(NULL::fencewatch.read_row, rows) r);
    new_rows fencewatch.read_row[];
    found record;
BEGIN
    IF a.only_row IS NULL THEN
        RAISE EXCEPTION 'this database mirrors no table' USING ERRCODE = 'FW002';
    END IF;
    IF a.names ? 'key' AND a.names -> 'columns' ? 'tenant_id' THEN
        given := fencewatch.with_known_tenants(given);
    END IF;
    IF a.names ? 'key' AND a.names -> 'columns' ? 'operation_id' THEN
        given := fencewatch.with_item_names(given);
    END IF;
    PERFORM FROM fencewatch.work_item w
      WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(awaited)) FOR UPDATE;
    new_rows := fencewatch.without_item(given, a);
    IF cardinality(new_rows) > 0 THEN
        -- Lock a tenant that is being erased, so that the erasure cannot end without seeing the new items.
        PERFORM FROM fencewatch.tenant t
          WHERE t.tenant_id IN (SELECT r.tenant_id FROM unnest(new_rows) r) AND t.erased_since IS NOT NULL
            FOR KEY SHARE;
        PERFORM fencewatch.admit_mirrored_tenants(array_agg(DISTINCT r.tenant_id)) FROM unnest(new_rows) r;
    END IF;
    PERFORM fencewatch.admit_mirrored_types(array_agg(DISTINCT r.job_type)) FROM unnest(given) r;
    PERFORM set_config('fencewatch.syncs', 'on', true);
    FOR found IN SELECT r, w.item AS was
                   FROM unnest(given) r
                  CROSS JOIN LATERAL (SELECT i AS item FROM fencewatch.work_item i
                                       WHERE (i.tenant_id, i.operation_id) = (r.tenant_id, r.item_operation)
                                         FOR UPDATE SKIP LOCKED) w LOOP
        PERFORM fencewatch.take_known_row(found.r, found.was, read_at, a);
        PERFORM fencewatch.take_labels(found.r, (found.was).item_id);
    END LOOP;
    IF cardinality(new_rows) > 0 THEN
        PERFORM fencewatch.take_new_rows(new_rows, read_at, a);
        PERFORM fencewatch.inherit_from_tombstones(new_rows, a);
        PERFORM fencewatch.uncount_rows(new_rows, a);
    END IF;
    PERFORM fencewatch.note_repeated_ids(given);
    PERFORM set_config('fencewatch.syncs', '', true);
END $$;

-- take_read_rows, unless the rows were read under another profile than the stored one. The lock waits for a change of
-- the profile that is under way (identities.py).
CREATE OR REPLACE FUNCTION fencewatch.take_described_rows(
    rows jsonb, read_at timestamptz, awaited bytea, described jsonb)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
BEGIN
    LOCK fencewatch.work_item IN ROW EXCLUSIVE MODE;
    PERFORM fencewatch.take_read_rows(rows, read_at, awaited) FROM fencewatch.attachment a WHERE a.names = described;
END $$;

-- The job type of a row: the one that its column names, or else the one with its prefixes.
CREATE OR REPLACE FUNCTION fencewatch.type_of_read_row(r fencewatch.read_row, a fencewatch.attachment) RETURNS text
LANGUAGE sql STABLE
RETURN CASE WHEN a.names -> 'columns' ->> 'job_type' <> ''
            THEN coalesce((SELECT t.name FROM fencewatch.job_type t WHERE t.name = r.job_type), 'legacy')
            ELSE fencewatch.type_of_row(r.operation_id, r.payload_ref) END;

-- The earliest time at which a row's claim can have begun. A claim need not set updated_at, but a claim that the last
-- scan did not show began after that scan began. The pause between scans is left out, or a new claim would look
-- stalled.
CREATE OR REPLACE FUNCTION fencewatch.claim_of_read_row(
    r fencewatch.read_row, read_at timestamptz, a fencewatch.attachment)
RETURNS timestamptz
LANGUAGE sql STABLE
RETURN CASE WHEN r.state = 'claimed'
            THEN greatest(least(r.updated_at, read_at),
                          CASE WHEN a.is_complete
                               THEN least(read_at, a.scanned_at + make_interval(secs => a.interval_seconds))
                                    - make_interval(secs => a.took_seconds) END) END;

CREATE OR REPLACE FUNCTION fencewatch.needs_operator(state text, lease_until timestamptz, clock timestamptz)
RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN state IN ('unknown', 'quarantined') OR state = 'claimed' AND (lease_until >= clock) IS NOT TRUE;

-- Since when a row without an updated_at has been claimable. A row that the first scan finds may have waited for any
-- length of time, hence -infinity.
CREATE OR REPLACE FUNCTION fencewatch.due_since(r fencewatch.read_row, read_at timestamptz, a fencewatch.attachment)
RETURNS timestamptz
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN (r.facts -> 'is_due')::boolean AND r.updated_at IS NULL
            THEN CASE WHEN a.is_complete THEN read_at ELSE '-infinity' END END;

-- When to read a row's labels (labels.sql) again, or null. A reason against a write may depend on another row, so it is
-- reread each minute. A keeper from before schema 24 sends no error kind, and one from before schema 30 does not say
-- whether a row is retrying, so those rows are due at once.
CREATE OR REPLACE FUNCTION fencewatch.relabel_time(r fencewatch.read_row) RETURNS timestamptz
LANGUAGE sql VOLATILE
RETURN CASE WHEN r.fault IS NULL OR r.failed_with IS NULL AND r.state = 'queued' AND r.attempts > 0 THEN '-infinity'
            WHEN r.facts ? 'why_not' THEN clock_timestamp() + interval '1 minute' END;

-- Create the items for these rows. A claim without a lease counts as stalled.
CREATE OR REPLACE FUNCTION fencewatch.take_new_rows(
    given fencewatch.read_row[], read_at timestamptz, a fencewatch.attachment)
RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH new_row AS MATERIALIZED (
        SELECT r.*, r AS whole, least(r.updated_at, read_at) AS seen_at,
               k.is_kept, r.failing_since IS NOT NULL AND NOT k.is_kept AS is_retrying
          FROM unnest(given) r, fencewatch.needs_operator(r.state, r.lease_expires_at, read_at) k (is_kept)),
    item AS (
        INSERT INTO fencewatch.work_item (
            tenant_id, operation_id, payload_hash, payload_ref, job_type, state, fence, attempts, max_attempts,
            lease_owner, lease_expires_at, outcome_code, updated_at, available_at, enqueued_at, claimed_at,
            foreign_claimed, effect_system, enqueue_timeline, timeline_shift, op_digest, tenant_digest,
            digest_key_version, fault, failing_since, failed_with)
        SELECT n.tenant_id, n.item_operation, n.payload_hash, n.payload_ref, fencewatch.type_of_read_row(n.whole, a),
               n.state, n.fence, n.attempts, n.max_attempts, n.lease_owner,
               CASE WHEN n.state = 'claimed' THEN coalesce(n.lease_expires_at, n.seen_at - interval '1 ms') END,
               n.outcome_code, coalesce(CASE WHEN n.facts IS NULL THEN n.updated_at END, n.seen_at),
               greatest(n.seen_at, n.due_at), n.seen_at,
               fencewatch.claim_of_read_row(n.whole, read_at, a), n.was_claimed,
               CASE WHEN n.was_claimed THEN '?' ELSE '' END, fencewatch.timeline(),
               (n.fence >> 32) - fencewatch.timeline(),
               fencewatch.item_digest(k.inner_pad, k.outer_pad, n.tenant_id, n.item_operation), t.tenant_digest,
               k.version, coalesce(n.fault, ''), CASE WHEN n.is_retrying THEN least(n.failing_since, read_at) END,
               CASE WHEN n.is_retrying THEN coalesce(nullif(n.failed_with, ''), '-') END
          FROM new_row n
          JOIN fencewatch.tenant t USING (tenant_id)
         CROSS JOIN LATERAL (SELECT * FROM fencewatch.tenant_key y WHERE y.tenant_id = n.tenant_id
                              ORDER BY y.version DESC LIMIT 1) k
        ON CONFLICT DO NOTHING
        RETURNING *),
    made AS MATERIALIZED (
        SELECT i.*, n.operation_id AS their_operation, n.version, n.is_shared, n.is_kept, n.row_key, n.row_state,
               n.facts, fencewatch.due_since(n.whole, read_at, a) AS due_at,
               fencewatch.relabel_time(n.whole) AS relabel_at,
               -- A row's xid has 32 bits, and wraps around. A view has none.
               n.row_state = 'dead' AND a.quiet_before_xid IS NOT NULL
               AND ((n.xid - a.quiet_before_xid) & 4294967295 < 2147483648) IS NOT TRUE AS is_quiet,
               -- A profile's updated_at may be the row's creation time. A row that the last scan did not list has only
               -- just run, so its settle time starts now. So may a retrying one that the first scan finds.
               greatest(n.lease_expires_at,
                        CASE WHEN n.facts IS NOT NULL AND (a.is_complete OR n.is_retrying) THEN read_at END)
               AS lease_until
          -- The planner expects one row, and would nest loops for any join that it can make an inner one.
          FROM item i FULL JOIN new_row n ON (n.tenant_id, n.item_operation) = (i.tenant_id, i.operation_id)
         WHERE num_nulls(i.item_id) = 0),
    keys AS (
        INSERT INTO fencewatch.item_key (op_digest, tenant_digest, tenant_id, operation_id)
        SELECT m.op_digest, m.tenant_digest, m.tenant_id, m.operation_id FROM made m),
    events AS (
        INSERT INTO fencewatch.work_event (item_id, tenant_digest, verb, state_after, fence, attempts, worker,
                                           outcome_code, job_type, part)
        SELECT m.item_id, m.tenant_digest, 'seen', m.state, m.fence, m.attempts, m.lease_owner, m.outcome_code,
               m.job_type, (SELECT fencewatch.open_part())
          FROM made m
         WHERE m.is_kept)
    INSERT INTO fencewatch.mirrored_row (item_id, tenant_id, operation_id, item_operation, version, fence, lease_until,
                                         is_open, is_shared, is_kept, written_at, row_key, row_state, facts, due_at,
                                         relabel_at, is_quiet)
    SELECT m.item_id, m.tenant_id, m.their_operation, nullif(m.operation_id, m.their_operation), m.version, m.fence,
           m.lease_until, m.state <> 'succeeded', m.is_shared, m.is_kept, clock_timestamp(), m.row_key, m.row_state,
           m.facts, m.due_at, m.relabel_at, m.is_quiet
      FROM made m
$$;

-- Since when a known item has been retrying, or null. An item that somebody has queued again has attempts too, and that
-- may add one. So an item that has needed an operator must first fail again.
CREATE OR REPLACE FUNCTION fencewatch.retrying_since(
    r fencewatch.read_row, m fencewatch.mirrored_row, was fencewatch.work_item, read_at timestamptz)
RETURNS timestamptz
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
SELECT CASE WHEN r.state = 'claimed' AND was.failing_since IS NOT NULL THEN was.failing_since
            WHEN r.failing_since IS NULL THEN NULL
            WHEN was.failing_since IS NOT NULL THEN was.failing_since
            WHEN NOT m.is_kept THEN least(r.failing_since, read_at)
            WHEN r.state = 'queued'
                 AND (was.state = 'claimed' OR r.attempts > was.attempts + 1
                      OR was.state = 'queued' AND CASE WHEN r.facts IS NULL THEN r.attempts > was.attempts
                                                       ELSE fencewatch.was_claimed_again(r, m) END)
            THEN read_at END
$$;

-- Bring a locked item up to date with its row. Under a profile, the fence is Fencewatch's own counter, which rises with
-- each change of the row except a heartbeat.
CREATE OR REPLACE FUNCTION fencewatch.take_known_row(
    r fencewatch.read_row, was fencewatch.work_item, read_at timestamptz, a fencewatch.attachment)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    m fencewatch.mirrored_row;
    item fencewatch.work_item := was;
    has_profile boolean := a.names ? 'key';
    is_heartbeat boolean;
    is_same_run boolean;
    went_back boolean;
    was_listed boolean;
    new_alarm text;
    ends_alarm boolean;
    first_failure timestamptz;
BEGIN
    SELECT * INTO m FROM fencewatch.mirrored_row o WHERE o.item_id = was.item_id;
    IF m.written_at >= read_at
       OR (m.version, m.is_shared) IS NOT DISTINCT FROM (r.version, r.is_shared)
          AND (has_profile AND r.payload_hash <> was.payload_hash) IS NOT TRUE   -- the payload may be in another table
          AND (r.facts -> 'payload' <> coalesce(m.facts -> 'payload', 'null')) IS NOT TRUE
       OR EXISTS (SELECT FROM fencewatch.intent i WHERE i.item_id = was.item_id) THEN
        RETURN;
    END IF;
    new_alarm := fencewatch.alarm_of(r, m, was);
    ends_alarm := CASE WHEN m.alarm = 'vanished' THEN fencewatch.is_back(r, m, was) END;
    IF has_profile THEN
        is_same_run := fencewatch.is_same_run(r, m, was);
        IF (was.closed OR m.is_decided) AND was.state IN ('succeeded', 'failed_terminal')
           AND (is_same_run OR r.state = 'gone') THEN   -- the decision stands
            UPDATE fencewatch.mirrored_row o
               SET version = r.version, is_open = r.state NOT IN ('succeeded', 'gone'), written_at = clock_timestamp(),
                   row_key = coalesce(r.row_key, o.row_key), row_state = coalesce(r.row_state, o.row_state),
                   facts = coalesce(r.facts, o.facts), is_shared = r.is_shared
             WHERE o.item_id = was.item_id;
            RETURN;
        -- This decision stands too, but open forms and verdicts become void.
        ELSIF is_same_run AND (m.is_decided OR was.closed) THEN
            r.state := 'unknown';
            r.outcome_code := was.outcome_code;
            r.fault := was.fault;
        END IF;
        is_heartbeat := (was.state = 'claimed' AND r.state = 'claimed' AND r.facts -> 'claim' = m.facts -> 'claim')
                        IS TRUE;
        went_back := r.facts #> '{fence,0}' = m.facts #> '{fence,0}'
                     AND (r.facts #>> '{fence,1}')::bigint < (m.facts #>> '{fence,1}')::bigint;
        IF r.updated_at > read_at THEN   -- a future time is that of a retry, and must not delay the settle time
            r.updated_at := read_at;
        END IF;
        r.fence := was.fence + (NOT is_heartbeat)::int;
    ELSE
        is_same_run := (r.state, r.fence) IS NOT DISTINCT FROM (was.state, was.fence);
        is_heartbeat := was.state = 'claimed'
                        AND (was.state, was.fence, was.attempts, was.lease_owner, was.payload_hash)
                            IS NOT DISTINCT FROM (r.state, r.fence, r.attempts, r.lease_owner, r.payload_hash);
        went_back := r.fence < was.fence;
    END IF;
    IF r.state = 'gone' THEN
        UPDATE fencewatch.work_item w
           SET state = 'gone', closed = false, lease_expires_at = NULL, updated_at = read_at,
               outcome_code = CASE WHEN (w.state, w.outcome_code) <> ('gone', 'unreadable') THEN w.outcome_code END
         WHERE w.tenant_id = was.tenant_id AND w.operation_id = was.operation_id
           AND w.state = was.state AND w.fence = was.fence
        RETURNING * INTO item;
    ELSE
        IF coalesce(r.failing_since, was.failing_since) IS NOT NULL THEN
            first_failure := fencewatch.retrying_since(r, m, was, read_at);
        END IF;
        UPDATE fencewatch.work_item w
           SET (payload_hash, payload_ref, state, fence, attempts, max_attempts, lease_owner, outcome_code)
             = (r.payload_hash, r.payload_ref, r.state, r.fence, r.attempts, r.max_attempts, r.lease_owner,
                r.outcome_code),
               fault = coalesce(r.fault, ''),
               job_type = fencewatch.type_of_read_row(r, a),
               lease_expires_at = CASE WHEN r.state = 'claimed'
                                       THEN coalesce(r.lease_expires_at, least(r.updated_at, read_at) - interval '1 ms')
                                  END,
               -- The settle time counts from updated_at, so a change that left the row's updated_at alone counts as
               -- made now. Under a profile, lease_until restarts the settle time instead, so a parked row keeps its
               -- age.
               updated_at = CASE WHEN r.updated_at > was.updated_at THEN r.updated_at
                                 WHEN is_heartbeat THEN was.updated_at
                                 WHEN has_profile AND is_same_run THEN least(was.updated_at, read_at)
                                 ELSE read_at END,
               available_at = greatest(least(r.updated_at, read_at), r.due_at),
               failing_since = first_failure,
               failed_with = CASE WHEN first_failure IS NOT NULL
                                  THEN coalesce(nullif(r.failed_with, ''), was.failed_with, '-') END,
               claimed_at = CASE WHEN is_heartbeat THEN was.claimed_at
                                 ELSE fencewatch.claim_of_read_row(r, read_at, a) END,
               foreign_claimed = was.foreign_claimed OR r.was_claimed,
               effect_system = CASE WHEN was.foreign_claimed OR r.was_claimed THEN '?' ELSE '' END,
               closed = was.closed AND is_same_run,
               cleared_for_attempt = NULL,
               unspent_attempts = least(was.unspent_attempts, r.attempts),
               enqueue_timeline = fencewatch.timeline(),
               timeline_shift = (r.fence >> 32) - fencewatch.timeline()
         WHERE w.tenant_id = was.tenant_id AND w.operation_id = was.operation_id
           AND w.state = was.state AND w.fence = was.fence
        RETURNING * INTO item;
    END IF;
    was_listed := m.is_kept
                  -- The pages have shown it as stalled.
                  OR was.state = 'claimed' AND fencewatch.stalls_at(was) < coalesce(a.scanned_at, '-infinity');
    m.is_kept := was_listed OR fencewatch.needs_operator(item.state, item.lease_expires_at, read_at);
    UPDATE fencewatch.mirrored_row o
       SET version = r.version, fence = item.fence,
           lease_until = CASE WHEN has_profile AND r.state <> 'claimed' THEN greatest(r.lease_expires_at, read_at,
                                   CASE WHEN m.is_decided THEN o.lease_until END)
                              ELSE coalesce(r.lease_expires_at, o.lease_until) END,
           is_open = r.state NOT IN ('succeeded', 'gone'), is_shared = r.is_shared, is_kept = m.is_kept,
           moves = CASE WHEN item.fence > was.fence THEN 0
                        WHEN is_heartbeat
                             OR was.state = 'claimed' AND item.state <> 'claimed' AND item.fence = was.fence
                        THEN o.moves
                        ELSE o.moves + 1 END,
           row_key = coalesce(r.row_key, o.row_key), row_state = coalesce(r.row_state, o.row_state),
           facts = coalesce(r.facts, o.facts),
           due_at = (SELECT CASE WHEN fencewatch.was_claimed_again(r, m) THEN since ELSE least(since, o.due_at) END
                       FROM fencewatch.due_since(r, read_at, a) since WHERE since IS NOT NULL),
           is_decided = o.is_decided AND (is_same_run OR r.state = 'gone'),
           is_quiet = o.is_quiet AND is_same_run,
           alarm = CASE WHEN ends_alarm THEN new_alarm ELSE least(o.alarm, new_alarm) END,   -- the worst sorts first
           alarm_at = CASE WHEN new_alarm IS NOT NULL THEN clock_timestamp()
                           WHEN ends_alarm IS NOT TRUE THEN o.alarm_at END,
           written_at = clock_timestamp()
     WHERE o.item_id = was.item_id;
    IF is_heartbeat THEN
        RETURN;
    END IF;
    IF m.is_kept THEN
        INSERT INTO fencewatch.work_event (item_id, tenant_digest, verb, state_before, state_after, fence, attempts,
                                           worker, outcome_code, job_type, part, detail)
        VALUES (item.item_id, item.tenant_digest, 'seen', was.state, item.state, item.fence, item.attempts,
                item.lease_owner, item.outcome_code, item.job_type, fencewatch.open_part(),
                CASE WHEN item.payload_hash <> was.payload_hash AND was.outcome_code IS DISTINCT FROM 'unreadable'
                          OR r.facts -> 'payload' <> m.facts -> 'payload'
                     THEN '{"payload_changed": true}'::jsonb END);
    END IF;
    PERFORM fencewatch.void_for_row(item);
    -- It may have run again, or be about to. A reconcile counts for an unknown item, and a claimed one will change.
    IF was_listed AND is_same_run IS NOT TRUE AND item.state NOT IN ('claimed', 'unknown')
       AND NOT (item.state = 'gone' AND was.state IN ('succeeded', 'failed_terminal')) THEN
        PERFORM fencewatch.request_recount(item);
    END IF;
    IF went_back AND m.version IS NOT NULL AND NOT m.is_shared AND NOT r.is_shared THEN
        PERFORM fencewatch.suspend_mirror('the fence of a row went back');
    END IF;
END $$;

-- Remove the items that never needed an operator, and are no longer listed: those with these keys, and all finished
-- ones but the newest 200, at which somebody may still be looking. An item that a search has opened stays for its time.
CREATE OR REPLACE FUNCTION fencewatch.drop_passed(tenants text[], operations text[], read_at timestamptz) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    PERFORM set_config('fencewatch.syncs', 'on', true);
    WITH named (tenant_id, operation_id) AS (
        SELECT * FROM unnest(tenants, operations)
         UNION
        (SELECT m.tenant_id, coalesce(m.item_operation, m.operation_id) FROM fencewatch.mirrored_row m
          WHERE NOT m.is_open AND NOT m.is_kept AND m.opened_until IS NULL
          ORDER BY m.written_at DESC
         OFFSET 200)
         UNION
        SELECT m.tenant_id, coalesce(m.item_operation, m.operation_id) FROM fencewatch.mirrored_row m
         WHERE (NOT m.is_open OR m.row_state = 'failed_terminal') AND NOT m.is_kept AND m.opened_until < read_at),
    locked AS MATERIALIZED (
        SELECT w.item_id, w.tenant_id, w.operation_id, w.op_digest
          FROM named n
         CROSS JOIN LATERAL (SELECT * FROM fencewatch.work_item i
                              WHERE (i.tenant_id, i.operation_id) = (n.tenant_id, n.operation_id)
                                FOR UPDATE SKIP LOCKED) w),
    passed AS (
        DELETE FROM fencewatch.mirrored_row m USING locked l
         WHERE m.item_id = l.item_id AND NOT m.is_kept AND m.written_at < read_at
           AND (m.opened_until >= read_at) IS NOT TRUE
        RETURNING l.*),
    keys AS (
        DELETE FROM fencewatch.item_key k USING passed p WHERE k.op_digest = p.op_digest)
    DELETE FROM fencewatch.work_item w USING passed p
     WHERE (w.tenant_id, w.operation_id) = (p.tenant_id, p.operation_id);
    PERFORM set_config('fencewatch.syncs', '', true);
END $$;

-- Store the status of a scan, and its counts by tenant, state, flaw and job type. Of the states in `cut`, the rows that
-- the mirror lacks are counted as `unlisted`; only keepers from before schema 30 name `dead` there. A partial scan
-- never replaces a complete one, nor an older scan a newer one.
CREATE OR REPLACE FUNCTION fencewatch.take_scan(status jsonb, counts jsonb, cut text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    s fencewatch.attachment := jsonb_populate_record(NULL::fencewatch.attachment, status);
BEGIN
    UPDATE fencewatch.attachment a
       SET (table_name, absent, hides_rows, has_index, index_statement, scanned_at, lag_seconds, took_seconds, share,
            is_complete, fault, doubts)
         = (s.table_name, s.absent, s.hides_rows, s.has_index, s.index_statement, s.scanned_at, s.lag_seconds,
            s.took_seconds, s.share, s.is_complete, '', coalesce(s.doubts, '{}')),
           read_only = CASE WHEN a.is_temporary THEN a.read_only ELSE s.read_only END
     WHERE (s.is_complete OR NOT a.is_complete)
       AND (a.scanned_at > s.scanned_at + make_interval(secs => s.lag_seconds)
            AND a.scanned_at < clock_timestamp()) IS NOT TRUE;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    PERFORM fencewatch.admit_mirrored_tenants(ARRAY(SELECT c ->> 'tenant_id' FROM jsonb_array_elements(counts) c));
    PERFORM fencewatch.admit_mirrored_types(   -- old rows must not use up the job types
        ARRAY(SELECT c ->> 'job_type' FROM jsonb_array_elements(counts) c WHERE c ->> 'flaw' <> 'old'));
    DELETE FROM fencewatch.mirror_count;
    WITH counted AS MATERIALIZED (
        SELECT t.tenant_digest, c.state, c.flaw, c.items, c.oldest_at,
               CASE WHEN c.job_type IS NULL OR c.flaw = 'old' THEN c.job_type
                    ELSE coalesce(j.name, 'legacy') END AS job_type
          FROM jsonb_to_recordset(counts) AS c (tenant_id text, state text, flaw text, items bigint,
                                                oldest_at timestamptz, job_type text)
          LEFT JOIN fencewatch.tenant t USING (tenant_id)
          LEFT JOIN fencewatch.job_type j ON j.name = c.job_type)
    INSERT INTO fencewatch.mirror_count (tenant_digest, state, flaw, items, oldest_at, job_type)
    SELECT * FROM counted c WHERE c.flaw <> ''
     UNION ALL
    SELECT t.tenant_digest, 'queued', 'overdue', count(*), min(nullif(m.due_at, '-infinity')), NULL
      FROM fencewatch.mirrored_row m JOIN fencewatch.tenant t USING (tenant_id)
     WHERE m.due_at < s.scanned_at - interval '300 seconds'
     GROUP BY t.tenant_digest
     UNION ALL
    SELECT u.tenant_digest, u.state, 'unlisted', sum(u.items), min(u.oldest_at), NULL
      FROM (SELECT c.tenant_digest, c.state, c.items, c.oldest_at FROM counted c
             WHERE c.state = ANY (cut) AND c.flaw NOT IN ('unmapped', 'no_key')
             UNION ALL
            SELECT w.tenant_digest, w.state, -1, NULL FROM fencewatch.work_item w
             WHERE w.state = 'queued' AND 'queued' = ANY (cut)
             UNION ALL
            SELECT w.tenant_digest, w.state, -1, NULL FROM fencewatch.work_item w
             WHERE w.state = 'failed_terminal' AND 'failed_terminal' = ANY (cut)
               AND (w.closed OR NOT w.closed)   -- always true, but lets the planner use the index for each value
               AND (SELECT m.is_open AND coalesce(m.row_state, w.state) = w.state FROM fencewatch.mirrored_row m
                     WHERE m.item_id = w.item_id)
             UNION ALL
            SELECT t.tenant_digest, m.row_state, -1, NULL
              FROM fencewatch.mirrored_row m JOIN fencewatch.tenant t USING (tenant_id)
             WHERE m.row_state = 'dead' AND m.is_open AND 'dead' = ANY (cut)
             UNION ALL
            SELECT t.tenant_digest, m.row_state, -1, NULL
              FROM fencewatch.mirrored_row m JOIN fencewatch.tenant t USING (tenant_id)
             WHERE m.tombstone IS NOT NULL AND m.row_state = 'failed_terminal' AND m.is_open
               AND 'failed_terminal' = ANY (cut)) u
     GROUP BY u.tenant_digest, u.state
    HAVING sum(u.items) > 0;
END $$;

-- Store which database the scans read, and the interval between them.
CREATE OR REPLACE FUNCTION fencewatch.take_scanner(of_database text, seconds int) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.attachment a SET database_name = of_database, interval_seconds = seconds
     WHERE (a.database_name, a.interval_seconds) <> (of_database, seconds)
$$;

-- True while a batch is under way, and for a minute after an action on an item. Scans then ignore their interval.
CREATE OR REPLACE FUNCTION fencewatch.is_scan_awaited() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.batch b
                    WHERE b.stage NOT IN ('preview', 'asked', 'ended') AND b.due_at IS NOT NULL
                      AND fencewatch.suspension() IS NULL)
        OR EXISTS (SELECT FROM fencewatch.audit_entry e
                    WHERE e.at > (SELECT clock_timestamp()) - interval '1 minute' AND e.op_digest IS NOT NULL)
$$;

-- Store why the table cannot be read. If the mapping no longer fits it, no action is offered either.
CREATE OR REPLACE FUNCTION fencewatch.take_fault(cause text, stops_actions boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.attachment a
       SET fault = cause, read_only = CASE WHEN stops_actions AND NOT a.is_temporary THEN cause ELSE a.read_only END
$$;

-- Store why an action has found the table read-only, before the next scan does.
CREATE OR REPLACE FUNCTION fencewatch.take_read_only(cause text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s'
AS $$ UPDATE fencewatch.attachment a SET read_only = cause WHERE NOT a.is_temporary AND cause <> '' $$;

-- Refresh the planner's statistics after many new rows. Autovacuum would come a minute later.
CREATE OR REPLACE FUNCTION fencewatch.analyze_mirror() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET default_statistics_target = 10 AS $$
BEGIN
    IF EXISTS (SELECT FROM fencewatch.attachment) THEN
        ANALYZE (SKIP_LOCKED) fencewatch.work_item, fencewatch.item_key, fencewatch.mirrored_row, fencewatch.tenant,
            fencewatch.tenant_key;
    END IF;
END $$;

ALTER TABLE mirrored_row ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE mirror_count ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON mirrored_row TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON mirror_count TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY web_by_context ON mirror_count FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON mirror_count, attachment TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.revision_of TO fencewatch_web, fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.shares_identity TO fencewatch_web;
GRANT SELECT (scanned_at) ON attachment TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION
    fencewatch.mirror_names, fencewatch.mirrored_versions, fencewatch.missed_rows, fencewatch.mirrored_key,
    fencewatch.take_read_rows, fencewatch.drop_passed, fencewatch.take_scan, fencewatch.take_fault,
    fencewatch.take_read_only, fencewatch.analyze_mirror, fencewatch.first_read, fencewatch.missed_items,
    fencewatch.mirrored_item, fencewatch.take_described_rows, fencewatch.take_scanner, fencewatch.is_scan_awaited
    TO fencewatch_keeper;
