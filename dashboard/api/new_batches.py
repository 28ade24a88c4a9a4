"""The endpoint that makes a batch from listed items or from a filter: one on each shard that has such items."""

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Annotated, Any, Literal, TypedDict
from urllib.parse import urlencode
from uuid import UUID

from django.db import transaction
from pydantic import Field

from fencewatch.dashboard.api.actions import KEY, absent, action_token, applied
from fencewatch.dashboard.api.batch_shapes import BatchProgress, progress_as_json
from fencewatch.dashboard.api.context import ApiRequest, as_user, on_shard_of, query_each, shard_down
from fencewatch.dashboard.api.endpoints import endpoint
from fencewatch.dashboard.api.fields import Body, Omitted
from fencewatch.dashboard.api.item_actions import StateAndFence
from fencewatch.dashboard.api.items import ItemFilters
from fencewatch.dashboard.api.problems import Problem, invalid
from fencewatch.dashboard.pages.work.filters import pairs_in
from fencewatch.dashboard.people.access import Person
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db import shards
from fencewatch.workitems.models import Batch, BatchItem, ItemKey, Tenant
from fencewatch.workitems.operations import batches as operations
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.queries import batches, lists
from fencewatch.workitems.queries.overview import CAP, BadFilter, Filters
from fencewatch.workitems.verbs import FOR_MANY

CHANGES_SHOWN = 100


class SeenItem(StateAndFence):
    """An item as the caller saw it."""

    digest: str = Field(pattern="^[0-9a-f]{64}$")


class NewBatch(Body):
    """An action and its items. It needs either `items` or `filter`."""

    verb: Literal[*FOR_MANY]  # type: ignore[valid-type]
    items: Annotated[list[SeenItem], Field(min_length=1, max_length=CAP)] | Omitted = None
    filter: ItemFilters | Omitted = Field(None, description="The filters of the item list. At least one must be set.")
    limit: int = Field(operations.MOST, ge=1, le=operations.MOST, description="With `filter`: the oldest so many.")


class Made(TypedDict):
    """The previews of new batches."""

    batches: Annotated[list[BatchProgress], Field(description="One for each shard that has such items.")]
    repeated: bool
    missing_shards: Annotated[list[str], Field(description="Shards that did not answer, and so have no batch.")]


@dataclass(frozen=True, kw_only=True)
class _Share:
    """A shard's part in a new batch."""

    digests: list[bytes]  # its listed items, or the first that matches the filter
    earlier: Batch | None  # the batch that the same idempotency key made here


@endpoint("POST", "batches", name="batches", response=Made, tag="batches", errors=[409])
def create_batch(request: ApiRequest, body: NewBatch, key: str | None = KEY) -> Made:
    """Make a batch, and preview it.

    No item changes until the batch is started. Only a user's newest five batches that have not started are kept.
    """
    filters, listed = _filters(body), [bytes.fromhex(item.digest) for item in body.items or ()]

    def share(person: Person) -> _Share:
        found = next(lists.digests(person.scope, filters, most=1, step=1), []) if filters else _here(listed)
        earlier = batches.made_with(action_token(person, key), user_id=person.user_id) if key else None
        return _Share(digests=found, earlier=earlier)

    shares, missing = query_each(request, share)
    names = [name for name, one in shares.items() if one.digests]
    if earlier := next((one.earlier for one in shares.values() if one.earlier), None):
        _require_same_input(earlier, body)
        # A repeat completes what the first request left undone, but adds no shard.
        names = [name for name in earlier.chosen_by["shards"] if name in shares]
    elif not names or set(listed) - {digest for one in shares.values() for digest in one.digests}:
        raise shard_down(missing) if missing else absent("no_such_item") if listed else _no_items()
    chosen = {"by": "filter", "query": urlencode(pairs_in(body.filter.query()))} if body.filter else {"by": "ticks"}
    chosen_by = {**chosen, "input": _input_hash(body), "shards": earlier.chosen_by["shards"] if earlier else names}

    def make(name: str) -> tuple[BatchProgress, bool]:
        with on_shard_of(request, lambda _: shards.shown_name() == name), as_user(request, writes=True) as person:
            token = action_token(person, key)
            steps: Iterable[list[bytes]] = [shares[name].digests]
            if filters:
                steps = lists.digests(person.scope, filters, most=body.limit, step=operations.STEP)
            if batch := _freeze(body, steps, chosen_by | ({"once": str(token)} if key else {})):
                return _preview(batch), False
            found = batches.made_with(token, user_id=person.user_id)
            if found is None:
                raise Problem(403, "not_permitted", refusal_message("not_permitted"))
            _require_same_input(found, body)
            return _preview(found.batch_id), True

    made = [make(name) for name in names]
    return Made(batches=[one for one, _ in made], repeated=all(again for _, again in made), missing_shards=missing)


