-- The gate, which rejects writes for a tenant that lives on another shard or is being handed over.
--
-- It costs nothing outside a move, because an enqueue reads the tenant's row anyway. A move first sets
-- tenant.leaves_for, and waits for all transactions that may not see this. From then on, each transaction that writes
-- for the tenant takes a shared advisory lock, and the hand-over takes that lock exclusively.

-- Return the key of a tenant's advisory lock.
CREATE OR REPLACE FUNCTION fencewatch.gate_of(of_tenant bytea) RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN hashtextextended('fencewatch.gate/' || encode(of_tenant, 'hex'), 0);

-- Return true if the tenant lives here until the caller's transaction ends. Otherwise raise an error whose DETAIL is
-- the other shard's name. `seen` is the tenant's row in the caller's snapshot. This never waits for a hand-over,
-- because the caller may also have other tenants' work.
CREATE OR REPLACE FUNCTION fencewatch.require_home(seen fencewatch.tenant) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    elsewhere text := seen.lives_in;
BEGIN
    IF elsewhere IS NULL AND seen.leaves_for IS NOT NULL THEN
        IF NOT pg_try_advisory_xact_lock_shared(fencewatch.gate_of(seen.tenant_digest)) THEN
            elsewhere := seen.leaves_for;
        ELSIF current_setting('transaction_isolation') = 'read committed' THEN
            SELECT t.lives_in INTO elsewhere FROM fencewatch.tenant t WHERE t.tenant_id = seen.tenant_id;
        ELSE   -- a serialization failure, if the tenant has left since the snapshot
            PERFORM FROM fencewatch.tenant t WHERE t.tenant_id = seen.tenant_id FOR SHARE;
        END IF;
    END IF;
    IF elsewhere IS NOT NULL THEN
        RAISE EXCEPTION 'this tenant lives in the database %: send it there', elsewhere
            USING ERRCODE = 'FW006', DETAIL = elsewhere;
    END IF;
    RETURN true;
END $$;

-- Return true in the session of `fencewatch tenant move`. Anybody can set fencewatch.moves, but only a member of the
-- owner role can set `role` to it, even inside a SECURITY DEFINER function.
CREATE OR REPLACE FUNCTION fencewatch.is_mover() RETURNS boolean
LANGUAGE sql STABLE
RETURN coalesce(current_setting('fencewatch.moves', true), '') <> '' AND current_setting('role') = 'fencewatch_owner';

-- The gate for rows other than items, which a move would otherwise leave behind unnoticed.
CREATE OR REPLACE FUNCTION fencewatch.guard_home() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT fencewatch.is_mover() THEN
        PERFORM fencewatch.require_home(t) FROM fencewatch.tenant t WHERE t.tenant_id = NEW.tenant_id;
    END IF;
    RETURN NEW;
END $$;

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

-- The gate for operator actions: return true if the tenant lives on another shard, instead of raising an error.
CREATE OR REPLACE FUNCTION fencewatch.lives_elsewhere(of_tenant bytea) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.require_home(t) FROM fencewatch.tenant t WHERE t.tenant_digest = of_tenant;
    RETURN false;
EXCEPTION WHEN SQLSTATE 'FW006' THEN
    RETURN true;
END $$;

-- Return whether the tenant exists and is not being erased. Raise an error if it lives on another shard.
CREATE OR REPLACE FUNCTION fencewatch.takes_work(of_tenant text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT fencewatch.require_home(t) FROM fencewatch.tenant t
                      WHERE t.tenant_id = of_tenant AND t.erased_since IS NULL), false)
$$;

-- Return the named tenant, or the only one if none is named. Drill tenants do not count
-- (features/readiness/drill/drills.sql).
CREATE OR REPLACE FUNCTION fencewatch.tenant_of(named text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tenants text[];
BEGIN
    IF named IS NOT NULL THEN
        IF NOT fencewatch.takes_work(named) THEN
            RAISE EXCEPTION 'unknown tenant: add it before work is enqueued for it' USING ERRCODE = 'FW001';
        END IF;
        RETURN named;
    END IF;
    tenants := ARRAY(SELECT t.tenant_id FROM fencewatch.tenant t
                      WHERE t.erased_since IS NULL AND NOT starts_with(t.tenant_id, 'fencewatch-drill-')
                      LIMIT 2);
    IF cardinality(tenants) <> 1 THEN
        RAISE EXCEPTION 'the call names no tenant, and there is none or more than one' USING ERRCODE = 'FW005';
    END IF;
    PERFORM fencewatch.require_home(t) FROM fencewatch.tenant t WHERE t.tenant_id = tenants[1];
    RETURN tenants[1];
END $$;

-- The owner's functions store a payload only together with its item.
CREATE TRIGGER guard_home BEFORE INSERT ON payload FOR EACH ROW WHEN (current_user <> 'fencewatch_owner')
    EXECUTE FUNCTION fencewatch.guard_home();
CREATE TRIGGER guard_home BEFORE INSERT ON intake_rejected FOR EACH ROW
    EXECUTE FUNCTION fencewatch.guard_home();
CREATE TRIGGER guard_home BEFORE INSERT OR UPDATE ON producer_token FOR EACH ROW
    EXECUTE FUNCTION fencewatch.guard_home();
CREATE TRIGGER guard_home BEFORE INSERT ON tenant_key FOR EACH ROW WHEN (NEW.version IS DISTINCT FROM 1)
    EXECUTE FUNCTION fencewatch.guard_home();
ALTER TABLE payload ENABLE ALWAYS TRIGGER guard_home;
ALTER TABLE intake_rejected ENABLE ALWAYS TRIGGER guard_home;
ALTER TABLE producer_token ENABLE ALWAYS TRIGGER guard_home;
ALTER TABLE tenant_key ENABLE ALWAYS TRIGGER guard_home;

GRANT EXECUTE ON FUNCTION fencewatch.resting_tenants() TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.lives_elsewhere TO fencewatch_actions;

GRANT EXECUTE ON FUNCTION fencewatch.takes_work(text) TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.tenant_of(text) TO fencewatch_producer, fencewatch_worker;
