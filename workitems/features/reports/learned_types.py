"""Learning which types of line are a job type's own operation, from the lines of its items.

For a job that makes refunds, "refund" is such a type. But a succeeded payment can have a refund or a fee too, so a
type is learned only from lines that are plainly not of that kind.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from fencewatch.workitems.features.reports import camt_types
from fencewatch.workitems.features.reports.columns import (
    OBJECT,
    REFUND,
    Columns,
    guessed_kinds,
    hash_of_value,
    is_list_of_refunds,
    lines_of,
    may_learn,
)
from fencewatch.workitems.features.reports.evidence import (
    FEWEST_MOVEMENTS,
    are_own_debits,
    is_in_time,
    lists_movements,
    name_most_items,
)
from fencewatch.workitems.features.reports.known_items import Hit, hits_among, with_known_keys
from fencewatch.workitems.features.reports.lines import Lines
from fencewatch.workitems.features.reports.provider_file import Described
from fencewatch.workitems.features.reports.table import Row

CALL_SECONDS = 300  # allows for the duration of a call, and for the provider's clock


def learned_types(
    rows: Sequence[Row], described: Described, columns: Columns, *, job_type: str, tenant: bytes | None
) -> dict[str, list[str]]:
    """Return the hashed values that the items show to mean a payment, if any, under the heading of the type column."""
    if columns.kind is None or described.values[columns.kind] is None:
        return {}
    lines = lines_of(rows, described, replace(columns, kind=None))
    lines = with_known_keys(lines, job_type=job_type, tenant=tenant)
    places = [place for place, meaning in enumerate(lines.meanings) if meaning in ("happened", "not_known")]
    hits = hits_among(lines, places, job_type=job_type, tenant=tenant)
    if _are_own_refunds(lines, hits, described, columns):
        return {OBJECT: [hash_of_value(REFUND)]}
    is_uncoded = {rows[hit.place][1][columns.kind] for hit in hits} == {camt_types.NO_CODE}
    if is_uncoded and are_own_debits(lines, hits, described):
        return {described.headings[columns.kind]: [hash_of_value(camt_types.NO_CODE)]}
    lines = _in_likelier_date_order(lines, hits)
    lines_with = Counter(lines.keys[place] for place in places)
    succeeded = [hit for hit in hits if hit.has_succeeded]
    witnesses = [hit for hit in succeeded if lines_with[lines.keys[hit.place]] == 1 and is_in_time(lines, hit)]
    texts = {hit.place: rows[hit.place][1][columns.kind] for hit in succeeded}
    hashes = {text: hash_of_value(text) for text in set(texts.values()) if may_learn(described, columns.kind, text)}
    in_all, in_favour = (Counter(hashes.get(texts[hit.place], "") for hit in some) for some in (succeeded, witnesses))
    fewest = FEWEST_MOVEMENTS if lists_movements(lines, described, columns) else 1
    by_words = guessed_kinds(described, columns.kind)
    learned = sorted(
        value
        for value, votes in in_favour.items()
        if value and by_words.get(value) != "payment" and votes >= fewest and 2 * votes > in_all[value]
    )
    if learned and name_most_items(lines, witnesses, hits, job_type=job_type, tenant=tenant):
        return {described.headings[columns.kind]: learned}
    return {}


def _are_own_refunds(lines: Lines, hits: Sequence[Hit], described: Described, columns: Columns) -> bool:
    """Return whether the items' own calls made the refunds in Stripe's list, which needs no succeeded item.

    Each refund then has succeeded, has the item's key in its own metadata, and was created during the item's attempts.
    """
    numbers = (columns.kind, columns.status, columns.time, columns.key)
    *chosen, key = ("" if number is None else described.headings[number] for number in numbers)
    if not (is_list_of_refunds(described) and chosen == [OBJECT, "status", "created"] and key.startswith("metadata.")):
        return False
    return bool(hits) and all(
        lines.meanings[hit.place] == "happened"
        and not hit.is_reference
        and hit.first_at.timestamp() - CALL_SECONDS <= lines.times[hit.place] <= hit.last_at.timestamp() + CALL_SECONDS
        for hit in hits
    )


def _in_likelier_date_order(lines: Lines, hits: Sequence[Hit]) -> Lines:
    """Read ambiguous dates in the order that fits the items' attempts. The user has not been asked about it yet."""
    if len(lines.date_orders) < 2:
        return lines
    readings = [replace(lines, chosen_order=order) for order in lines.date_orders]
    return max(readings, key=lambda reading: sum(is_in_time(reading, hit) for hit in hits))
