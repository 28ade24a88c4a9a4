"""The work list's data: a page of items, their next steps, and the item count of each state."""

import functools
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from fencewatch.dashboard.services import merging
from fencewatch.dashboard.services.items import page_in_time
from fencewatch.workitems.queries.common.reading import in_parts, stamp_of
from fencewatch.workitems.queries.common.scope import Filters, Scope
from fencewatch.workitems.queries.work.lists import Page
from fencewatch.workitems.queries.work.next_step import Step, next_steps
from fencewatch.workitems.queries.work.state_counts import Count, state_counts

ROWS = 25  # on a page; at each poll, the database checks the next step of every row


@dataclass(frozen=True, kw_only=True)
class Listing:
    """A page of items with what only the dashboard shows beside it. `left_out` names the parts that timed out."""

    page: Page
    steps: Mapping[bytes, Step] | None  # by digest; None if they timed out
    counts: Mapping[str, Count]  # by state or condition
    left_out: tuple[str, ...] = ()

    @functools.cached_property
    def stamp(self) -> str:
        """A hash of the displayed data, which polling uses to detect changes."""
        steps = [step.code for step in self._shown_steps]
        shown = (self.page.stamp, steps, sorted(self.counts.items()), self.left_out)
        return stamp_of(self.page.at, *shown, bucket_seconds=60)

    def commonest_verb(self, among: Collection[str]) -> str:
        """Return the action, of those in `among`, that is the next step of the most rows, or "" if none is."""
        verbs = Counter(step.verb for step in self._shown_steps if step.verb in among)
        return max(verbs, key=verbs.__getitem__, default="")

    @property
    def _shown_steps(self) -> list[Step]:
        steps = self.steps or {}
        return [steps[row.digest] for row in self.page.rows if row.digest in steps]


def read_listing(scope: Scope, filters: Filters, cursor: str | None) -> Listing | None:
    """Return the current shard's part of the list, or None if the query for its items times out."""
    page = page_in_time(scope, filters, cursor, ROWS)
    if page is None:
        return None
    with in_parts() as parts:
        steps = parts.read("the next steps", lambda: next_steps(page.rows))
        counts = parts.read("the counts of the states", lambda: state_counts(scope, filters, at=page.at))
    return Listing(page=page, steps=steps, counts=counts or {}, left_out=parts.left_out)


def merged(found: Sequence[Listing], cursor: str | None) -> Listing:
    """Merge what the shards returned for the same cursor. A part that one of them left out is left out for all."""
    if len(found) == 1:
        return found[0]
    steps = [one.steps for one in found if one.steps is not None]
    keys = [key for key in found[0].counts if all(key in one.counts for one in found)]
    return Listing(
        page=merging.pages([one.page for one in found], cursor, size=ROWS),
        steps={digest: step for some in steps for digest, step in some.items()} if len(steps) == len(found) else None,
        counts={key: sum((one.counts[key] for one in found), Count()) for key in keys},
        left_out=tuple(dict.fromkeys(part for one in found for part in one.left_out)),
    )
