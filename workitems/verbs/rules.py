"""The SQL generated from the action registry: `fencewatch.verbs()`, `fencewatch.not_on_mirror()` and the grants."""

from collections.abc import Iterable

from fencewatch.workitems.verbs import NOT_ON_MIRROR, ON_BATCHES, ON_ITEMS, ON_JOB_TYPES, VERBS

_COLUMNS = """
    verb text, on_item boolean, states text[], wrong_state text, leads_to text[], changes text[],
    by_team boolean, has_trigger boolean, takes_reason boolean, for_many boolean, on_batch boolean"""
# Each action reads this function ten times. A constant array is inlined, whereas VALUES would be computed anew.
_FUNCTION = """\
CREATE TYPE fencewatch.verb_rule AS ({columns});
CREATE OR REPLACE FUNCTION fencewatch.verbs() RETURNS TABLE ({columns})
LANGUAGE sql IMMUTABLE
BEGIN ATOMIC
    SELECT * FROM unnest(ARRAY[{rows}]::fencewatch.verb_rule[]);
END;
"""


def verbs_function() -> str:
    """Return the SQL that defines `fencewatch.verbs()`, with one row per action in display order.

    `on_item` and `on_batch` say what the action applies to. `has_trigger` means that a trigger audits its change. The
    other columns mirror `Verb`.
    """
    rows = (
        f"'({verb.code},{verb in ON_ITEMS},{_field(verb.states)},{verb.wrong_state},{_field(verb.leads_to)},"
        f"{_field(verb.changes)},{verb.by_team},{bool(verb.leads_to) or verb in ON_JOB_TYPES},{verb.takes_reason},"
        f"{verb.allows_batch},{verb in ON_BATCHES})'"
        for verb in VERBS.values()
    )
    return _FUNCTION.format(columns=_COLUMNS, rows=",\n           ".join(rows))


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


def _field(words: Iterable[str]) -> str:
    """Return an array as a field in the text of a row."""
    return f'"{{{",".join(words)}}}"'
