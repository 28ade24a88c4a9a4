"""The entries that the form for marks offers to select, and those that the user has selected.

A box for many entries has their numbers as its value. So it selects what the page counted, even if the list has changed
since, and sending it twice does not go on to further entries.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from fencewatch.workitems.features.audit import reviews
from fencewatch.workitems.features.audit.entries import EntryPage, keys
from fencewatch.workitems.features.audit.reviews import MOST_MARKED, ReviewFilters
from fencewatch.workitems.queries.common.scope import Scope


@dataclass(frozen=True, kw_only=True)
class Box:
    """A checkbox that selects several entries."""

    code: str
    label: str
    entries: Sequence[int]
    is_ticked: bool

    @property
    def value(self) -> str:
        """The entries' numbers as the form sends them."""
        return ",".join(map(str, self.entries))


@dataclass(frozen=True, kw_only=True)
class Selection:
    """The state of the form. `rows` has the page's entries that the user may mark.

    `refused` has the entries that were sent but are not the user's to mark. They are no longer selected.
    """

    rows: frozenset[int]
    boxes: tuple[Box, ...]
    ticked: frozenset[int]
    refused: tuple[int, ...]


def selection(
    scope: Scope, filters: ReviewFilters, page: EntryPage, *, marked: Collection[int], sent: Sequence[int]
) -> Selection:
    """Return the form for a page of the list. `scope` is what the user may mark, and `sent` what a refused form selected.

    Unless the list is filtered by a mark, boxes leave out `marked` entries, so that none overwrites a mark unseen.
    """
    refused = reviews.outside(scope, sent) if sent else []
    ticked = frozenset(sent).difference(refused)
    own = [row.entry_id for row in page.rows if scope.sees_all or bytes(row.tenant_digest or b"") in scope.tenants]
    which = ""
    if filters.mark in ("", "none"):
        which, filters = " not marked", replace(filters, mark="none", marked=tuple(marked))
    on_page = [number for number in own if not which or number not in marked]
    listed = on_page
    if page.onward or page.backward or not page.rows:
        listed = [number for _, number in keys(scope, filters, None, take=MOST_MARKED + 1, ascending=False)]
    how_many, listed = "The newest" if len(listed) > MOST_MARKED else "All", listed[:MOST_MARKED]
    offered = [
        ("page", f"The {len(on_page)}{which} on this page", on_page if set(on_page) != set(listed) else []),
        ("list", f"{how_many} {len(listed)}{which} in this list", listed),
    ]
    boxes = [
        Box(code=code, label=label, entries=numbers, is_ticked=ticked.issuperset(numbers))
        for code, label, numbers in offered
        if numbers
    ]
    if rest := sorted(ticked.difference(own, *(box.entries for box in boxes if box.is_ticked))):
        label = f"The {len(rest)} that you selected and this page does not show"
        boxes.append(Box(code="rest", label=label, entries=rest, is_ticked=True))
    return Selection(rows=frozenset(own), boxes=tuple(boxes), ticked=ticked, refused=tuple(refused))
