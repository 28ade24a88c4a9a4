"""Reveals an item's hidden fields. The audit entry commits first, and then each value is read from where it is."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Self
from uuid import UUID, uuid4

from django.core.exceptions import ImproperlyConfigured
from django.db import transaction

from fencewatch.dashboard.people import sources
from fencewatch.dashboard.services.actions import current_digest
from fencewatch.dashboard.services.caller import Caller
from fencewatch.dashboard.services.ownership import of_item
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES
from fencewatch.workitems.jobs.stores import PostgresPayloads, StoreUnreachable, payload_store
from fencewatch.workitems.operations import actions, reveals
from fencewatch.workitems.operations.actions import ActionResult, RevealedPayload
from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.operations.reveals import RevealedItem
from fencewatch.workitems.operations.row_reveals import CHANGED, Connections, NotRead, RowTexts, Text
from fencewatch.workitems.queries.work import find

WHY_NOT = {
    "not_permitted": "Withheld: it needs the permission “Reveal payload”, which approvers have.",
    "not_your_team": "Withheld: only the job type's producer team may see it.",
    "none": "It has none.",
    "undeclared": "Fencewatch was not told where it is. A profile or a job types file can say so.",
    "erased": "The item was erased.",
    "only_watched": "This dashboard keeps no audit log, so it does not read it. Use `fencewatch attach`.",
    "over": "No longer shown. A reveal lasts one minute. You can reveal it again.",
}
_OUTSIDE = ("row", "file")


@dataclass(frozen=True, kw_only=True)
class Part:
    """One field of a reveal: its value, or why there is none."""

    value: bytes | None = field(default=None, repr=False)
    size: int | None = None  # of the whole value, if that is known
    is_cut: bool = False
    note: str = ""  # why there is no value, or a warning about it
    is_absent: bool = False  # the payload is not stored
    is_unreachable: bool = False  # its place does not answer
    misconfigured: str = ""  # why this process cannot use the store of payloads
    version: tuple[int, str] | None = None  # the item's fence and payload hash, for a payload that can change

    def as_of(self, fence: int, payload_hash: str) -> Self:
        """Return this part, without its value if it was read for another version of the item."""
        return self if self.version in (None, (fence, payload_hash)) else type(self)(note=CHANGED)


@dataclass(frozen=True)
class Revealed:
    """The result of a reveal. If it was applied, `parts` has each field that was asked for."""

    answer: ActionResult
    parts: Mapping[str, Part]


_OVER = Part(note=WHY_NOT["over"])


def reveal(
    caller: Caller, digest: bytes, *, field: str | None, reason: str, token: UUID | None, limit: int = LIMIT_BYTES
) -> Revealed:
    """Reveal one field, or with None all that the user may see. A value of the team's is cut after `limit` bytes."""
    with caller.on_shard_of(of_item(digest)), Connections() as connections:
        with caller.acting() as person:
            answer, asked = _audit(current_digest(person, digest), field, reason=reason, token=token)
        return _revealed(caller, answer, asked, token, limit=limit, connections=connections)


def reveal_many(caller: Caller, digests: Sequence[bytes], *, reason: str, limit: int) -> dict[bytes, Revealed]:
    """Reveal all that the user may see of several items, for one reason. Each item gets its audit entry.

    The result has the items' current digests, in the order of `digests`. It lacks the items that the user does not see.
    """
    of_shards = caller.query_each(lambda _: find.current_digests(digests))
    found: dict[bytes, Revealed] = {}
    for shard, current in of_shards.items():
        tokens = {digest: uuid4() for digest in current.values()}
        with caller.on_shard(shard), Connections() as connections:
            with caller.acting():
                audited = _audit_all(tokens, reason=reason)
            for digest, (answer, asked) in audited.items():
                found[digest] = _revealed(caller, answer, asked, tokens[digest], limit=limit, connections=connections)
    in_order = (current[given] for given in digests for current in of_shards.values() if given in current)
    return {digest: found[digest] for digest in in_order if digest in found}


def _audit_all(tokens: Mapping[bytes, UUID], *, reason: str) -> dict[bytes, tuple[ActionResult, dict[str, str | None]]]:
    """Audit a reveal of each item. If the reason is unfit for one, as when it has that item's id, no entry keeps it."""
    audited = {}
    with transaction.atomic(using=DASHBOARD):
        for digest, token in tokens.items():
            audited[digest] = answer, _ = _audit(digest, None, reason=reason, token=token)
            if (answer.because or "").startswith("reason_"):
                transaction.set_rollback(True, using=DASHBOARD)
                break
        else:
            return audited
    return {digest: _audit(digest, None, reason=reason, token=token)}


