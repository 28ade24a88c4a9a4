"""Batches: making one on each shard that has the selected items, reading it, and starting or controlling it."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import batched
from typing import Any
from uuid import UUID

from django.db import transaction

from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.services.caller import Caller, ShardsMissing
from fencewatch.dashboard.services.ownership import Locator, of_row, owned_digests
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.models import Batch, BatchItem
from fencewatch.workitems.operations import batches as operations
from fencewatch.workitems.operations.actions import ActionResult
from fencewatch.workitems.queries.approvals.endings import declines_about
from fencewatch.workitems.queries.batches import batches
from fencewatch.workitems.queries.common.scope import BadFilter, Filters
from fencewatch.workitems.queries.inbox import inbox
from fencewatch.workitems.queries.work import lists
from fencewatch.workitems.verbs import VERBS
from fencewatch.workitems.verbs.row import Input

type Seen = tuple[str, int]  # an item's state and fence

BARRED = ("not_permitted", "read_only", "not_in_profile")  # the user, or the attached table, rules the action out


class NotMade(Exception):
    """No batch was made, for the reason `because`.

    It is `no_items`, `no_such_item`, `token_reused`, one of `BARRED`, or `changed_meanwhile` with the `changed` digests.
    """

    def __init__(self, because: str, changed: Sequence[bytes] = ()) -> None:
        super().__init__(because)
        self.because, self.changed = because, changed


@dataclass(frozen=True, kw_only=True)
class Selection:
    """The items for a new batch."""

    chosen_by: Mapping[str, str]  # stored with the batch, for display
    steps: Callable[[Person], Iterable[Sequence[bytes]]]  # yields the current shard's digests in chunks
    seen: Mapping[bytes, Seen] = field(default_factory=dict)  # items that must all exist, with this state and fence


@dataclass(frozen=True, kw_only=True)
class Once:
    """An idempotency token, with a hash of the input that a repeat must match."""

    token: UUID
    input_hash: str


@dataclass(frozen=True, kw_only=True)
class Made:
    """A new batch."""

    batch_id: UUID
    repeated: bool = False


def by_filter(filters: Filters, *, query: str, limit: int = operations.MAX_ITEMS) -> Selection:
    """Select the oldest items that match `filters`, which `query` spells for the work list. Raise BadFilter if empty."""
    if filters.is_empty:
        raise BadFilter("without a filter, this would mean all unfinished work. Choose a state or a job type.")
    oldest, maximum = filters.in_order("-age"), min(limit, operations.MAX_ITEMS)
    return Selection(
        chosen_by={"by": "filter", "query": query},
        steps=lambda person: lists.digests(person.scope, oldest, maximum=maximum, step=operations.STEP),
    )


def by_digests(digests: Sequence[bytes], *, seen: Mapping[bytes, Seen] | None = None) -> Selection:
    """Select up to `STEP` items by their digests, which may date from before a key rotation."""
    return Selection(chosen_by={"by": "ticks"}, steps=lambda _: [[*owned_digests(digests).values()]], seen=seen or {})


def by_group(group: inbox.GroupName) -> Selection:
    """Select the items of a group of the inbox."""
    return Selection(
        chosen_by={"by": "group", "type": group.job_type},
        steps=lambda person: batched(inbox.digests(person.scope, group, take=operations.MAX_ITEMS), operations.STEP),
    )


def rest_of(batch_id: UUID) -> Selection:
    """Select the items that an earlier batch has left undone."""
    return Selection(
        chosen_by={"by": "batch", "batch": str(batch_id)},
        steps=lambda _: batches.digests_left(batch_id, step=operations.STEP) if _batch(batch_id) else (),
    )


def create(caller: Caller, verb: str, selection: Selection, *, once: Once | None = None) -> dict[str, Made]:
    """Make a batch on each shard that has selected items, and return them by shard. No item changes yet.

    A repeat with the same `once` returns the batches that exist, and makes those that the first call left undone.
    Raises: NotMade; ShardsMissing if the items may be on a shard that does not answer.
    """

    def share(person: Person) -> tuple[bool, Collection[bytes], Batch | None]:
        if because := inbox.refusals([verb])[verb]:
            raise NotMade(because)
        earlier = batches.made_with(once.token, user_id=person.user_id) if once else None
        return any(selection.steps(person)), owned_digests([*selection.seen]), earlier

    shares = caller.query_each(share)
    names = [name for name, (has_items, _, _) in shares.items() if has_items]
    unknown = set(selection.seen).difference(*(owned for _, owned, _ in shares.values()))
    if earlier := next((one for _, _, one in shares.values() if one), None):
        _require_same_input(earlier, once)
        names = earlier.chosen_by["shards"]  # a repeat adds no shard
    elif unknown or not names:
        if caller.missing and caller.shard_count > 1:
            raise ShardsMissing(caller.missing)
        raise NotMade("no_such_item" if unknown else "no_items")
    repeat = {"once": str(once.token), "input": once.input_hash, "shards": names} if once else {}

    def make(name: str) -> Made:
        with caller.on_shard(name), caller.context(writes=True) as person:
            if batch_id := _freeze(person, verb, selection, {**selection.chosen_by, **repeat}):
                return Made(batch_id=batch_id)
            found = batches.made_with(once.token, user_id=person.user_id) if once else None
        if found is None:
            raise NotMade("not_permitted")
        _require_same_input(found, once)
        return Made(batch_id=found.batch_id, repeated=True)

    return {name: make(name) for name in names if name in shares}


def progress(caller: Caller, batch_id: UUID) -> batches.Progress | None:
    """Return a batch with its preview, progress or results, or None if the user sees no such batch."""
    with caller.on_shard_of(of_batch(batch_id)), caller.context():
        found = batches.progress(batch_id)
        return found and replace(found, declines=declines_about(found.batch))


def decide(
    caller: Caller,
    verb: str,
    batch_id: UUID,
    *,
    reason: str | None,
    token: UUID | None,
    items_hash: str | None,
    texts: Mapping[str, str],
    pace: Mapping[str, int],
    then: str = "",
) -> ActionResult:
    """Start, agree to, decline, pause, resume or cancel a batch.

    `items_hash` stands for the items that the user saw; None takes them as they are. To start, `texts` has the inputs
    of the batch's action by name, `pace` may have `first` and `speed`, and `then` names a follow-up.
    """
    with caller.acting(of_batch(batch_id)):
        batch = _batch(batch_id)
        inputs = start_inputs(batch, texts) if batch and verb == "start_batch" else ()
        given = {one.name: one.read(texts.get(one.name, "")) for one in inputs}
        if then and verb == "start_batch":
            given["then"] = then
        if items_hash is None:
            items_hash = bytes(batch.items_hash).hex() if batch else ""
        return operations.decide(
            verb, batch_id, reason=reason, token=token, items_hash=items_hash, given={**given, **pace}
        )


def start_inputs(batch: Batch, texts: Mapping[str, str]) -> tuple[Input, ...]:
    """Return the inputs with which a batch starts. A batch of approvals may have a verdict's, if `texts` has one."""
    return VERBS["verdict" if batch.verb == "approve" and texts.get("verdict") else batch.verb].inputs


