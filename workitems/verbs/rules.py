"""The SQL generated from the action registry: `fencewatch.verbs()`, `fencewatch.not_on_mirror()` and the grants."""

from collections.abc import Iterable

from fencewatch.workitems.verbs import NOT_ON_MIRROR, ON_BATCHES, ON_ITEMS, ON_JOB_TYPES, VERBS

_FUNCTION = """\
CREATE OR REPLACE FUNCTION fencewatch.verbs()
RETURNS TABLE (
    verb text, on_item boolean, states text[], wrong_state text, leads_to text[], changes text[],
    by_team boolean, has_trigger boolean, takes_reason boolean, for_many boolean, on_batch boolean)
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    VALUES {rows}
$$;
"""


def verbs_function() -> str:
    """Return the SQL that defines `fencewatch.verbs()`, with one row per action in display order.

    `on_item` and `on_batch` say what the action applies to. `has_trigger` means that a trigger audits its change. The
    other columns mirror `Verb`.
    """
    rows = (
        f"('{verb.code}', {verb in ON_ITEMS}, {_array(verb.states)}, nullif('{verb.wrong_state}', ''),"
        f" {_array(verb.leads_to)}, {_array(verb.changes)}, {verb.by_team},"
        f" {bool(verb.leads_to) or verb in ON_JOB_TYPES}, {verb.takes_reason}, {verb.allows_batch}, {verb in ON_BATCHES})"
        for verb in VERBS.values()
    )
    return _FUNCTION.format(rows=",\n           ".join(rows))


def not_on_mirror_function() -> str:
    """Return the SQL that defines `fencewatch.not_on_mirror()`, the permissions that an attached table lacks."""
    return (
        "CREATE OR REPLACE FUNCTION fencewatch.not_on_mirror() RETURNS text[]"
        f" LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$ SELECT {_array(NOT_ON_MIRROR)} $$;"
    )


def verb_functions_rights() -> str:
    """Return the GRANT statement that lets the SQL function `fencewatch.act` call each operator action's function."""
    functions = ", ".join(f"fencewatch.{code}(fencewatch.press)" for code in VERBS)
    return f"GRANT EXECUTE ON FUNCTION {functions} TO fencewatch_actions;"


def _array(words: Iterable[str]) -> str:
    return f"'{{{','.join(words)}}}'::text[]"