def _revealed(
    caller: Caller,
    answer: ActionResult,
    asked: Mapping[str, str | None],
    token: UUID | None,
    *,
    limit: int,
    connections: Connections,
) -> Revealed:
    if answer.outcome != "applied" or token is None:
        return Revealed(answer, {})
    found = _read(caller, token, limit, connections)
    parts = {
        name: Part(note=WHY_NOT.get(bar) or refusal_message(bar)) if bar else found.get(name, _OVER)
        for name, bar in asked.items()
    }
    return Revealed(answer, parts)


def _audit(
    digest: bytes, field: str | None, *, reason: str, token: UUID | None
) -> tuple[ActionResult, dict[str, str | None]]:
    if field is not None:
        return actions.reveal(digest, field=field, reason=reason, token=token), {field: None}
    asked = reveals.hidden_fields(digest)
    allowed = [name for name, bar in asked.items() if bar is None]
    return actions.reveal_together(digest, fields=allowed, reason=reason, token=token), asked


def _read(caller: Caller, token: UUID, limit: int, connections: Connections) -> dict[str, Part]:
    """Read what `token` has unlocked. No transaction of Fencewatch's stays open while another system is asked."""
    with caller.context():
        granted = reveals.granted(token)
        outside = {name: one.place for name, one in granted.items() if one.place in _OUTSIDE}
        item = reveals.revealed_item(token) if outside else None
        stored = actions.revealed_payload(token) if "payload" in granted.keys() - outside.keys() else None
    parts = {name: _stored_text(*one) for name, one in granted.items() if name not in outside}
    if stored and not is_mirror():
        parts["payload"] = _stored_payload(stored)
    if item is None:
        return parts
    if not is_mirror() and "row" not in outside.values():
        return parts | {"payload": _of_file(item, has_tenants=True, limit=limit)}
    try:
        return parts | _of_row(caller, token, RowTexts.of(item, connections), limit)
    except NotRead as error:
        return parts | dict.fromkeys(outside, _not_read(error))


def _of_row(caller: Caller, token: UUID, texts: AbstractContextManager[RowTexts], limit: int) -> dict[str, Part]:
    with texts as row:
        sources.forget_reads()
        with caller.context():  # the row may have another payload now, or another team's job type
            item, places = (
                reveals.revealed_item(token),
                {name: one.place for name, one in reveals.granted(token).items()},
            )
        if item is None:
            raise NotRead(CHANGED)
        names = [name for name, place in places.items() if place == "row"]
        parts = {name: _outside(partial(row.read, name, item, limit=limit), limit) for name in names}
    if places.get("payload") == "file":
        parts["payload"] = _of_file(item, has_tenants=row.has_tenants, limit=limit)
    if "payload" in parts:
        parts["payload"] = replace(parts["payload"], version=(item.fence, item.payload_hash.hex()))
    return parts


def _of_file(item: RevealedItem, *, has_tenants: bool, limit: int) -> Part:
    from fencewatch.workitems.features.foreign.revealing import payload_of  # few dashboards need its clients

    return _outside(partial(payload_of, item, has_tenants=has_tenants), limit)


def _outside(read: Callable[[], Text], limit: int) -> Part:
    try:
        start, size, warning = read()
    except NotRead as error:
        return _not_read(error)
    if start is None:
        return Part(note=WHY_NOT["none"])
    return Part(value=start[:limit], size=size, is_cut=size is None or len(start) > limit, note=warning)


def _not_read(error: NotRead) -> Part:
    return Part(note=str(error), is_unreachable=error.is_unreachable)


def _stored_text(place: str, text: str | None) -> Part:
    if text is None:
        return Part(note=WHY_NOT.get(place, WHY_NOT["none"]))
    return Part(value=text.encode(), size=len(text.encode()))


def _stored_payload(found: RevealedPayload) -> Part:
    body = found.body
    try:
        if body is None and not isinstance(store := payload_store(DASHBOARD), PostgresPayloads):
            body = store.get(tenant_id=found.tenant_id, payload_ref=found.payload_ref)
    except StoreUnreachable:
        return Part(note="The payload store does not answer. Try again in a minute.", is_unreachable=True)
    except ImproperlyConfigured as error:
        note = f"This server cannot read the payload store. {error}"
        return Part(note=note, is_unreachable=True, misconfigured=str(error))
    if body is None:
        return Part(note="Payload missing: it was erased, or never stored here.", is_absent=True)
    return Part(value=body, size=len(body))
