-- The check that keeps raw ids out of what users write: reasons, evidence, notes and attestations. It cuts a text into
-- the pieces that could be ids, and looks each up in the index item_key_by_id. Most jobs of an attached table have no
-- item, and many have no row any more, so there it also looks for the form of an id.

-- Fold an id, or a piece of text, for comparison: lower case, without punctuation at its ends.
CREATE OR REPLACE FUNCTION fencewatch.folded_id(id text) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN btrim(lower(id), '#/=_-.:(){}[]<>');

-- The expression of the index item_key_by_id. The planner inlines it.
CREATE OR REPLACE FUNCTION fencewatch.id_hash(id text) RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN hashtextextended(fencewatch.folded_id(id), 0);

-- The form of a folded id: `order-#` for order-1007, `inv#` for inv1007, `#` for a UUID or a random word, and `0` for a
-- number. An email address becomes `@#`. The index mirrored_row_by_form has this expression.
CREATE OR REPLACE FUNCTION fencewatch.id_form(id text) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN id ~ '^[0-9]+$' THEN '0'
            ELSE regexp_replace(id, '^([a-z]+)[0-9]+$|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}'
                                    '|[a-z0-9._+-]+(@)[a-z0-9.-]+|[a-z0-9]*[0-9][a-z0-9]*', '\1\2#', 'g') END;

-- Decode the percent escapes of printable ASCII characters, as in a URL.
CREATE OR REPLACE FUNCTION fencewatch.unescaped(what text) RETURNS text
LANGUAGE sql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
    SELECT string_agg(CASE WHEN p.n > 1 AND p.part ~ '^[2-7][0-9a-fA-F]'
                           THEN chr(get_byte(decode(left(p.part, 2), 'hex'), 0)) || substr(p.part, 3)
                           WHEN p.n > 1 THEN '%' || p.part
                           ELSE p.part END, '' ORDER BY p.n)
      FROM string_to_table(what, '%') WITH ORDINALITY p (part, n)
$$;

-- The folded pieces of a text that could be ids: each run of up to 12 words with the punctuation between them, and
-- whatever stands between two spaces. Their total length is linear in the text's. A word is a run of ASCII letters and
-- digits, or of other letters; the classes are spelled out, because [:alnum:] depends on the database's locale.
CREATE OR REPLACE FUNCTION fencewatch.possible_ids(what text) RETURNS SETOF text
LANGUAGE sql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
    WITH run AS (
        SELECT array_agg(w.found[1]) OVER ahead AS words, array_agg(w.found[1] || w.found[2]) OVER ahead AS with_gaps
          FROM regexp_matches(lower(what), '([a-z0-9]+|[^\u0001-\u00bf\u2000-\u206f\u3000-\u303f]+)'
                                           '([\u0001-/:-`{-\u00bf\u2000-\u206f\u3000-\u303f]*)', 'g')
               WITH ORDINALITY w (found, n)
        WINDOW ahead AS (ORDER BY w.n ROWS BETWEEN CURRENT ROW AND 11 FOLLOWING))
    SELECT array_to_string(r.with_gaps[:size - 1], '') || r.words[size]
      FROM run r, generate_series(1, cardinality(r.words)) size
     UNION
    SELECT fencewatch.folded_id(p.piece)
      FROM regexp_split_to_table(what, '\s+') s (typed),
           unnest(ARRAY[s.typed, btrim(s.typed, '.,;:!?"''`()“”‘’')]) p (piece)
$$;

