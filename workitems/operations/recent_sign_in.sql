-- A job type can demand a recent sign-in for every action on its items. The time of the sign-in is in the setting
-- fencewatch.signed_in, as `epoch seconds|hmac`. The HMAC also covers the user, expiry and pid of the signed context,
-- so it is valid for no longer and nowhere else. Tokens and earlier releases set none, and are refused.

-- Return the message that is signed for this time under the current context, or null without a context.
CREATE OR REPLACE FUNCTION fencewatch.sign_in_message(at text) RETURNS bytea
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT convert_to('signed in|' || c.parts[2] || '|' || c.parts[5] || '|' || c.parts[6] || '|' || at, 'UTF8')
      FROM fencewatch.context_parts() c (parts)
$$;

-- Return 'sign_in_not_recent' unless the context's user signed in within this many seconds. Null demands nothing.
CREATE OR REPLACE FUNCTION fencewatch.sign_in_fault(seconds int) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET debug_print_plan = off AS $$
DECLARE
    parts text[];
BEGIN
    IF seconds IS NULL THEN
        RETURN NULL;
    END IF;
    parts := regexp_match(current_setting('fencewatch.signed_in', true), '^([0-9]{1,12})\|([0-9a-f]{64})$');
    IF parts[1]::bigint + seconds >= extract(epoch FROM clock_timestamp())
       AND EXISTS (SELECT FROM fencewatch.context_key k
                    WHERE k.retired_at IS NULL
                      AND sha256(decode(parts[2], 'hex')) = sha256(fencewatch.keyed_digest(
                              k.inner_pad, k.outer_pad, fencewatch.sign_in_message(parts[1])))) THEN
        RETURN NULL;
    END IF;
    RETURN 'sign_in_not_recent';
END $$;

-- The same for an action. Whatever only stops something needs no recent sign-in.
CREATE OR REPLACE FUNCTION fencewatch.press_sign_in_fault(press fencewatch.press) RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.sign_in_fault(min(t.recent_sign_in_seconds))
      FROM fencewatch.job_type t
     WHERE t.recent_sign_in_seconds IS NOT NULL
       AND CASE WHEN press.item IS NOT NULL THEN t.name = press.job_type AND press.verb NOT IN ('decline', 'withdraw')
                WHEN press.verb IN ('start_batch', 'agree_to_batch', 'resume_batch')
                THEN EXISTS (SELECT FROM fencewatch.batch_item i WHERE i.batch_id = press.batch AND i.job_type = t.name)
                WHEN press.verb = 'acknowledge' AND press.given ? 'vanished_until'
                THEN t.name IN (SELECT a.job_type
                                  FROM fencewatch.alarms(fencewatch.tenants_open_to(press.verb), '{vanished}',
                                                         (press.given ->> 'vanished_until')::timestamptz, NULL) a)
                WHEN press.verb = 'acknowledge'
                THEN t.name IN (SELECT w.job_type
                                  FROM fencewatch.seen_alarms(press) s, fencewatch.item_now(s.op_digest) w
                                 WHERE fencewatch.context_sees(w.tenant_digest))
           END
$$;

-- Let the batch runner pass, after stand_in: the user's sign-in was checked when the batch started.
CREATE OR REPLACE FUNCTION fencewatch.stand_in_signed_in() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT set_config('fencewatch.signed_in', c.parts[5] || '|' || encode(fencewatch.keyed_digest(
               k.inner_pad, k.outer_pad, fencewatch.sign_in_message(c.parts[5])), 'hex'), true)
      FROM fencewatch.context_parts() c (parts), fencewatch.context_key k
     WHERE k.retired_at IS NULL
     ORDER BY k.version DESC
     LIMIT 1
$$;

GRANT EXECUTE ON FUNCTION fencewatch.press_sign_in_fault TO fencewatch_actions;
