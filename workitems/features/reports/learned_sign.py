"""Finding the sign that a report gives to payments, which tells them from money that came back."""

from collections import Counter
from collections.abc import Sequence

from fencewatch.workitems.features.reports import camt_file, camt_types
from fencewatch.workitems.features.reports.amounts import MINUS, PLUS, ZERO
from fencewatch.workitems.features.reports.columns import SIGNS, Columns, hash_of_value
from fencewatch.workitems.features.reports.evidence import (
    FEWEST_MOVEMENTS,
    are_own_debits,
    is_in_time,
    lists_movements,
    name_most_items,
)
from fencewatch.workitems.features.reports.known_items import Hit
from fencewatch.workitems.features.reports.lines import Lines
from fencewatch.workitems.features.reports.provider_file import Described


def sign_of_payments(
    lines: Lines, hits: Sequence[Hit], described: Described, columns: Columns, *, job_type: str, tenant: bytes | None
) -> int:
    """Return the sign of payments, PLUS or MINUS. ZERO means that it is unknown, so the report proves no verdict.

    The lines of succeeded items can always put the user's choice in doubt. They replace it only if they are evidence.
    """
    succeeded = [hit for hit in hits if hit.has_succeeded]
    usual = _majority(lines, succeeded)
    if chosen := SIGNS.get(columns.sign):
        return chosen if usual in (ZERO, chosen) else ZERO
    if _has_only_marked_payments(described, columns):
        return usual or _majority(lines, hits)
    if are_own_debits(lines, hits, described):
        return MINUS
    if not lists_movements(lines, described, columns):
        return PLUS
    witnesses = [hit for hit in succeeded if lines.signs[hit.place] == usual and is_in_time(lines, hit)]
    if len({lines.keys[hit.place] for hit in witnesses}) < FEWEST_MOVEMENTS:
        return ZERO
    return usual if name_most_items(lines, witnesses, hits, job_type=job_type, tenant=tenant) else ZERO


def _majority(lines: Lines, hits: Sequence[Hit]) -> int:
    votes = Counter(lines.signs[hit.place] for hit in hits)
    return ZERO if votes[PLUS] == votes[MINUS] else PLUS if votes[PLUS] > votes[MINUS] else MINUS


def _has_only_marked_payments(described: Described, columns: Columns) -> bool:
    """Return whether only those lines count as payments that a camt statement itself gives that type."""
    payments = {value for value, kind in columns.kinds.items() if kind == "payment"}
    is_typed = described.is_camt and columns.kind == camt_file.TYPE_COLUMN
    return is_typed and payments <= {hash_of_value(camt_types.PAYMENT)}