-- Return whether any of these pieces has the form of an id of the attached table, in a tenant of the signed context.
CREATE OR REPLACE FUNCTION fencewatch.resembles_an_id(pieces text[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    sees_all CONSTANT boolean := fencewatch.context_sees_all();
    tenants CONSTANT text[] := ARRAY(SELECT t.tenant_id FROM fencewatch.tenant t
                                      WHERE t.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
BEGIN
    RETURN EXISTS (
        WITH piece AS MATERIALIZED (
            SELECT p.id, fencewatch.id_form(p.id) AS form
              FROM unnest(pieces) p (id)
             WHERE p.id ~ '[0-9@]' AND char_length(p.id) <= 200),
        -- A form without a word of its own fits much else, so it counts only at the same length, and from 9 characters.
        wanted AS MATERIALIZED (
            SELECT DISTINCT hashtextextended(p.form, 0) AS hash,
                   CASE WHEN f.has_word THEN 0 ELSE char_length(p.id) END AS shortest,
                   CASE WHEN f.has_word THEN 2147483647 ELSE char_length(p.id) END AS longest
              FROM piece p
             CROSS JOIN LATERAL (SELECT p.form ~ '[a-z@]|[^\u0001-\u007f]') f (has_word)
             WHERE f.has_word OR char_length(p.id) >= 9),
        known AS NOT MATERIALIZED (
            SELECT hashtextextended(fencewatch.id_form(fencewatch.folded_id(m.operation_id)), 0) AS hash, m.tenant_id,
                   char_length(fencewatch.folded_id(m.operation_id)) AS length
              FROM fencewatch.mirrored_row m
             WHERE m.tombstone IS NULL)
        SELECT FROM wanted w
         CROSS JOIN LATERAL (   -- two branches, so that the tenants are a condition of the index scan
             SELECT FROM known k WHERE sees_all AND k.hash = w.hash AND k.length BETWEEN w.shortest AND w.longest
              UNION ALL
             SELECT FROM known k WHERE NOT sees_all AND k.hash = w.hash AND k.length BETWEEN w.shortest AND w.longest
                                   AND k.tenant_id = ANY (tenants)
              LIMIT 1) hit);
END $$;

-- Return whether a text contains a raw id or an enqueue key, of at least 4 characters and in any case. On an
-- attached table, so does anything in the form of an id.
--
-- Only tenants of the signed context count, so the answer tells nothing about others. A plain word, a short number or a
-- date is likely to be some item's id by chance, and refusing it would block the action. So it counts only if
-- `is_strict`, or for `of_items`, the items that the text is about. Their ids count even inside a longer word.
CREATE OR REPLACE FUNCTION fencewatch.names_an_item(
    what text, of_items bytea[] DEFAULT NULL, is_strict boolean DEFAULT false)
RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    common CONSTANT text := '^([[:alpha:]]{1,15}|\d{1,8}|\d{4}-\d\d(-\d\d([t ][\d:.+z-]*)?)?)$';
    -- Digests, and the ids of batches.
    ours CONSTANT text := '(op|tn)_[a-z2-7]{4}(-?[a-z2-7]{4}){3}|[0-9a-f]{64}|batch(es/| )[0-9a-f-]{36}';
    sees_all CONSTANT boolean := fencewatch.context_sees_all();
    tenants CONSTANT bytea[] := fencewatch.context_tenants();
    typed CONSTANT text := lower(left(what, 8000));   -- no longer text is accepted
BEGIN
    IF coalesce(typed, '') = '' OR NOT sees_all AND tenants = '{}' THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
               SELECT FROM fencewatch.item_key k
                WHERE k.op_digest = ANY (of_items) AND (sees_all OR k.tenant_digest = ANY (tenants))
                  AND char_length(k.operation_id) >= 4 AND strpos(typed, lower(k.operation_id)) > 0)
        OR EXISTS (
               WITH piece AS MATERIALIZED (
                   SELECT DISTINCT p.id
                     FROM (SELECT typed UNION SELECT fencewatch.unescaped(typed)) s (spelling),
                          fencewatch.possible_ids(s.spelling) p (id)
                    WHERE char_length(p.id) >= 4 AND (is_strict OR p.id !~ common))
               SELECT FROM (SELECT p.id FROM piece p
                             UNION ALL
                            -- An enqueue key is stored as `job type/key`. The limit bounds the work for a text of
                            -- thousands of pieces and many job types.
                            (SELECT fencewatch.folded_id(j.name || '/' || p.id)
                               FROM piece p,
                                    (SELECT t.name FROM fencewatch.job_type t
                                      UNION
                                     SELECT n.name FROM fencewatch.job_name n) j
                              WHERE p.id !~ '\s'
                              LIMIT 50000)) c
                CROSS JOIN LATERAL (SELECT FROM fencewatch.item_key k
                                     WHERE fencewatch.id_hash(k.operation_id) = hashtextextended(c.id, 0)
                                       AND fencewatch.folded_id(k.operation_id) = c.id
                                       AND (sees_all OR k.tenant_digest = ANY (tenants))
                                     LIMIT 1) hit)   -- LIMIT keeps the planner from reading the whole index
        OR CASE WHEN EXISTS (SELECT FROM fencewatch.attachment)
                THEN fencewatch.resembles_an_id(ARRAY(
                         SELECT p.id
                           FROM (SELECT typed UNION SELECT fencewatch.unescaped(typed)) s (spelling),
                                fencewatch.possible_ids(regexp_replace(s.spelling, ours, '(ours)', 'g')) p (id)
                          WHERE char_length(p.id) >= 4 AND p.id !~ common))
                ELSE false END;
END $$;

-- The refusal code for a reason that is missing, too long or contains a raw id, or null.
CREATE OR REPLACE FUNCTION fencewatch.reason_fault(why text, of_items bytea[] DEFAULT NULL) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN coalesce(why !~ '\S', true) OR char_length(why) > 2000 THEN 'reason_missing'
                WHEN fencewatch.names_an_item(why, of_items) THEN 'reason_names_the_item' END
$$;

GRANT EXECUTE ON FUNCTION fencewatch.names_an_item, fencewatch.reason_fault TO fencewatch_actions;
