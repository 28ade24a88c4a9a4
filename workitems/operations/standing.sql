-- The preconditions and permissions of actions on an item, shared by the actions, the guard trigger and the dashboard.

-- The time after which no earlier call can still be in flight: the settle time after the latest of the effect stamp,
-- the end of the last claim, and the lease of a claim that a user ended. A claim lost in a failover is assumed to
-- predate the current timeline's first run. A mirrored row adds its last lease, and the last restore of its table.
-- Leases count only until a user confirms that their workers have exited (worker_exits.sql).
CREATE OR REPLACE FUNCTION fencewatch.settles_at(item fencewatch.work_item, settle_seconds int) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN   -- PL/pgSQL keeps the plan over all parts of the history
    RETURN greatest(item.effect_at, item.updated_at,
                    (SELECT greatest(m.lease_until, a.restored_at) FROM fencewatch.attachment a
                       JOIN fencewatch.mirrored_row m ON m.item_id = item.item_id),
                    (SELECT max((e.detail ->> 'lease_until')::timestamptz) FROM fencewatch.work_event e
                      WHERE e.item_id = item.item_id AND e.verb IN ('revoke', 'abandon')
                        AND NOT EXISTS (SELECT FROM fencewatch.work_event x
                                         WHERE x.item_id = item.item_id AND x.event_id > e.event_id
                                           AND x.verb = 'confirm_exit')),
                    (SELECT min(r.started_at) FROM fencewatch.reconcile_run r
                      WHERE r.item_id = item.item_id
                        AND r.started_at >= item.updated_at
                        AND NOT r.by_person
                        AND (r.fence >> 32) - item.timeline_shift = fencewatch.timeline()
                        AND (item.enqueue_timeline < 0   -- a failover of the server that it came from
                             OR fencewatch.may_be_lost(coalesce((item.stamping_fence >> 32) - item.timeline_shift,
                                                                item.enqueue_timeline),
                                                       fencewatch.timeline()))))
           + make_interval(secs => settle_seconds);
END $$;

-- The refusal code for an action on an item now, including two-person approval; null if allowed. VOLATILE, so that
-- inside an UPDATE it sees concurrent commits.
CREATE OR REPLACE FUNCTION fencewatch.refusal(of_verb text, of_item bytea) RETURNS text
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(fencewatch.standing_refusal(of_verb, of_item), fencewatch.second_person_refusal(of_verb, of_item))
$$;

-- The refusal code for an action on an item, ignoring two-person approval.
CREATE OR REPLACE FUNCTION fencewatch.standing_refusal(of_verb text, of_item bytea) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    w fencewatch.work_item;
    v record;
BEGIN
    SELECT * INTO w
      FROM fencewatch.work_item i
     WHERE (i.tenant_id, i.operation_id) = (SELECT * FROM fencewatch.key_of(of_item));
    IF NOT FOUND THEN
        RETURN CASE WHEN NOT EXISTS (SELECT FROM fencewatch.archived_item a WHERE a.op_digest = of_item)
                    THEN 'no_such_item'
                    WHEN of_verb IS DISTINCT FROM 'reveal' THEN 'archived' END;
    END IF;
    SELECT * INTO v FROM fencewatch.verbs() f WHERE f.verb = of_verb AND f.on_item;
    IF NOT FOUND THEN
        RETURN 'no_such_verb';
    ELSIF of_verb = 'reveal' THEN
        RETURN NULL;
    ELSIF fencewatch.suspension() IS NOT NULL THEN
        RETURN 'suspended';
    END IF;
    RETURN fencewatch.item_refusal(of_verb, v.states, v.wrong_state, w, fencewatch.is_attached());
END $$;

-- The part of standing_refusal that depends on the item. `states` and `wrong_state` are the action's, from verbs().
CREATE OR REPLACE FUNCTION fencewatch.item_refusal(
    of_verb text, states text[], wrong_state text, w fencewatch.work_item, is_attached boolean)
RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_mirror text;
BEGIN
    IF of_verb = 'run_elsewhere' AND fencewatch.rerun_command_of(w.item_id) IS NULL THEN
        RETURN 'no_rerun_command';
    ELSIF w.state = 'unknown' AND w.closed   -- its history is gone, on which a decision would rest
       AND EXISTS (SELECT FROM fencewatch.erasure_item i WHERE i.item_id = w.item_id AND i.result = 'cleared') THEN
        RETURN 'ended';
    END IF;
    of_mirror := CASE WHEN w.state = 'gone' THEN 'gone' WHEN is_attached THEN fencewatch.mirror_refusal(w.item_id) END;
    IF is_attached AND of_mirror IS NULL
       AND (w.state = ANY (states) OR of_verb = 'approve' AND fencewatch.is_rejected(w)) THEN
        of_mirror := fencewatch.profile_refusal(of_verb, w);
    END IF;
    IF of_verb = 'run_elsewhere' THEN   -- apart from the write, it needs all that a redrive needs
        of_verb := 'redrive';
    END IF;
    IF of_mirror IS NOT NULL THEN
        RETURN of_mirror;
    ELSIF of_verb IN ('redrive', 'approve', 'run_now')
          AND EXISTS (SELECT FROM fencewatch.tenant t
                       WHERE t.tenant_digest = w.tenant_digest AND t.erased_since IS NOT NULL) THEN
        RETURN 'tenant_closed';
    ELSIF wrong_state IS NOT NULL THEN   -- the state is its only condition
        RETURN CASE WHEN w.state <> ALL (states) THEN wrong_state
                    WHEN w.start_when_approved IS NOT NULL THEN 'first_run_waits' END;
    ELSIF of_verb IN ('redrive', 'approve') AND fencewatch.is_rejected(w) THEN
        RETURN coalesce(CASE of_verb WHEN 'redrive' THEN 'payload_rejected' END,
                        fencewatch.unknown_refusal('redrive', w, (SELECT t FROM fencewatch.job_type t
                                                                   WHERE t.name = w.job_type)),
                        fencewatch.input_refusal(of_verb, w));
    ELSIF of_verb IN ('check', 'approve', 'replace', 'reject') THEN
        RETURN coalesce(fencewatch.input_refusal(of_verb, w), fencewatch.doubt_refusal(of_verb, w));
    ELSIF of_verb = 'verdict' AND w.state = 'quarantined' THEN
        RETURN fencewatch.quarantine_verdict_refusal(w, (SELECT t FROM fencewatch.job_type t
                                                          WHERE t.name = w.job_type));
    ELSIF of_verb = 'run_now' THEN
        RETURN fencewatch.run_now_refusal(w, (SELECT t FROM fencewatch.job_type t WHERE t.name = w.job_type));
    ELSIF of_verb = 'confirm_exit' AND w.state = 'unknown' THEN
        RETURN CASE WHEN NOT is_attached THEN 'not_attached'
                    WHEN fencewatch.settles_at(w, 0) <= clock_timestamp() AND NOT fencewatch.may_have_live_worker(w)
                    THEN 'no_worker_left' END;
    ELSIF of_verb = 'abandon' AND w.state = 'queued' THEN
        RETURN CASE WHEN w.start_when_approved IS NOT NULL THEN 'first_run_waits' END;
    ELSIF of_verb = 'abandon' AND w.state IN ('claimed', 'failed_terminal') AND NOT is_attached THEN
        RETURN CASE WHEN w.closed THEN 'ended' END;
    ELSIF of_verb = 'redrive' AND w.state = 'failed_terminal' THEN
        RETURN fencewatch.failure_refusal(w, (SELECT t FROM fencewatch.job_type t WHERE t.name = w.job_type));
    ELSIF w.state <> 'unknown' THEN
        RETURN CASE WHEN w.state IN ('succeeded', 'failed_terminal') THEN 'ended' ELSE 'not_unknown' END;
    END IF;
    RETURN fencewatch.unknown_refusal(of_verb, w, (SELECT t FROM fencewatch.job_type t WHERE t.name = w.job_type));
END $$;

-- True if an item is unknown, and its producer team has rejected its payload. The history says so: an attached table
-- need not keep the outcome code, and may use the same word itself.
CREATE OR REPLACE FUNCTION fencewatch.is_rejected(w fencewatch.work_item) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN   -- PL/pgSQL keeps the plan over all parts of the history
    RETURN w.state = 'unknown' AND (SELECT e.verb = 'reject' FROM fencewatch.work_event e
                                     WHERE e.item_id = w.item_id AND e.verb IN ('reject', 'approve')
                                     ORDER BY e.event_id DESC
                                     LIMIT 1) IS TRUE;
END $$;

