"""The list filter `error`: part of an item's outcome code, of its fault, or of the label that pages show for them.

It never reads the text of exceptions, nor the part of an attached table's code that pages hide. Those may quote ids and
payload values.
"""

from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.queries.common.cause_labels import NO_CODE, went_wrong
from fencewatch.workitems.queries.common.scope import BECAUSE, OPEN, WAITING, IndexRange, Scope, visible_code
from fencewatch.workitems.queries.common.stored import code_for_pages, code_for_programs

# Labels are made in Python. The counters of waiting items name the few errors whose labels need to be compared.
_ERRORS = """
SELECT DISTINCT i.state, i.job_type, i.because, i.fault, coalesce(j.target, '')
  FROM fencewatch.waiting_count i LEFT JOIN fencewatch.job_type j ON j.name = i.job_type
 WHERE {tenants}
"""
_AMONG = (
    f"((i.state, i.job_type, {BECAUSE}, i.fault) IN (SELECT * FROM unnest(%(error_states)s::text[],"  # noqa: S608
    " %(error_types)s::text[], %(error_codes)s::text[], %(error_faults)s::text[]))) IS TRUE"
)


def narrow(ranges: list[IndexRange], params: dict[str, Any], scope: Scope, text: str) -> list[IndexRange]:
    """Return the `ranges` that can have items with this error, with its condition. Add its parameters to `params`."""
    wanted = text.casefold()
    errors = [
        (state, job_type, code, fault)
        for state, job_type, code, fault, target in fetch_all(
            _ERRORS.format(tenants=scope.condition), scope.params, using=DASHBOARD
        )
        if wanted in f"{'' if code == NO_CODE else code_for_programs(code, fault) or ''} {fault}".casefold()
        or wanted in went_wrong(state, _for_label(state, code, fault), fault, target=target).casefold()
    ]
    params["error"] = text
    for place, name in enumerate(("error_states", "error_types", "error_codes", "error_faults")):
        params[name] = [error[place] for error in errors]
    states = {state for state, *_ in errors}
    return [
        found.where(_AMONG if _is_counted(found) else _in_code(found))
        for found in ranges
        if found.state in states or not _is_counted(found)
    ]


def _for_label(state: str, code: str, fault: str) -> str:
    return "" if fault and is_mirror() else code_for_pages(state, code) or ""


def _in_code(found: IndexRange) -> str:
    label = "i.failed_with" if found.state in OPEN else "i.fault"
    return f"strpos(lower(concat({visible_code()}, ' ', {label})), lower(%(error)s)) > 0"


def _is_counted(found: IndexRange) -> bool:
    return found.state in WAITING and not found.closed
