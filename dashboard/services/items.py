"""Reading items: one, a page of the list, and the export of their real ids."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from uuid import UUID

from fencewatch.dashboard.people.access import STATEMENT_MILLISECONDS, Person, TooSlow
from fencewatch.dashboard.routing.access import Access
from fencewatch.dashboard.services import merging
from fencewatch.dashboard.services.caller import Caller, ShardsMissing
from fencewatch.dashboard.services.ownership import of_item
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.audit import id_export
from fencewatch.workitems.operations import actions
from fencewatch.workitems.queries.common.payload_hashes import may_see_hash
from fencewatch.workitems.queries.common.reading import in_parts
from fencewatch.workitems.queries.common.scope import Filters, Scope
from fencewatch.workitems.queries.status import mirror
from fencewatch.workitems.queries.work import find, lists
from fencewatch.workitems.queries.work.item import Item, read_item
from fencewatch.workitems.queries.work.lists import Page, read_items

SEARCH_MILLISECONDS = 2_000  # for a filter or an order that may have to read many items


class SeveralShards(FencewatchError):
    """The selected items are on more than one shard."""

    def __init__(self, names: list[str]) -> None:
        super().__init__(
            f"such items are in {' and '.join(names)}. Run this once for each: `fencewatch --in {names[0]} …`."
        )


def read(
    caller: Caller, digest: bytes, *, before_event: int | None = None
) -> tuple[Item, tuple[actions.Offer, ...], mirror.Status | None] | None:
    """Return an item whole, with the actions that the user may perform, or None if the user sees no such item.

    Its payload's hashes are empty unless the user may reveal that payload.
    """
    with caller.on_shard_of(of_item(digest)), caller.context() as person:
        item = read_item(person.scope, find.current_digest(person.scope, digest) or digest, before_event=before_event)
        if item is None:
            return None
        if item.left_out:
            raise TooSlow(f"The database took too long for {'; '.join(item.left_out)}. Try again.")
        if not may_see_hash(item.tenant_digest, item.job_type):
            check = item.payload_check and replace(item.payload_check, hash_found="")
            item = replace(item, payload_hash="", payload_check=check)
        return item, actions.offers(item.digest), mirror.status_if_any()


def listing(caller: Caller, filters: Filters, cursor: str | None, *, size: int) -> tuple[Page, mirror.Status | None]:
    """Return one page of the items of all shards that answer."""

    def of_shard(person: Person) -> tuple[Page, mirror.Status | None]:
        if found := page_in_time(person.scope, filters, cursor, size):
            return found, mirror.status_if_any()
        raise TooSlow

    pages, statuses = zip(*caller.query_each(of_shard).values(), strict=True)
    return merging.pages(list(pages), cursor, size=size), statuses[0]  # a mirror has no shards


def page_in_time(scope: Scope, filters: Filters, cursor: str | None, size: int) -> Page | None:
    """Return one page of the current shard's items, or None if its query times out."""
    limit = SEARCH_MILLISECONDS if filters.searches or filters.sort else STATEMENT_MILLISECONDS
    with in_parts(limit, generic_plans=filters.looks_back or filters.sort is not None) as parts:
        return parts.read("the items", lambda: read_items(scope, filters, cursor, size))


@contextmanager
def on_shard_of_matches(caller: Caller, filters: Filters) -> Iterator[None]:
    """Within the block, work only on the shard whose items match `filters`. Raise ShardsMissing or SeveralShards."""
    if caller.shard_count == 1:
        yield
        return
    first = caller.query_each(lambda person: next(lists.digests(person.scope, filters, maximum=1, step=1), None))
    if caller.missing:
        raise ShardsMissing(caller.missing)
    names = [name for name, digests in first.items() if digests]
    if len(names) > 1:
        raise SeveralShards(names)
    with caller.on_shard((names or [*first])[0]):
        yield


def export_ids(
    caller: Caller, selection: id_export.Selection, *, reason: str, token: UUID | None
) -> list[id_export.Row]:
    """Audit an export of real ids on each shard, and return its rows. Raise ExportRefused."""
    caller = replace(caller, access=Access.SIGNED_IN)  # for the database to refuse and audit, in a later step
    return id_export.export(
        selection,
        reason=reason,
        token=token,
        each=lambda step: caller.query_each(lambda person: step(person.scope), writes=True).values(),
        shard_count=caller.shard_count,
    )
