-- Rights are withdrawn in main, and a database that does not hear from main cannot know of it. So its copy of the
-- rights is a lease: main renews it in its parcels, and without that it expires. fencewatch.context_parts and
-- fencewatch.is_entitled ask for it. Workers and producers do not depend on it.

-- Always false in main, and with one database.
CREATE OR REPLACE FUNCTION fencewatch.rights_expired() RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.decided d WHERE d.confirmed_at + d.rights_limit < clock_timestamp());
END $$;

-- The part of a parcel that renews the lease. Other databases than main pass on what they have heard. An old version
-- must not get a new time: so the function is VOLATILE, and a standby and an old snapshot confirm nothing.
CREATE OR REPLACE FUNCTION fencewatch.confirmation() RETURNS jsonb
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN t.name = 'main' AND NOT pg_is_in_recovery()
                     AND current_setting('transaction_isolation') = 'read committed'
                THEN jsonb_build_object('version', d.version, 'confirmed_at', clock_timestamp(),
                                        'seconds', extract(epoch FROM d.rights_limit))
                ELSE jsonb_build_object('version', d.version, 'confirmed_at', d.confirmed_at) END
      FROM fencewatch.decided d, fencewatch.this_database t
$$;

-- Renew the lease, if this database has the version that main had. A time that is less than `pause` newer is left out.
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

-- Set the limit. In main it is a decision for all databases. In another one it counts until main is heard again.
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

-- In a database that an earlier release has joined, the first lease begins with the upgrade.
UPDATE decided SET confirmed_at = clock_timestamp()
 WHERE confirmed_at IS NULL AND (SELECT t.name FROM this_database t) <> 'main';

GRANT EXECUTE ON FUNCTION fencewatch.rights_expired TO fencewatch_web;