-- The refusal code for an action on an unknown item.
CREATE OR REPLACE FUNCTION fencewatch.unknown_refusal(of_verb text, w fencewatch.work_item, t fencewatch.job_type)
RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM fencewatch.reconcile_run r
                WHERE r.tenant_id = w.tenant_id
                  AND r.operation_id = w.operation_id
                  AND r.ended_at IS NULL
                  AND r.expires_at > clock_timestamp()
                  AND r.fence = w.fence
                  AND r.purpose IS NULL
                  -- a run that no process has taken yet does not stop a verdict
                  AND (r.owner IS NOT NULL OR of_verb <> 'verdict')) THEN
        RETURN 'reconcile_runs';
    ELSIF of_verb = 'reconcile' THEN
        RETURN CASE WHEN t.name IS NULL THEN 'unregistered'
                    WHEN NOT t.reconciles THEN 'no_reconciler'
                    WHEN NOT fencewatch.can_be_asked(w, t) THEN 'system_changed' END;
    ELSIF of_verb = 'verdict' THEN
        -- One try is enough, even without an answer: perhaps no process has the code, or each one that asks dies.
        RETURN CASE WHEN fencewatch.can_be_asked(w, t)
                         AND NOT EXISTS (SELECT FROM fencewatch.reconcile_run r
                                          WHERE r.item_id = w.item_id AND r.started_at >= w.updated_at)
                    THEN 'ask_first'
                    WHEN fencewatch.settles_at(w, coalesce(t.settle_seconds, 60)) > clock_timestamp()
                    THEN 'not_settled' END;
    ELSIF of_verb = 'redrive'
          AND EXISTS (SELECT FROM fencewatch.replacement r WHERE r.replaced_digest = w.op_digest) THEN
        RETURN 'replaced_already';
    END IF;
    RETURN fencewatch.denial_refusal(of_verb, w, t);
END $$;

-- True if the answer under an item's current fence is did_not_happen, and is within the job type's validity period at
-- `at`. A verdict from before a failover does not count, since a later redrive and the claim that then acted may be
-- lost. Nor does one from before a move to another system, or from another job type.
CREATE OR REPLACE FUNCTION fencewatch.is_valid_denial(
    answer fencewatch.reconcile_run, w fencewatch.work_item, t fencewatch.job_type, at timestamptz)
RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (answer.verdict IS DISTINCT FROM 'did_not_happen'
            OR answer.asked_at + fencewatch.answer_valid(t) <= at
            OR NOT answer.by_person AND (answer.job_type <> w.job_type OR answer.asked_at < t.declared_at)
            OR fencewatch.may_be_lost(
                   coalesce(CASE WHEN answer.by_person THEN (answer.evidence -> 'timeline')::bigint END,
                            (w.fence >> 32) - w.timeline_shift),
                   fencewatch.timeline())
            OR answer.asked_at < (SELECT a.resumed_at FROM fencewatch.attachment a)
            OR fencewatch.moved_since(w, answer.asked_at)) IS NOT TRUE;
END $$;

-- The refusal code for a redrive or abandon. They need a valid did_not_happen verdict, except for harmless work.
CREATE OR REPLACE FUNCTION fencewatch.denial_refusal(of_verb text, w fencewatch.work_item, t fencewatch.job_type)
RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    answer fencewatch.reconcile_run;
BEGIN
    SELECT * INTO answer
      FROM fencewatch.reconcile_run r
     WHERE r.item_id = w.item_id AND r.fence = w.fence AND r.ended_as = 'answered'
       AND (r.purpose IS NULL OR r.verdict = 'did_not_happen')   -- after an unclear last lookup, users may try again
     ORDER BY r.run_id DESC
     LIMIT 1;
    IF NOT fencewatch.is_valid_denial(answer, w, t, clock_timestamp())
       AND NOT fencewatch.is_safe_to_repeat(w.op_digest) THEN
        RETURN CASE WHEN fencewatch.can_be_asked(w, t) THEN 'no_fresh_answer' ELSE 'no_fresh_verdict' END;
    ELSIF of_verb = 'abandon' THEN
        -- At type C an earlier call may still arrive. Only an answer from after the settle time says that none will.
        RETURN CASE WHEN t.target = 'C' AND answer.asked_at < fencewatch.settles_at(w, t.settle_seconds)
                    THEN 'looked_before_settled' END;
    END IF;
    RETURN CASE WHEN t.name IS NULL THEN 'unregistered'
                WHEN fencewatch.is_at_ceiling(t, w.attempts - w.unspent_attempts) THEN 'ceiling_reached'
                WHEN t.declared_at IS NULL AND fencewatch.key_is_forgotten(w, t) THEN 'key_window_over' END;
END $$;

