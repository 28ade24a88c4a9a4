-- The dispatcher for all operator actions. fencewatch.act checks the user's permission, the idempotency token and the
-- reason, then calls the action's own function, which holds its precondition and its UPDATE. The result is applied,
-- changed, refused or busy, with a reason code. Refusals do not raise, as that would roll back their audit entry.
--
-- fencewatch.verbs() is generated from workitems/verbs. To add an action, declare it there and write its function here.

-- An action request, from a form or a command. Each action's function takes one and returns it with the result.
CREATE TYPE fencewatch.press AS (
    verb        text,
    item        bytea,     -- the item's digest; null if the action is not on an item
    seen_state  text,      -- the item as the user saw it
    seen_fence  bigint,
    subject     text,      -- a job type, a field to reveal, or the action that needs a second approver
    given       jsonb,     -- the action's other inputs
    body        bytea,     -- a new payload
    why         text,
    proof       text,      -- evidence
    token       uuid,      -- the idempotency token; null if missing, or if it stores another result
    batch       uuid,      -- the batch that performs the action, or that the action is on
    person      bigint,
    tenant      bytea,     -- the subject's tenant, if the user can see it
    tenants     bytea[],   -- for a cause: the tenants that have its items, among those where the user may act
    job_type    text,
    other       bigint,    -- the requester, when this is a decision on a request
    details     jsonb,     -- the subject's description for the audit log
    is_fit      boolean,   -- the reason contains no raw id, so the audit log may store it
    outcome     text,      -- null: not decided yet
    because     text,
    error       text,      -- the message of the database rule that the action has broken
    state_now   text,
    fence_now   bigint,
    is_repeated boolean);  -- the token was used before, and this is its first result