def _filters(body: NewBatch) -> Filters | None:
    """Return the filters that select the items, oldest first, or None if the items are listed."""
    if (body.items is None) == (body.filter is None):
        raise invalid(("body", "Give either `items` or `filter`."))
    if body.filter is None:
        if body.limit != operations.MOST:
            raise invalid(("body.limit", "This goes only with `filter`."))
        return None
    if empty := sorted(name for name in body.filter.model_fields_set if getattr(body.filter, name) == []):
        raise BadFilter(f"the filter “{empty[0]}” is empty. Give it a value, or leave it out.")
    filters = body.filter.filters()
    if filters.is_empty:
        raise BadFilter("without a filter, this would mean all unfinished work. Choose a state or a job type.")
    return replace(filters, order="oldest")


def _here(digests: list[bytes]) -> list[bytes]:
    """Return those of these items that the user may see and whose tenant lives on this shard, in the same order."""
    tenants = Tenant.objects.for_all().filter(lives_in=None).values("tenant_digest")
    keys = ItemKey.objects.for_all().filter(op_digest__in=digests, tenant_digest__in=tenants)
    found = set(map(bytes, keys.values_list("op_digest", flat=True)))
    return [digest for digest in digests if digest in found]


def _freeze(body: NewBatch, steps: Iterable[list[bytes]], chosen_by: dict[str, Any]) -> UUID | None:
    """Make a batch on this shard. Return None if the user may not, or has made one with the same key.

    Raise a problem, and leave nothing behind, if an item is not as the caller saw it.
    """
    with transaction.atomic(using=DASHBOARD):
        batch = operations.open_batch(body.verb, chosen_by=chosen_by)
        if batch is None:
            return None
        if not operations.fill(batch, steps):
            raise _no_items()
        if body.items and (changed := _changed(batch, body.items)):
            detail = f"{len(changed):,} of the items changed after you read them. Read them again, and use a new key."
            raise Problem(409, "changed_meanwhile", detail, changed=changed[:CHANGES_SHOWN])
    return batch


def _changed(batch: UUID, seen: list[SeenItem]) -> list[str]:
    """Return the digests of the items that a batch holds with another state or fence than the caller saw."""
    rows = BatchItem.objects.filter(batch_id=batch).values_list("op_digest", "state", "fence")
    frozen = {bytes(digest).hex(): (state, fence) for digest, state, fence in rows}
    return [one.digest for one in seen if frozen.get(one.digest, (one.state, one.fence)) != (one.state, one.fence)]


def _preview(batch: UUID) -> BatchProgress:
    found = batches.progress(batch)
    if found is None:  # the user has just made five newer ones
        raise absent("no_such_batch")
    return progress_as_json(found)


def _input_hash(body: NewBatch) -> str:
    return hashlib.sha256(body.model_dump_json(exclude_defaults=True).encode()).hexdigest()


def _require_same_input(earlier: Batch, body: NewBatch) -> None:
    if earlier.chosen_by["input"] != _input_hash(body):
        applied(ActionResult(outcome="refused", because="token_reused"))


def _no_items() -> Problem:
    return Problem(422, "no_items", "No item matches, so no batch was made.")