-- True if a type C provider may have forgotten the item's idempotency key by the time the next call arrives. A
-- mirrored row does not tell when it was first sent, so its key may be of any age.
CREATE OR REPLACE FUNCTION fencewatch.key_is_forgotten(w fencewatch.work_item, t fencewatch.job_type) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.target = 'C'
           AND t.drops_repeats IS NOT FALSE
           AND (w.foreign_claimed AND fencewatch.is_attached()
                OR fencewatch.window_from(w, t.system, fencewatch.timeline())
                   + make_interval(secs => t.key_window_seconds - t.lease_seconds) <= clock_timestamp())
$$;

-- The state of an item that a user ends: failed, or unknown if one of its claims may have acted. An unknown item can
-- be ended only after a did_not_happen verdict, so it fails. Of work that is safe to repeat, nobody needs to know.
CREATE OR REPLACE FUNCTION fencewatch.ended_to(of_item bytea) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    w fencewatch.work_item;
    t fencewatch.job_type;
BEGIN
    SELECT * INTO w
      FROM fencewatch.work_item i
     WHERE (i.tenant_id, i.operation_id) = (SELECT * FROM fencewatch.key_of(of_item));
    SELECT * INTO t FROM fencewatch.job_type j WHERE j.name = w.job_type;
    IF w.state = 'queued' THEN
        w.attempts := w.attempts + 1;   -- as the next claim would find it
    END IF;
    RETURN CASE WHEN fencewatch.is_safe_to_repeat(of_item) OR w.state = 'claimed' AND fencewatch.may_repeat(w, t)
                THEN 'failed_terminal'
                WHEN w.state = 'claimed' AND (w.effect_fence = w.fence OR fencewatch.started_unstamped(w))
                     OR w.state IN ('queued', 'claimed')
                        AND coalesce(fencewatch.may_still_land(w, t, fencewatch.timeline()), true)
                     OR fencewatch.input_may_have_acted(w, t) THEN 'unknown' ELSE 'failed_terminal' END;
END $$;

-- True if this action may move an item into this state now. The guard trigger checks this for every writer.
CREATE OR REPLACE FUNCTION fencewatch.verb_may(of_verb text, next_state text, of_item bytea, of_fence bigint)
RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN of_verb = 'reconcile' AND next_state IN ('succeeded', 'failed_terminal')
                THEN EXISTS (SELECT FROM fencewatch.work_item w
                               JOIN fencewatch.reconcile_run r ON r.item_id = w.item_id AND r.fence = w.fence
                              WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
                                AND w.fence = of_fence
                                AND r.verdict = CASE next_state WHEN 'succeeded' THEN 'happened'
                                                                ELSE 'did_not_happen' END
                                AND r.outcome_code IS NOT NULL
                                AND NOT r.by_person)
                ELSE EXISTS (SELECT FROM fencewatch.verbs() v
                              WHERE v.verb = of_verb
                                AND next_state = ANY (v.leads_to)
                                -- if the verb can end an item as failed, earlier claims decide between failed and
                                -- unknown
                                AND ('failed_terminal' <> ALL (v.leads_to) OR next_state = fencewatch.ended_to(of_item))
                                AND fencewatch.refusal(of_verb, of_item) IS NULL
                                AND fencewatch.last_lookup_refusal(of_verb, of_item, of_fence) IS NULL) END
$$;

-- The code that bars this user from an action on an item in any state, or null. In a tenant that is reserved to a job
-- type's producer team (features/accounts/teams.sql), only its members decide about its payloads. A null tenant asks
-- for all.
CREATE OR REPLACE FUNCTION fencewatch.not_theirs(
    of_verb text, of_tenant bytea, of_type text, person bigint DEFAULT fencewatch.context_user())
RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN fencewatch.is_not_offered(of_verb) THEN 'not_offered'
                WHEN NOT fencewatch.is_entitled(person, of_verb, of_tenant)
                     OR of_verb = 'run_elsewhere' AND NOT fencewatch.is_entitled(person, 'redrive', of_tenant)
                THEN 'not_permitted'
                WHEN (EXISTS (SELECT FROM fencewatch.team_member) OR EXISTS (SELECT FROM fencewatch.teams_decide))
                     AND (of_verb = 'reveal_payload'
                          OR EXISTS (SELECT FROM fencewatch.verbs() v WHERE v.verb = of_verb AND v.by_team))
                     AND EXISTS (
                         SELECT FROM fencewatch.job_type t
                          WHERE t.name = of_type
                            AND NOT EXISTS (SELECT FROM fencewatch.team_member m
                                             WHERE m.user_id = person AND m.team = t.producer_team
                                               AND fencewatch.in_force(m.ends_at))
                            AND EXISTS (SELECT FROM fencewatch.reserved_tenants(t.producer_team) r (digest)
                                         WHERE r.digest IS NULL OR of_tenant IS NULL OR r.digest = of_tenant))
                THEN 'not_your_team' END
