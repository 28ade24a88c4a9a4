"""Decides whether a list is complete: the reply must plainly say so, or the file must declare how the target pages."""

from dataclasses import dataclass

import httpx

from fencewatch.workitems.features.foreign.json_paths import field_of
from fencewatch.workitems.jobs.classification.json_replies import at, json_of
from fencewatch.workitems.jobs.providers.lookup_rules import MORE_PAGES, has_further_page

UNDECLARED = "the list does not say that it is complete"
NONE, UNTIL_EMPTY = "none", "until an empty page"


@dataclass(frozen=True, kw_only=True)
class Paging:
    """A lookup's `paging`: the `size` of a full page, the path of the field that tells of the `next` one, or `words`."""

    size: int = 0
    next: str = ""
    words: str = ""

    def why_incomplete(self, reply: httpx.Response, listed: int) -> str:
        """Return why a reply with `listed` entries may have a further page, or ""."""
        body = json_of(reply)
        for has_more in (at(body, "has_more"), at(body, "hasMore")):
            if isinstance(has_more, bool):
                return MORE_PAGES if has_more else ""
        if self.words == UNTIL_EMPTY:
            return MORE_PAGES if listed else ""
        if self.next and (value := field_of(body, self.next)) is not None:
            return MORE_PAGES if value else ""
        # A sign of a next page outweighs the file, whose path may be misspelt, or whose size may be too large.
        if has_further_page(reply, listed) or 0 < self.size <= listed:
            return MORE_PAGES
        return UNDECLARED if self == Paging() else ""
