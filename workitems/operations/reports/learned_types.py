"""Learning which types of line are a job type's own operation, from the lines of its items that succeeded.

For a job that makes refunds, "refund" is such a type. But a succeeded payment can have a refund or a fee too, so a
type is learned only from lines that are plainly not of that kind.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from fencewatch.workitems.models import WorkItem
from fencewatch.workitems.operations.reports.columns import Columns, guessed_kinds, hash_of_value, lines_of, may_learn
from fencewatch.workitems.operations.reports.known_items import Hit, hits_among, with_known_keys
from fencewatch.workitems.operations.reports.lines import Lines
from fencewatch.workitems.operations.reports.provider_file import Described
from fencewatch.workitems.operations.reports.table import Row
from fencewatch.workitems.operations.reports.timestamps import HOUR
from fencewatch.workitems.states import State


def learned_types(
    rows: Sequence[Row], described: Described, columns: Columns, *, job_type: str, tenant: bytes | None
) -> dict[str, list[str]]:
    """Return the hashed values that succeeded items show to mean a payment, under the heading of the type column."""
    if columns.kind is None or described.values[columns.kind] is None:
        return {}
    lines = lines_of(rows, described, replace(columns, kind=None))
    lines = with_known_keys(lines, job_type=job_type, tenant=tenant)
    places = [place for place, meaning in enumerate(lines.meanings) if meaning in ("happened", "not_known")]
    hits = hits_among(lines, places, job_type=job_type, tenant=tenant)
    if not _lists_most(lines, hits, job_type=job_type, tenant=tenant):
        return {}
    by_words, lines_with = guessed_kinds(described, columns.kind), Counter(lines.keys[place] for place in places)
    votes: Counter[str] = Counter()
    for hit in (hit for hit in hits if hit.has_succeeded):
        text = rows[hit.place][1][columns.kind]
        value = hash_of_value(text)
        if by_words.get(value) != "payment" and may_learn(described, columns.kind, text):
            # Banks book a payment days later, so the time counts only against a word such as "refund".
            is_in_time = by_words.get(value) == "not_known" or not _is_dated_apart(lines, hit)
            votes[value] += 1 if is_in_time and lines_with[lines.keys[hit.place]] == 1 else -1
    return {described.headings[columns.kind]: sorted(+votes)}


def _lists_most(lines: Lines, hits: Sequence[Hit], *, job_type: str, tenant: bytes | None) -> bool:
    """Return whether the lines name most items that succeeded in their time. A list of returns names only a few."""
    listed = len({lines.keys[hit.place] for hit in hits if hit.has_succeeded})
    if not listed:
        return False
    period = min(hit.first_at for hit in hits), max(hit.last_at for hit in hits)
    items = WorkItem.objects.for_all() if tenant is None else WorkItem.objects.for_tenants([tenant])
    succeeded = items.of_type(job_type).filter(state=State.SUCCEEDED.value, updated_at__range=period)
    return succeeded[: 2 * listed].count() < 2 * listed


def _is_dated_apart(lines: Lines, hit: Hit) -> bool:
    """Return whether a line's time is certainly more than an hour from its item's attempts."""
    at, before, after = lines.times[hit.place], *lines.moments[4 * hit.place + 2 : 4 * hit.place + 4]
    return at - before > hit.last_at.timestamp() + HOUR or at + after < hit.first_at.timestamp() - HOUR