$$;

-- not_theirs across all tenants that the user sees: null if any of them allows the action. It asks in the tenant that
-- is most likely to: one that is not reserved.
CREATE OR REPLACE FUNCTION fencewatch.refused_everywhere(of_verb text, of_type text) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN fencewatch.not_theirs(of_verb, NULL, of_type, person) IS NOT NULL THEN fencewatch.not_theirs(
               of_verb,
               (SELECT o.digest FROM unnest(fencewatch.tenants_open_to(of_verb)) o (digest)
                 ORDER BY o.digest IN (SELECT r.digest
                                         FROM fencewatch.job_type t,
                                              fencewatch.reserved_tenants(t.producer_team) r (digest)
                                        WHERE t.name = of_type AND r.digest IS NOT NULL)
                 LIMIT 1),
               of_type, person) END
      FROM fencewatch.context_user() AS person
$$;

-- True if the user in the signed context may approve or replace a job type's payloads in a tenant.
CREATE OR REPLACE FUNCTION fencewatch.decides_payloads(of_tenant bytea, of_type text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.not_theirs('approve', of_tenant, of_type) IS NULL
           OR fencewatch.not_theirs('replace', of_tenant, of_type) IS NULL
$$;

-- Each action with the code that currently bars this user from it on an item, or null if it is available.
CREATE OR REPLACE FUNCTION fencewatch.offers_of(of_item bytea, of_verbs text[])
RETURNS TABLE (verb text, because text, settles_at timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH item AS MATERIALIZED (   -- once, and not for each verb
        SELECT w.state, w.tenant_digest, w.job_type, fencewatch.context_user() AS person,
               CASE WHEN w.state IN ('unknown', 'quarantined')
                    THEN (SELECT fencewatch.settles_at(i, coalesce(t.settle_seconds, 60))
                            FROM fencewatch.work_item i
                           WHERE i.ctid = w.place) END AS settles_at
          FROM fencewatch.items() w
          LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
         WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
           AND fencewatch.context_sees(w.tenant_digest))
    SELECT v.verb,
           coalesce(fencewatch.not_theirs_in(w.state, v.verb, w.tenant_digest, w.job_type, w.person),
                    fencewatch.refusal(v.verb, of_item)),
           w.settles_at
      FROM fencewatch.verbs() WITH ORDINALITY v
     CROSS JOIN item w
     WHERE v.on_item AND v.verb = ANY (of_verbs)
     ORDER BY v.ordinality
$$;

-- The same for a dashboard from before schema 32, which fails on an action that it does not know.
CREATE OR REPLACE FUNCTION fencewatch.offers(of_item bytea)
RETURNS TABLE (verb text, because text, settles_at timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.offers_of(
        of_item, '{revoke,reconcile,redrive,verdict,abandon,check,approve,replace,reject,reveal}')
$$;

-- Return the tenants that are reserved to a team. A right from a group counts beyond its end, which only says that its
-- holder has not signed in lately: a weekend must not open the team's payloads to everybody.
CREATE OR REPLACE FUNCTION fencewatch.reserved_tenants(of_team text) RETURNS SETOF bytea
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT NULL::bytea FROM fencewatch.teams_decide
    UNION
    SELECT m.tenant_digest
      FROM fencewatch.team_member t
      JOIN fencewatch.auth_user u ON u.id = t.user_id AND u.is_active
      JOIN fencewatch.membership m ON m.user_id = t.user_id
      JOIN fencewatch.verb_right r ON r.role = m.role AND r.verb = 'approve'
     WHERE t.team = of_team
       AND (t.from_group IS NOT NULL OR fencewatch.in_force(t.ends_at))
       AND (m.from_group IS NOT NULL OR fencewatch.in_force(m.ends_at))
$$;

GRANT EXECUTE ON FUNCTION fencewatch.refusal, fencewatch.verb_may, fencewatch.ended_to, fencewatch.not_theirs
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.offers, fencewatch.offers_of, fencewatch.refused_everywhere, fencewatch.decides_payloads
    TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.is_rejected TO fencewatch_reconciling;