-- Perform an action. The parameters are the input fields of fencewatch.press.
CREATE OR REPLACE FUNCTION fencewatch.act(
    of_verb text, of_item bytea, seen_state text, seen_fence bigint, of_subject text, given jsonb, body bytea,
    why text, proof text, of_token uuid, of_batch uuid,
    OUT outcome text, OUT because text, OUT state_now text, OUT fence_now bigint, OUT repeated boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
    press fencewatch.press;
    takes_item boolean;
    takes_reason boolean;
BEGIN
    SELECT v.on_item OR v.verb IN ('request', 'close_double'), v.takes_reason
      INTO takes_item, takes_reason
      FROM fencewatch.verbs() v
     WHERE v.verb = of_verb;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'there is no such verb' USING ERRCODE = 'FW002';
    END IF;
    press.verb := of_verb;
    -- The item's tenant and job type decide whose rights count. So a verb about a whole job type must get none.
    press.item := CASE WHEN takes_item THEN of_item END;
    press.seen_state := left(seen_state, 40);
    press.seen_fence := seen_fence;
    press.subject := of_subject;
    press.given := coalesce(given, '{}');
    press.body := body;
    press.why := CASE WHEN takes_reason THEN why END;   -- the log gets no text that nobody asked for
    press.proof := proof;
    press.token := of_token;
    press.batch := of_batch;
    press := fencewatch.with_subject(press);
    BEGIN
        press := fencewatch.open_press(press);
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN   -- a request with the same token is under way
        press.token := NULL;
        press.outcome := 'busy';
        press.because := 'locked';
    END;
    IF press.outcome IS NULL THEN   -- outside that block, so that an item of a batch takes only one subtransaction
        press := fencewatch.carry_out_as_seen(press);
    END IF;
    IF NOT press.is_repeated THEN
        press := fencewatch.close_press(press);
    END IF;
    outcome := press.outcome;
    because := press.because;
    state_now := press.state_now;
    fence_now := press.fence_now;
    repeated := press.is_repeated;
END $$;

-- An item's current state, from the work table or the archive. This role may not read all of fencewatch.items().
CREATE OR REPLACE FUNCTION fencewatch.item_now(of_item bytea)
RETURNS TABLE (tenant_digest bytea, job_type text, state text, fence bigint)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT w.tenant_digest, w.job_type, w.state, w.fence
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
     UNION ALL
    SELECT a.tenant_digest, a.job_type, a.state, a.fence FROM fencewatch.archived_item a WHERE a.op_digest = of_item;
END;

-- The alarms that a request to acknowledge names: each one's item, and when it was raised.
CREATE OR REPLACE FUNCTION fencewatch.seen_alarms(press fencewatch.press)
RETURNS TABLE (op_digest bytea, at timestamptz)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT decode(s.key, 'hex'), s.value::timestamptz FROM jsonb_each_text((press.given ->> 'alarms')::jsonb) s
$$;

-- Fill in the request's user and subject. Row-level security limits this role to the signed context's tenants, so
-- another tenant's item looks like a missing one.
CREATE OR REPLACE FUNCTION fencewatch.with_subject(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    named bytea;
BEGIN
    press.person := fencewatch.context_user();
    press.is_repeated := false;
    press.is_fit := false;
    IF (SELECT v.on_batch FROM fencewatch.verbs() v WHERE v.verb = press.verb) THEN
        press := fencewatch.with_batch(press);
    END IF;
    -- Only a verdict needs evidence. The verdict that nobody can tell needs none, since there is nothing to show.
    press.proof := CASE WHEN press.verb = 'verdict'
                             OR press.verb IN ('request', 'start_batch') AND press.subject = 'verdict'
                             OR press.verb = 'start_batch' AND press.subject = 'approve' AND press.given ? 'verdict'
                        THEN CASE WHEN press.given ->> 'verdict' <> 'cannot_tell' OR press.proof ~ '\S'
                                  THEN coalesce(press.proof, '') END END;
    IF press.verb IN ('agree', 'decline', 'withdraw') THEN
        press := fencewatch.with_request(press);
    ELSIF press.verb = 'see_to' THEN
        -- A message without a job type belongs to every team. The log names no tenant that the person does not see.
        named := decode(press.given ->> 'tenant', 'hex');
        press.tenant := CASE WHEN fencewatch.context_sees(named) THEN named END;
        press.job_type := press.subject;
    ELSIF press.verb IN ('hold', 'release_hold') AND press.given ? 'tenant' THEN
        named := decode(press.given ->> 'tenant', 'hex');
        press.tenant := CASE WHEN named = ANY (fencewatch.context_tenants() || fencewatch.tenants_open_to(press.verb))
                             THEN named END;
        press.because := CASE WHEN press.tenant IS NOT NULL THEN NULL
                              WHEN fencewatch.person_may(press.verb, NULL) THEN 'no_such_tenant'
                              ELSE 'not_permitted' END;
    ELSIF press.verb IN ('take', 'assign', 'leave') THEN
        press := fencewatch.with_cause(press);
    ELSIF press.verb IN ('bring_in', 'write_off') OR press.verb = 'acknowledge' AND press.given ? 'vanished_until' THEN
        -- These apply to each tenant in which the user has the permission.
        press.tenant := CASE WHEN NOT fencewatch.person_may(press.verb, NULL)
                             THEN (fencewatch.tenants_open_to(press.verb))[1] END;
    ELSIF press.verb = 'acknowledge' THEN   -- a tenant in which the user lacks the permission refuses it all
        press.tenant := (SELECT w.tenant_digest FROM fencewatch.seen_alarms(press) s, fencewatch.item_now(s.op_digest) w
                          GROUP BY 1 ORDER BY fencewatch.not_theirs(press.verb, w.tenant_digest, NULL), 1 LIMIT 1);
        press.because := CASE WHEN press.tenant IS NULL THEN 'no_such_item' END;
    END IF;
    IF press.item IS NOT NULL THEN
        SELECT w.tenant_digest, w.job_type, w.state, w.fence
          INTO press.tenant, press.job_type, press.state_now, press.fence_now
          FROM fencewatch.item_now(press.item) w;
    END IF;
    IF press.person IS NULL
       OR press.tenant IS NULL
          AND (press.item IS NOT NULL OR (SELECT v.on_item FROM fencewatch.verbs() v WHERE v.verb = press.verb)) THEN
        press.because := coalesce(press.because, 'no_such_item');
    END IF;
END $$;

-- Check the user's permission and the idempotency token. The outcome stays null if the action may proceed.
CREATE OR REPLACE FUNCTION fencewatch.open_press(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    right_to text := CASE WHEN press.verb IN ('request', 'agree', 'decline') THEN press.subject
                          WHEN press.verb = 'withdraw' THEN 'search'
                          ELSE press.verb END;
    is_in_batch boolean := press.item IS NOT NULL AND press.batch IS NOT NULL;
BEGIN
    press.because := coalesce(press.because,
                              CASE WHEN (SELECT v.on_batch FROM fencewatch.verbs() v WHERE v.verb = press.verb)
                                   THEN fencewatch.batch_not_theirs(press.verb, press.batch, press.person)
                                   ELSE fencewatch.not_theirs_in(press.seen_state, right_to, press.tenant,
                                                                 press.job_type) END,
                              -- A batch stores its item's result in the same transaction, and so repeats nothing.
                              CASE WHEN press.token IS NULL AND NOT is_in_batch THEN 'token_missing' END);
    IF press.because IS NOT NULL THEN
        press.token := NULL;
    ELSE
        IF press.token IS NOT NULL THEN
            press := fencewatch.take_token(press);
        END IF;
        IF press.is_repeated THEN
            RETURN;
        END IF;
        press.because := coalesce(press.because, fencewatch.press_sign_in_fault(press),
                                  -- A batch's texts are checked once, at its start.
                                  CASE WHEN NOT is_in_batch THEN fencewatch.text_fault(press) END,
                                  -- verbs on one item are refused by fencewatch.standing_refusal
                                  CASE WHEN press.verb IN ('request', 'agree', 'start_batch', 'agree_to_batch',
                                                           'resume_batch', 'prove')
                                            AND fencewatch.suspension() IS NOT NULL THEN 'suspended' END);
    END IF;
    IF press.because IS NOT NULL THEN
        press.outcome := 'refused';
        RETURN;
    END IF;
    press.is_fit := true;
    press.details := CASE WHEN press.verb IN ('hold', 'release_hold', 'confirm', 'prove', 'cut_over', 'switch_back')
                           THEN jsonb_build_object('of', press.subject)
                          WHEN press.verb = 'reveal' THEN jsonb_build_object('field', left(press.subject, 40))
                          ELSE press.details END;
END $$;

-- Claim the idempotency token. A repeat with the same input gets the first result; with other input it is refused. A
-- concurrent request with the same token waits.
CREATE OR REPLACE FUNCTION fencewatch.take_token(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    named text := left(press.subject, 200);
    input bytea := sha256(convert_to(concat_ws(E'\x01', coalesce(press.why, ''), press.given::text,
                                               coalesce(press.proof, ''), encode(sha256(press.body), 'hex')), 'UTF8'));
    earlier fencewatch.action_token;
BEGIN
    INSERT INTO fencewatch.action_token (
        token, user_id, verb, op_digest, subject, seen_state, seen_fence, input_hash)
    VALUES (press.token, press.person, press.verb, press.item, named, press.seen_state, press.seen_fence, input)
    ON CONFLICT (token) DO NOTHING;
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT * INTO earlier
      FROM fencewatch.action_token k
     WHERE k.token = press.token
       AND k.verb = press.verb
       AND k.op_digest IS NOT DISTINCT FROM press.item
       AND k.subject IS NOT DISTINCT FROM named
       AND k.seen_state IS NOT DISTINCT FROM press.seen_state
       AND k.seen_fence IS NOT DISTINCT FROM press.seen_fence
       AND k.input_hash = input
       AND k.outcome IS NOT NULL;
    press.is_repeated := FOUND;
    press.token := NULL;   -- the first answer stays
    IF FOUND THEN
        press.outcome := earlier.outcome;
        press.because := earlier.because;
        press.state_now := earlier.state_now;
        press.fence_now := earlier.fence_now;
    ELSE
        press.because := 'token_reused';
    END IF;
END $$;

-- The refusal code for an invalid reason, evidence or outcome code, or null.
CREATE OR REPLACE FUNCTION fencewatch.text_fault(press fencewatch.press) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(
               CASE WHEN (SELECT v.takes_reason FROM fencewatch.verbs() v WHERE v.verb = press.verb)
                    THEN fencewatch.reason_fault(press.why, a.items) END,
               CASE WHEN press.proof !~ '\S' OR char_length(press.proof) > 8000 THEN 'evidence_missing'
                    -- Earlier releases have this code for a batch's evidence.
                    WHEN fencewatch.names_an_item(press.proof, a.items)
                    THEN CASE press.verb WHEN 'start_batch' THEN 'reason_names_the_item'
                                         ELSE 'evidence_names_the_item' END
                    WHEN fencewatch.names_an_item(press.given ->> 'outcome_code') THEN 'outcome_code_unfit' END)
      FROM (SELECT CASE WHEN press.verb IN ('start_batch', 'agree_to_batch', 'decline_batch')
                        THEN fencewatch.items_of_batch(press.batch)
                        WHEN press.verb = 'acknowledge'
                        THEN ARRAY(SELECT s.op_digest FROM fencewatch.seen_alarms(press) s)
                        ELSE ARRAY[press.item] END
            OFFSET 0) a (items)
$$;

-- Call the action's function. Its name comes from fencewatch.verbs(), never from user input. Audit triggers read the
-- action and reason from the setting fencewatch.action.
CREATE OR REPLACE FUNCTION fencewatch.carry_out(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    call text;
    about jsonb := CASE press.verb WHEN 'verdict' THEN jsonb_build_object('verdict', press.given ->> 'verdict')
                                   WHEN 'approve' THEN fencewatch.about_approval(press.job_type) END;
BEGIN
    PERFORM set_config('fencewatch.action', jsonb_strip_nulls(jsonb_build_object(
        'verb', press.verb, 'why', press.why, 'proof', press.proof, 'batch', press.batch,
        'subject', about, 'detail', about))::text, true);
    SELECT format('SELECT * FROM fencewatch.%I($1)', v.verb) INTO STRICT call
      FROM fencewatch.verbs() v
     WHERE v.verb = press.verb;
    EXECUTE call INTO press USING press;
EXCEPTION
    WHEN SQLSTATE 'FW002' THEN   -- its precondition may have ended while it waited for the item: close_press checks
        press.error := SQLERRM;
    WHEN SQLSTATE 'FW001' THEN   -- its tenant takes no new work
        press.outcome := 'refused';
        press.because := 'tenant_closed';
    -- FW006: its tenant is being handed over to another database.
    WHEN lock_not_available OR deadlock_detected OR SQLSTATE 'FW006' THEN
        press.outcome := 'busy';
        press.because := 'locked';
    WHEN SQLSTATE 'FW004' THEN   -- the verb takes back what it wrote; the message is the short reason
        press.outcome := 'refused';
        press.because := SQLERRM;
END $$;

-- Add keys to the subject of the audit entry that the running action's write will get.
CREATE OR REPLACE FUNCTION fencewatch.add_to_subject(more jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    action jsonb := current_setting('fencewatch.action');
BEGIN
    IF more <> '{}' THEN
        action := action || jsonb_build_object('subject', coalesce(nullif(action -> 'subject', 'null'), '{}') || more);
        PERFORM set_config('fencewatch.action', action::text, true);
    END IF;
END $$;

-- Finish the request: audit the result and store it with the token. A null outcome means that the action changed no
-- row. It becomes `changed` if its subject is no longer as the user saw it, and otherwise `refused`. A refusal without
-- a reason is a bug, which the warning FW007 reports to the calling process (conf/internal_errors.py).
CREATE OR REPLACE FUNCTION fencewatch.close_press(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('fencewatch.action', '', true);
    IF press.outcome IS DISTINCT FROM 'applied' AND press.item IS NOT NULL THEN
        SELECT w.state, w.fence INTO press.state_now, press.fence_now
          FROM fencewatch.item_now(press.item) w;
    END IF;
    IF press.outcome IS NULL THEN
        press.outcome := 'refused';
        press.because := coalesce(press.because, CASE
            -- An action on a job type, a cause or a batch compares its subject in its own write.
            WHEN press.item IS NULL THEN CASE WHEN press.error IS NULL THEN 'changed_meanwhile' END
            WHEN (press.state_now, press.fence_now) IS DISTINCT FROM (press.seen_state, press.seen_fence)
            THEN 'changed_meanwhile'
            ELSE fencewatch.refusal(press.verb, press.item) END);
        IF press.because IS NULL THEN
            press.because := 'action_failed';
            RAISE WARNING 'the action % failed for no known reason: %', press.verb,
                coalesce(press.error, 'it changed no row') USING ERRCODE = 'FW007';
        END IF;
    END IF;
    IF press.outcome = 'refused' THEN   -- for a mirrored item, fencewatch.refusal also says what its row has met
        press.outcome := CASE WHEN press.because IN ('locked', 'unreachable', 'unconfirmed') THEN 'busy'
                              WHEN press.because = 'changed_meanwhile' THEN 'changed'
                              ELSE 'refused' END;
    END IF;
    -- These are no results yet: see last_lookup.sql and last_check.sql.
    IF (press.because = 'lookup_runs' OR press.because = 'check_runs' AND press.outcome = 'busy') IS NOT TRUE THEN
        press := fencewatch.with_lookup_answer(press);
        PERFORM fencewatch.enter_press(press);
    END IF;
    IF press.outcome = 'busy' OR press.because = 'sign_in_not_recent' THEN   -- the form may be sent again
        DELETE FROM fencewatch.action_token k WHERE k.token = press.token;
    ELSIF press.token IS NOT NULL THEN
        UPDATE fencewatch.action_token k
           SET outcome = press.outcome, because = press.because,
               state_now = press.state_now, fence_now = press.fence_now
         WHERE k.token = press.token;
    END IF;
END $$;

-- Write the request's audit entry, unless a trigger or the action itself already has.
CREATE OR REPLACE FUNCTION fencewatch.enter_press(press fencewatch.press) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    was_applied boolean := press.outcome = 'applied';
    may_hold_text boolean := press.is_fit AND press.because IS DISTINCT FROM 'reason_names_the_item';
BEGIN
    IF was_applied AND (SELECT v.has_trigger OR v.verb IN ('acknowledge', 'bring_in', 'write_off')
                          FROM fencewatch.verbs() v
                         WHERE v.verb = press.verb) THEN
        RETURN;
    END IF;
    PERFORM fencewatch.enter(
        press.verb, press.outcome, press.because, t.tenant, press.item,
        was_state => coalesce(press.seen_state, press.state_now),
        is_state => CASE WHEN was_applied THEN press.state_now END,
        was_fence => coalesce(press.seen_fence, press.fence_now),
        is_fence => CASE WHEN was_applied THEN press.fence_now END,
        of_subject => press.details,
        why => CASE WHEN may_hold_text THEN press.why END,
        proof => CASE WHEN may_hold_text AND was_applied THEN coalesce(press.proof, '') ELSE '' END,
        other_person => coalesce(press.other, (SELECT r.requested_by FROM fencewatch.agreed(press.verb, press.item) r)),
        of_batch => press.batch)
       FROM unnest(CASE WHEN press.verb IN ('take', 'assign', 'leave') THEN fencewatch.tenants_to_log(press)
                        ELSE ARRAY[press.tenant] END) t (tenant);
END $$;

-- The dashboard may call only fencewatch.act, which runs as fencewatch_actions. That role's privileges and row-level
-- security therefore bind every action.
ALTER TABLE action_token ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY actions_own ON action_token TO fencewatch_actions
    USING (user_id = (SELECT fencewatch.context_user()))
    WITH CHECK (user_id = (SELECT fencewatch.context_user()));
CREATE POLICY web_own ON action_token FOR SELECT TO fencewatch_web
    USING (user_id = (SELECT fencewatch.context_user()));
GRANT SELECT, INSERT, UPDATE, DELETE ON action_token TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.context_sees, fencewatch.with_subject, fencewatch.open_press, fencewatch.take_token,
    fencewatch.text_fault, fencewatch.carry_out, fencewatch.add_to_subject, fencewatch.close_press,
    fencewatch.enter_press, fencewatch.item_now, fencewatch.seen_alarms
    TO fencewatch_actions;
-- The guard trigger runs with the writer's privileges, and must look up which columns an action may change.
GRANT EXECUTE ON FUNCTION fencewatch.verbs TO fencewatch_actions, fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.act TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.act OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
