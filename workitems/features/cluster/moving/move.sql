-- SQL support for moving a tenant, besides the gate (gate.sql). The steps are in move.py.

-- Return the tenants whose claims are paused, so that running claims can finish before the hand-over. Safety does not
-- depend on this. The pause expires by itself, even if the mover crashes.
CREATE OR REPLACE FUNCTION fencewatch.resting_tenants() RETURNS bytea[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN ARRAY(SELECT m.tenant_digest FROM fencewatch.tenant_move m
                  WHERE m.rests_until > clock_timestamp()
                    AND (SELECT fencewatch.worker_may(t.tenant_id) FROM fencewatch.tenant t
                          WHERE t.tenant_digest = m.tenant_digest));
END $$;

-- The gate for operator actions: return true if the tenant lives on another shard, instead of raising an error.
CREATE OR REPLACE FUNCTION fencewatch.lives_elsewhere(of_tenant bytea) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.require_home(t) FROM fencewatch.tenant t WHERE t.tenant_digest = of_tenant;
    RETURN false;
EXCEPTION WHEN SQLSTATE 'FW006' THEN
    RETURN true;
END $$;

-- Translate an item's two server-specific columns for the target server. `here` and `there` are the two servers'
-- timelines, and `safe` lists the timelines since which nothing was lost here. The fence itself never changes.
--
-- An item that is safe here gets the target's current timeline. One that a failover may have affected gets a number
-- below 1, which nobody can declare safe, and its next fence exceeds any that this server can have issued.
CREATE OR REPLACE FUNCTION fencewatch.on_other_server(
    fence bigint, shift int, enqueued bigint, safe bigint[], here bigint, there bigint)
RETURNS TABLE (timeline_shift int, enqueue_timeline bigint)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT s.new_shift::int,
           CASE WHEN enqueued = ANY (safe) THEN there
                -- from this, the dashboard infers whether a failover came before or after the last claim
                WHEN fence > 0 AND (enqueued = f.fenced OR fencewatch.nothing_lost(enqueued, f.fenced))
                THEN (fence >> 32) - s.new_shift
                ELSE least((fence >> 32) - s.new_shift, 0) - 1 END
      FROM (SELECT CASE fence WHEN 0 THEN enqueued ELSE (fence >> 32) - shift END AS fenced) f
     CROSS JOIN LATERAL (SELECT CASE WHEN f.fenced <> ALL (safe) THEN greatest(here + shift, (fence >> 32) + 1)
                                     WHEN fence = 0 THEN 0
                                     ELSE (fence >> 32) - there END AS new_shift) s;
END;

-- Return the tenant whose rows this session may insert and delete unchecked: the one that it is moving, while that
-- tenant does not live here. Null: none.
CREATE OR REPLACE FUNCTION fencewatch.moved_tenant() RETURNS bytea
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT t.tenant_digest FROM fencewatch.tenant t
             WHERE t.tenant_id = current_setting('fencewatch.moves', true)
               AND t.lives_in IS NOT NULL
               AND fencewatch.is_mover());
END $$;

CREATE POLICY owner_move ON work_event FOR DELETE TO fencewatch_owner
    USING (tenant_digest = (SELECT fencewatch.moved_tenant()));
CREATE POLICY owner_move_out ON tombstone FOR DELETE TO fencewatch_owner
    USING (tenant_digest = (SELECT fencewatch.moved_tenant()));
CREATE POLICY owner_move_in ON tombstone FOR INSERT TO fencewatch_owner
    WITH CHECK (tenant_digest = (SELECT fencewatch.moved_tenant()));
CREATE POLICY owner_move_out ON producer_token FOR DELETE TO fencewatch_owner
    USING (tenant_digest = (SELECT fencewatch.moved_tenant()));
CREATE POLICY owner_move_in ON producer_token FOR INSERT TO fencewatch_owner
    WITH CHECK (tenant_digest = (SELECT fencewatch.moved_tenant()));
GRANT INSERT, DELETE ON producer_token TO fencewatch_owner;

ALTER TABLE tenant_move ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE set_aside ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON tenant_move TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON set_aside TO fencewatch_owner USING (true) WITH CHECK (true);
GRANT EXECUTE ON FUNCTION fencewatch.resting_tenants() TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.lives_elsewhere TO fencewatch_actions;
