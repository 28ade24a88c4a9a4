-- Permissions are revoked on main, which a shard that is cut off from main cannot learn. So a shard's copy of the
-- permissions is a lease: main renews it in its sync bundles, and otherwise it expires. fencewatch.context_parts and
-- fencewatch.is_entitled check it. Workers and producers do not depend on it.

-- Return the part of a sync bundle that renews the lease. Shards other than main forward the renewal that they
-- received. An old version must not get a new timestamp, so the function is VOLATILE, and a standby or an old snapshot
-- renews nothing.
CREATE OR REPLACE FUNCTION fencewatch.confirmation() RETURNS jsonb
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN t.name = 'main' AND NOT pg_is_in_recovery()
                     AND current_setting('transaction_isolation') = 'read committed'
                THEN jsonb_build_object('version', d.version, 'confirmed_at', clock_timestamp(),
                                        'seconds', extract(epoch FROM d.rights_limit))
                ELSE jsonb_build_object('version', d.version, 'confirmed_at', d.confirmed_at) END
      FROM fencewatch.decided d, fencewatch.this_database t
$$;

-- Renew the lease if this shard has the version that main confirmed. A renewal less than `pause` newer is skipped.
CREATE OR REPLACE FUNCTION fencewatch.take_confirmation(confirmation jsonb, pause interval) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.decided d
       SET confirmed_at = least(c.confirmed_at, clock_timestamp()),
           rights_limit = coalesce(c.seconds * interval '1 second', d.rights_limit)
      FROM jsonb_to_record(confirmation) AS c (version bigint, confirmed_at timestamptz, seconds float8),
           fencewatch.this_database t
     WHERE t.name <> 'main' AND c.version = d.version
       AND c.confirmed_at > coalesce(d.confirmed_at + pause, '-infinity')
$$;

-- Set the lease's length. On main it applies to all shards; on another shard it lasts until the next sync from main.
CREATE OR REPLACE FUNCTION fencewatch.limit_rights(minutes int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    was int := (SELECT extract(epoch FROM d.rights_limit) / 60 FROM fencewatch.decided d FOR UPDATE);
BEGIN
    UPDATE fencewatch.decided SET rights_limit = make_interval(mins => minutes);
    PERFORM fencewatch.raise_version();
    PERFORM fencewatch.enter('rights_limit', 'applied', why => fencewatch.reason_given(),
                             of_subject => jsonb_build_object('was', jsonb_build_object('minutes', was),
                                                              'is', jsonb_build_object('minutes', minutes)));
END $$;

-- On a shard that was added by an earlier release, the first lease begins with the upgrade.
UPDATE decided SET confirmed_at = clock_timestamp()
 WHERE confirmed_at IS NULL AND (SELECT t.name FROM this_database t) <> 'main';
