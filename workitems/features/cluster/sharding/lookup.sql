-- Return the name of a tenant's shard, as far as this shard knows. Null: there is no such tenant, or the caller is a
-- worker that may not see it. Only a shard's own name is authoritative; the shard that it names may point to a third.
CREATE OR REPLACE FUNCTION fencewatch.database_of(of_tenant text) RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(t.lives_in,
                    -- A hand-over has begun, so an enqueue would get this name too (require_home).
                    CASE WHEN t.leaves_for IS NULL THEN NULL
                         WHEN NOT pg_try_advisory_xact_lock_shared(fencewatch.gate_of(t.tenant_digest))
                         THEN t.leaves_for END,
                    (SELECT d.name FROM fencewatch.this_database d))
      FROM fencewatch.tenant t
     WHERE t.tenant_id = of_tenant AND fencewatch.worker_may(of_tenant)
$$;

GRANT EXECUTE ON FUNCTION fencewatch.database_of(text) TO fencewatch_producer, fencewatch_worker, fencewatch_intake;