def of_batch(batch_id: UUID) -> Locator:
    """Return the locator of a batch."""
    return of_row(Batch, batch_id)


def _batch(batch_id: UUID) -> Batch | None:
    return Batch.objects.filter(batch_id=batch_id).first()


def _freeze(person: Person, verb: str, selection: Selection, chosen_by: Mapping[str, Any]) -> UUID | None:
    """Make a batch on this shard. Return None if the user may not, or has made one with the same token.

    Raise NotMade, and leave nothing behind, if no item is left or one is not as the caller saw it.
    """
    with transaction.atomic(using=DASHBOARD):
        batch_id = operations.open_batch(verb, chosen_by=chosen_by)
        if batch_id is None:
            return None
        if not operations.fill(batch_id, selection.steps(person), renew=person.renew):
            raise NotMade("no_items")
        if selection.seen and (changed := _changed(batch_id, selection.seen)):
            raise NotMade("changed_meanwhile", changed)
    return batch_id


def _changed(batch_id: UUID, expected: Mapping[bytes, Seen]) -> list[bytes]:
    """Return the digests of the items that a batch holds with another state or fence than the caller saw."""
    rows = BatchItem.objects.filter(batch_id=batch_id).values_list("op_digest", "state", "fence")
    frozen = {bytes(digest): (state, fence) for digest, state, fence in rows}
    owned = owned_digests([*expected])
    return [digest for digest, current in owned.items() if current in frozen and frozen[current] != expected[digest]]


def _require_same_input(earlier: Batch, once: Once | None) -> None:
    if once and earlier.chosen_by["input"] != once.input_hash:
        raise NotMade("token_reused")
