"""Calibration of an uploaded provider report against the work items that it mentions.

It infers the column of ids, and how far the report's clock differs.
"""

import datetime
import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice
from typing import NamedTuple

from fencewatch.workitems.features.reports.amounts import MINUS, PLUS
from fencewatch.workitems.features.reports.calls import rows_of
from fencewatch.workitems.features.reports.columns import guessed, lines_of
from fencewatch.workitems.features.reports.keys import hash_of_key, literal_hashes
from fencewatch.workitems.features.reports.lines import Covered, Lines
from fencewatch.workitems.features.reports.provider_file import Described
from fencewatch.workitems.features.reports.table import Row
from fencewatch.workitems.features.reports.timestamps import DAY, in_time

SAMPLE_LINES = 20_000


class Hit(NamedTuple):
    """An id in a provider report that matches an item, with the times of that item's first and last attempt."""

    place: int
    is_reference: bool
    has_succeeded: bool
    first_at: datetime.datetime
    last_at: datetime.datetime


def key_column(rows: Sequence[Row], described: Described, *, job_type: str, tenant: bytes | None) -> int | None:
    """Guess which report column identifies payments: the one whose cells match the most items. None if none match."""
    # A match by idempotency key counts three times as much as a match by the provider's own reference.
    cells = [(hash_of_key(text), column) for _, fields in rows for column, text in enumerate(fields) if text]
    cells += [(key, column) for _, fields in rows for column, key in literal_hashes(fields)]
    lines = lines_of(rows, described, guessed(described))
    votes: Counter[int] = Counter()
    for hit in _hits([key for key, _ in cells], lines, range(len(rows)), job_type=job_type, tenant=tenant):
        votes[cells[hit.place][1]] += 1 if hit.is_reference else 3
    return max(votes, key=lambda column: (votes[column], -column), default=None)


def with_known_keys(lines: Lines, *, job_type: str, tenant: bytes | None) -> Lines:
    """Give each line that has several ids the one that names an item. An idempotency key goes before a reference."""
    if not lines.other_keys:
        return lines
    places = sorted({place for place, _ in lines.other_keys})
    ids = list(dict.fromkeys([*((place, lines.keys[place]) for place in places), *lines.other_keys]))
    hits = _hits([key for _, key in ids], lines, places, job_type=job_type, tenant=tenant)
    keys = list(lines.keys)
    for hit in sorted(hits, key=lambda hit: (hit.is_reference, hit.place), reverse=True):  # the best one is set last
        place, key = ids[hit.place]
        keys[place] = key
    return replace(lines, keys=keys, other_keys=())


def hits_among(lines: Lines, places: Sequence[int], *, job_type: str, tenant: bytes | None) -> list[Hit]:
    """Match the report lines with these indexes to items."""
    hits = _hits([lines.keys[place] for place in places], lines, places, job_type=job_type, tenant=tenant)
    return [hit._replace(place=places[hit.place]) for hit in hits]


def hits_among_payments(lines: Lines, *, job_type: str, tenant: bytes | None) -> list[Hit]:
    """Match a sample of a report's successful payments to items. Ids listed as both debit and credit are skipped."""
    return hits_among(lines, _payments(lines), job_type=job_type, tenant=tenant)


def corrected_period(covers: Covered | None, lines: Lines, hits: Sequence[Hit]) -> Covered | None:
    """Narrow a report's period (`covers`), because the provider's dates may differ from Fencewatch's."""
    later, earlier = [], []
    for hit in hits:
        at, before, after = lines.times[hit.place], *lines.moments[4 * hit.place + 2 : 4 * hit.place + 4]
        if lines.says[hit.place] == "happened" and not math.isnan(at):
            later.append(at - before - hit.last_at.timestamp())
            earlier.append(hit.first_at.timestamp() - at - after)
    if covers is None or not later:
        return covers
    # Allow for the 90th percentile of how far the matched lines' dates lead or lag their items' attempts.
    lead, lag = (max(0, sorted(each)[len(each) * 9 // 10]) for each in (earlier, later))
    since, until = covers[0].timestamp() + lead, covers[1].timestamp() - lag
    return (in_time(since), in_time(until)) if since < until else None


def _payments(lines: Lines) -> list[int]:
    paid = [place for place, meaning in enumerate(lines.meanings) if meaning == "happened"]
    minus = {lines.keys[place] for place in paid if lines.signs[place] == MINUS}
    both = {lines.keys[place] for place in paid if lines.signs[place] == PLUS and lines.keys[place] in minus}
    return list(islice((place for place in paid if lines.keys[place] not in both), SAMPLE_LINES))


def _hits(keys: list[bytes], lines: Lines, places: Sequence[int], *, job_type: str, tenant: bytes | None) -> list[Hit]:
    """Return the items that match hashed ids (`keys`). `places` has the index of each id's line in the report."""
    if len(lines.date_orders) == 1:
        times = [lines.times[place] for place in places]
    else:
        times = [at for place in places for at in lines.moments[4 * place : 4 * place + 2]]
    times = [at for at in times if not math.isnan(at)]
    now = datetime.datetime.now(datetime.UTC).timestamp()
    # Search only the items from around the lines' dates, or from the last week if the lines have no dates.
    since, until = (min(times) - 2 * DAY, max(times) + 2 * DAY) if times else (now - 7 * DAY, now)
    sql = (
        "SELECT place - 1, is_reference, has_succeeded, first_at, last_at"
        " FROM fencewatch.known_keys(%s, %s, %b::bytea[], %s, %s)"
    )
    return [Hit(*row) for row in rows_of(sql, [job_type, tenant, keys, in_time(since), in_time(until)])]
