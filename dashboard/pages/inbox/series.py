"""The items of an inbox group that a user replaces one after the other. The editor's form carries those still to come."""

import re
from dataclasses import dataclass, replace

from django.http import QueryDict

from fencewatch.dashboard.pages.common.action_forms import SECOND_APPROVER_NEEDED
from fencewatch.dashboard.pages.inbox.views import group_in, group_url
from fencewatch.workitems.operations import actions
from fencewatch.workitems.queries.common.reading import items_clock
from fencewatch.workitems.queries.common.rows import rows_of
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.inbox.inbox import GroupName
from fencewatch.workitems.queries.work import find
from fencewatch.workitems.states import State


@dataclass(frozen=True, kw_only=True)
class Series:
    """A group, and the digests of its items that follow the one in the editor."""

    group: GroupName
    rest: tuple[bytes, ...]

    @property
    def url(self) -> str:
        """The address of the group's page."""
        return group_url(self.group)

    @property
    def rest_text(self) -> str:
        """The value of the form's field `rest`."""
        return " ".join(digest.hex() for digest in self.rest)


def posted_series(data: QueryDict) -> Series | None:
    """Parse the editor's form. None if the editor was opened from an item's page."""
    if data.get("of") != "group":
        return None
    rest = re.findall("[0-9a-f]{64}", data.get("rest", ""))[: inbox.SHOWN]
    return Series(group=group_in(data), rest=tuple(map(bytes.fromhex, rest)))


def new_series(scope: Scope, data: QueryDict) -> Series:
    """Choose from a group's page: the selected items, else those that are not known to be valid, else all."""
    group = group_in(data)
    shown = inbox.members(scope, group).members
    if ticked := {text.partition(":")[0] for text in data.getlist("item")}:
        chosen = [one for one in shown if one.row.full in ticked]
    else:
        chosen = [one for one in shown if not (one.payload_check and one.payload_check.valid_until)] or list(shown)
    return Series(group=group, rest=tuple(one.row.digest for one in chosen))


def advance(series: Series) -> tuple[bytes, Series] | None:
    """Return the next item that is still quarantined and that the user may replace, with the series after it."""
    current = find.current_digests(series.rest)  # the tenant's key may have been rotated since the series began
    rest = tuple(current.get(digest, digest) for digest in series.rest)
    waiting = {row.digest for row in rows_of(rest, at=items_clock()) if row.state is State.QUARANTINED}
    for place, digest in enumerate(rest, start=1):
        offers = actions.offers(digest) if digest in waiting else ()
        if any(offer.verb == "replace" and offer.because in (None, SECOND_APPROVER_NEEDED) for offer in offers):
            return digest, replace(series, rest=rest[place:])
    return None
