"""The real outcomes of a batch's items: how many were done once, twice or not at all, and how many are still open."""

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.models import Batch
from fencewatch.workitems.queries.batches.batches import SHOWN

SETTLED = ("once", "twice", "never")
"""`once`: it succeeded, and a second effect was impossible or would have been seen. `twice`: a double effect is known.
`never`: it failed or was ended."""

OUTCOMES = ("once", "uncounted", "twice", "never", "unknown", "open", "quarantined", "replaced", "gone", "removed")
"""Each item has exactly one. `uncounted` has succeeded, perhaps more than once. `open` is queued or claimed, `gone` has
vanished from a mirrored table, and `removed` has left this database, as by retention."""

_COUNTS = """
SELECT o.outcome, count(*),
       (array_agg(o.place ORDER BY o.place) FILTER (WHERE o.outcome = %(only)s AND o.place > %(after)s))[:%(take)s],
       min(o.counted_at)
  FROM fencewatch.item_outcomes(%(batch)s, 0, 2147483647) o
 GROUP BY o.outcome"""
_OF_ITEMS = "SELECT o.* FROM unnest(%s::int[]) p, fencewatch.item_outcomes(%s, p, p) o"
# OFFSET keeps the planner from reading all items of the batches. Doubles are few.
_DOUBLES = """
SELECT i.batch_id, count(*)
  FROM fencewatch.double_effect d
 CROSS JOIN LATERAL (SELECT b.batch_id FROM fencewatch.batch_item b
                      WHERE b.batch_id = ANY (%s::uuid[]) AND b.op_digest = d.op_digest OFFSET 0) i
 GROUP BY i.batch_id"""


class ItemOutcome(NamedTuple):
    """One item's outcome, and when its effects were counted if that is what the outcome rests on."""

    code: str
    counted_at: datetime.datetime | None


@dataclass(frozen=True, kw_only=True)
class Outcomes:
    """The present outcomes of a batch's items."""

    counts: Mapping[str, int]  # they add up to the batch's items; a zero is there only if it is certain
    places: tuple[int, ...]  # one page of the items with the requested outcome
    counted_since: datetime.datetime | None = None  # the oldest count by which an item is done once


def outcomes(batch: Batch, *, only: str = "", after: int = 0) -> Outcomes:
    """Count a batch's items by outcome, and find the next page of those with the outcome `only`."""
    params = {"batch": batch.batch_id, "only": only, "after": after, "take": SHOWN}
    rows = fetch_all(_COUNTS, params, using=DASHBOARD)
    found = {outcome: count for outcome, count, *_ in rows if outcome != "removed"}
    found["removed"] = batch.items - sum(found.values())  # retention also removes the batch's own rows, in parts
    zeros = SETTLED if "once" in found and sum(found.get(one, 0) for one in SETTLED) == batch.items else ()
    return Outcomes(
        counts={outcome: found.get(outcome, 0) for outcome in OUTCOMES if outcome in zeros or found.get(outcome)},
        places=tuple(place for _, _, places, _ in rows for place in places or ()),
        counted_since=next((oldest for outcome, _, _, oldest in rows if outcome == "once"), None),
    )


def outcomes_at(batch: Batch, places: Sequence[int]) -> dict[int, ItemOutcome]:
    """Return the outcomes of a batch's items at these places. A batch that has not started has none."""
    rows = fetch_all(_OF_ITEMS, [list(places), batch.batch_id], using=DASHBOARD) if batch.started_at else []
    return {place: ItemOutcome(*rest) for place, *rest in rows}


def doubles_in(batches: Sequence[Batch]) -> dict[UUID, int]:
    """Return how many items have happened twice, for each of these batches that has any."""
    return dict(fetch_all(_DOUBLES, [[one.batch_id for one in batches]], using=DASHBOARD)) if batches else {}
