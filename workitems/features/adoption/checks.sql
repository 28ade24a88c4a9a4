-- Read-only block that raises an error listing everything that prevents the adoption. A template for inspection.checks.
DO $checks$
DECLARE
    given jsonb := {{given}};
    only_roles boolean := given -> 'only_roles';   -- the table is adopted already
    why text;
    own record;
    refused bigint;
BEGIN
    SELECT string_agg(o.sentence, E'\n') INTO why FROM (
{{obstacles}}
    ) AS o (sentence);
    IF why IS NULL AND NOT only_roles THEN
        SELECT nullif(concat_ws(E'\n', {{bad_rows}}), '') INTO why FROM public.work_item;
    END IF;
    -- The table's own constraints stay. Each row has to pass them when it is corrected, and with a fence of the guard.
    FOR own IN SELECT k.conname, pg_get_expr(k.conbin, k.conrelid) AS condition, a.columns
                 FROM pg_constraint k,
                      LATERAL (SELECT string_agg(format(', b.%I', attname), '') AS columns
                                 FROM pg_attribute
                                WHERE attrelid = k.conrelid AND attnum > 0 AND NOT attisdropped
                                  AND NOT given -> 'columns' ? attname) a
                WHERE k.conrelid = to_regclass('public.work_item') AND k.contype = 'c' AND why IS NULL LOOP
        EXECUTE format('SELECT count(*) FROM (SELECT %s %s FROM public.work_item b) work_item'
                       ' WHERE NOT (%3$s) OR fence > 0 AND (SELECT NOT (%3$s) FROM (SELECT fence + (1::bigint << 32)'
                       ' AS fence) raised)', {{corrected}}, own.columns, own.condition)
           INTO refused;
        IF refused > 0 THEN
            why := concat_ws(E'\n', why, format(
                'constraint %I would refuse %s rows. Rows that may have acted become unknown, only claims keep a lease,'
                ' and fences rise above 2^32: let it allow that, or drop it.', own.conname, refused));
        END IF;
    END LOOP;
    IF why IS NOT NULL THEN
        RAISE EXCEPTION '%', why;
    END IF;
END
$checks$;
