-- What the lookups of a file of job types read of foreign workers' rows in this database (rows.py). A placeholder
-- names a column, or with dots a path in a column that holds JSON.

CREATE OR REPLACE FUNCTION fencewatch.work_columns() RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT a.attname::text FROM pg_attribute a
     WHERE a.attrelid = 'fencewatch.work_item'::regclass AND a.attnum > 0 AND NOT a.attisdropped
     ORDER BY a.attnum
$$;

-- A row's values as text, by placeholder. Nulls are left out.
CREATE OR REPLACE FUNCTION fencewatch.placeholder_values(w fencewatch.work_item, names text[]) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_strip_nulls(jsonb_object_agg(
               name, CASE WHEN cardinality(path) = 1 THEN whole ->> name
                          WHEN whole ->> path[1] IS JSON THEN (whole ->> path[1])::jsonb #>> path[2:] END))
      FROM to_jsonb(w) whole, unnest(names) name, string_to_array(name, '.') path
$$;

-- One row, with the seconds since it may first have run. For a row from before the adoption, only a column of the
-- team's can tell that, and it may be any of those that hold a time.
CREATE OR REPLACE FUNCTION fencewatch.foreign_row(names text[], of_tenant text, of_operation text)
RETURNS TABLE (found text, age float8, attempts int)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.placeholder_values(w, names)::text,
           date_part('epoch', clock_timestamp() - least(w.enqueued_at, w.updated_at, (
               SELECT min((to_jsonb(w) ->> a.attname)::timestamptz) FROM pg_attribute a
                WHERE a.attrelid = 'fencewatch.work_item'::regclass AND NOT a.attisdropped
                  AND a.atttypid IN ('timestamptz'::regtype, 'timestamp'::regtype)))),
           w.attempts
      FROM fencewatch.work_item w
     WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation AND fencewatch.is_foreign(w.job_type)
$$;

-- The newest successes that have all placeholders and the values `wanted`, and the newest that ended over `seconds`
-- ago. They have the first pair of `prefixes` and no other: a succeeded row keeps the job type that it once had.
CREATE OR REPLACE FUNCTION fencewatch.foreign_successes(names text[], prefixes jsonb, wanted jsonb, seconds float8)
RETURNS TABLE (found text, age float8, attempts int)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan
SET enable_sort = off SET jit = off AS $$
DECLARE
    clock timestamptz := clock_timestamp();
    tenant bytea := (SELECT t.tenant_digest FROM fencewatch.tenant t WHERE t.tenant_id = wanted ->> 'tenant_id');
    types text[] := ARRAY(SELECT t.name FROM fencewatch.job_type t WHERE fencewatch.is_foreign(t.name));
BEGIN
    RETURN QUERY
    SELECT DISTINCT s.*
      FROM unnest(ARRAY[clock, clock - make_interval(secs => seconds)]) until
     CROSS JOIN LATERAL (
         SELECT fencewatch.placeholder_values(w, names)::text, date_part('epoch', clock - w.updated_at), w.attempts
           FROM fencewatch.work_item w
          WHERE w.state = 'succeeded' AND w.updated_at <= until AND (tenant IS NULL OR w.tenant_digest = tenant)
            AND CASE WHEN w.job_type = ANY (types)
                          AND starts_with(w.operation_id, prefixes #>> '{0,0}')
                          AND starts_with(w.payload_ref, prefixes #>> '{0,1}')
                          AND NOT EXISTS (SELECT FROM jsonb_array_elements(prefixes - 0) p
                                           WHERE starts_with(w.operation_id, p ->> 0)
                                             AND starts_with(w.payload_ref, p ->> 1))
                     THEN (SELECT v @> wanted AND v ?& names FROM fencewatch.placeholder_values(w, names) v) END
          ORDER BY w.updated_at DESC
          LIMIT 4) s;
END $$;

-- True if several rows have these values. Each is compared in its column's own type, so that the team's index serves.
CREATE OR REPLACE FUNCTION fencewatch.has_foreign_twins(wanted jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    twins int;
BEGIN
    EXECUTE format('SELECT count(*) FROM (SELECT FROM fencewatch.work_item w WHERE %s LIMIT 2) s', (
        SELECT string_agg(CASE WHEN cardinality(path) = 1 THEN format('w.%I = %L', v.key, v.value)
                               ELSE format('CASE WHEN w.%1$I IS JSON THEN w.%1$I::jsonb END #>> %2$L = %3$L',
                                           path[1], path[2:], v.value) END, ' AND ')
          FROM jsonb_each_text(wanted) v, string_to_array(v.key, '.') path))
       INTO twins;
    RETURN twins > 1;
END $$;

GRANT EXECUTE ON FUNCTION
    fencewatch.work_columns, fencewatch.foreign_row, fencewatch.foreign_successes, fencewatch.has_foreign_twins
    TO fencewatch_reconciler;
