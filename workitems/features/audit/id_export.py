"""The export of many items' real ids, idempotency keys and provider references, as one audited reveal.

Each step runs on every shard in a transaction of its own, so all audit entries are committed before any value is read.
"""

import datetime
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Protocol
from uuid import UUID

import psycopg
from django.db import connections

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.identifiers import fence_cell, full, show
from fencewatch.workitems.models import BatchItem
from fencewatch.workitems.queries.common.scope import Filters, Scope
from fencewatch.workitems.queries.common.stored import stored_items
from fencewatch.workitems.queries.work import lists
from fencewatch.workitems.queries.work.find import current_digests
from fencewatch.workitems.queries.work.next_step import left_to_commands

MAX_ITEMS = 10_000  # items in one export; `fencewatch.export_ids_refusal` has the same limit
REFUSALS = {
    "not_permitted": "You may not reveal the ids of all these items. Filter by a tenant in which you may, or ask an"
    " administrator.",
    "too_many_items": f"An export holds at most {MAX_ITEMS:,} items. Filter by a shorter time, a job type or a tenant.",
    "sign_in_not_recent": "The job type of some of these items needs a recent sign-in. Confirm your sign-in, then"
    " export again. A command takes --sign-in NAME.",
    "no_items": "There are no such items.",
    "not_all_seen": "A database does not answer, so items may be missing. Try again, or export one database's list.",
    "reason_missing": "Enter a reason of 1 to 2,000 characters.",
    "reason_names_the_item": "The reason contains an item's real id, which must not be in the log. Leave it out.",
    "too_many_exports": "You exported ten times within a minute. Try again in a minute.",
    "token_missing": "This form is not valid. Export again.",
    "token_reused": "This form was already used with another reason. Export again.",
    "expired": "This export is more than a minute old, or its items or your permissions have changed. Export again.",
}
HEADINGS = (
    *("item", "tenant", "job_type", "state", "outcome_code", "operation_id", "idempotency_key", "provider_references"),
    *("note", "attempts", "fence", "enqueued_at", "first_call_at", "last_call_at", "updated_at", "digest"),
    "error_kind",
)
_TEXTS = ("job_type", "state", "operation_id", "idempotency_key")
_NOTES = {
    "foreign": "Run by a foreign worker, whose key is not known",
    "also_foreign": "A foreign worker also ran it, and may have sent another key",
    "no_key": "Its target takes no idempotency key",
    "not_claimed": "Not sent yet",
    "no_call": "No call is recorded",
}
_NOT_FOUND = "Not found: removed, erased or moved"
_ROWS = """
SELECT granted, op_digest, tenant_digest, tenant_label, job_type, state, operation_id, idempotency_key,
       provider_references, key_note, attempts, fence, enqueued_at, first_effect_at, effect_at, updated_at
  FROM fencewatch.exported_ids(%s)
"""

type Row = dict[str, str]


class ExportRefused(FencewatchError):
    """The ids were not exported. The message says why, and what to do."""

    def __init__(self, because: str) -> None:
        super().__init__(REFUSALS[because])
        self.because = because


class OnEachShard(Protocol):
    """A function that calls `step` with the user's scope on each shard, and commits. It omits unavailable shards."""

    def __call__[Found](self, step: Callable[[Scope], Found], /) -> Collection[Found]: ...


@dataclass(frozen=True, kw_only=True)
class Selection:
    """The items to export: a batch, some digests, or a filtered list. `text` describes them for the audit log."""

    text: str
    batch: UUID | None = None
    digests: tuple[bytes, ...] = ()
    filters: Filters | None = None
    only_left: bool = False  # only the items that are left to their queue's own command


@dataclass(frozen=True, kw_only=True)
class Part:
    """The selected items on one shard, up to one more than `MAX_ITEMS`. `wanted` also has those that it does not hold."""

    shard: str
    wanted: frozenset[bytes]
    found: dict[bytes, bytes]  # each item's current digest, by the digest that selected it
    because: str | None  # the refusal code, if these items cannot be exported


def part_of(selection: Selection, scope: Scope) -> Part:
    """Return the selected items that the current shard holds. Call it inside `operator_context`."""
    if selection.filters:
        wanted = [
            one
            for some in lists.digests(scope, selection.filters, maximum=MAX_ITEMS + 1, step=MAX_ITEMS + 1)
            for one in some
        ]
        found = dict(zip(wanted, wanted, strict=True))
    else:
        named = (
            BatchItem.objects.filter(batch_id=selection.batch).values_list("op_digest", flat=True)
            if selection.batch
            else selection.digests
        )
        wanted = [bytes(digest) for digest in named[: MAX_ITEMS + 1]]
        found = current_digests(wanted)
    if selection.only_left:
        left = left_to_commands(list(found.values()))
        found = {digest: current for digest, current in found.items() if current in left}
        wanted = list(found)
    sql = "SELECT fencewatch.export_ids_refusal(%s::bytea[], %s)"
    because = fetch_value(sql, [list(found.values()), len(wanted)], using=DASHBOARD)
    return Part(shard=shards.current_shard(), wanted=frozenset(wanted), found=found, because=because)


def count_of(parts: Collection[Part]) -> int:
    """Count the selected items of all shards. A result above `MAX_ITEMS` means at least that many."""
    return len({digest for part in parts for digest in part.wanted})


def refusal_of(selection: Selection, parts: Collection[Part], *, shard_count: int) -> str | None:
    """Return the code for which an export of these parts would be refused whatever its reason, or None."""
    reasons = {part.because for part in parts}
    if "not_permitted" in reasons:
        return "not_permitted"
    if count_of(parts) > MAX_ITEMS:
        return "too_many_items"
    if len(parts) < shard_count and (selection.filters or not count_of(parts) or _not_found(parts)):
        return "not_all_seen"
    return None if None in reasons else "no_items"


def export(selection: Selection, *, reason: str, token: UUID | None, each: OnEachShard, shard_count: int) -> list[Row]:
    """Audit an export, then return one row of `HEADINGS` per item, oldest first. Raise ExportRefused.

    A repeat with the same token within a minute returns the same items and writes no entry.
    """
    parts = {part.shard: part for part in each(lambda scope: part_of(selection, scope))}
    if not parts:
        raise ExportRefused("not_all_seen")
    because = refusal_of(selection, parts.values(), shard_count=shard_count)
    total = None if because == "not_all_seen" else count_of(parts.values())
    asked = [name for name, part in parts.items() if part.found] or [*parts][:1]
    if because:  # one shard enters the refusal, so that no other one logs a reveal
        asked = [name for name in asked if parts[name].because == because][:1] or asked[:1]

    def enter(_: Scope) -> tuple[str, str | None]:
        here = shards.current_shard()
        digests = list(parts[here].found.values()) if here in asked else None
        return here, None if digests is None else _enter(digests, total, selection.text, reason, token)

    answers = dict(each(enter))
    for name in asked:
        if refused := answers.get(name, "not_all_seen"):
            raise ExportRefused(refused)
    read = dict(each(lambda _: (shards.current_shard(), _revealed(token))))
    if not read.keys() >= set(asked):
        raise ExportRefused("not_all_seen")
    if not all(read[name] for name in asked):
        raise ExportRefused("expired")
    rows = {row["digest"]: row for some in read.values() for row in some}  # a moving tenant's items are on two shards
    gone = (_row(digest, note=_NOT_FOUND) for digest in sorted(_not_found(parts.values())))
    return [*sorted(rows.values(), key=lambda row: (row["enqueued_at"], row["digest"])), *gone]


def _not_found(parts: Collection[Part]) -> set[bytes]:
    return {digest for part in parts for digest in part.wanted}.difference(*(part.found for part in parts))


def _enter(digests: list[bytes], total: int | None, chosen: str, reason: str, token: UUID | None) -> str | None:
    """Ask the database to authorise and audit this shard's items. Return the refusal code, or None."""
    sql = "SELECT because FROM fencewatch.export_ids(%s::bytea[], %s::int, %s, %s, %s::uuid)"
    database = connections[DASHBOARD]
    # Bind parameters on the server: a reason that is refused may hold an id, which pg_stat_activity would show.
    with database.wrap_database_errors, psycopg.Cursor(database.connection) as cursor:
        ((because,),) = cursor.execute(sql, [digests, total, chosen, reason, token]).fetchall()
    return None if because is None else str(because)


def _revealed(token: UUID | None) -> list[Row]:
    """Return this shard's rows of a committed export, or [] unless all of them can be read."""
    found = fetch_all(_ROWS, [token], using=DASHBOARD)
    items = stored_items([bytes(digest) for _, digest, *_ in found], at=datetime.datetime.now(datetime.UTC))
    codes = {
        bytes(item.op_digest): {"outcome_code": item.plain_code or "", "error_kind": item.error_kind or ""}
        for item in items
    }
    rows = []
    for granted, digest, tenant, label, *texts, references, note, attempts, fence, enqueued, first, last, at in found:
        if granted != len(found):
            return []
        rows.append(
            _row(
                bytes(digest),
                tenant=label or show(bytes(tenant), prefix="tn"),
                **{name: text or "" for name, text in zip(_TEXTS, texts, strict=True)},
                provider_references="\n".join(references),
                note=_NOTES.get(note, ""),
                attempts=str(attempts),
                fence=fence_cell(fence),
                enqueued_at=_utc(enqueued),
                first_call_at=_utc(first),
                last_call_at=_utc(last),
                updated_at=_utc(at),
                **codes.get(bytes(digest), {}),
            )
        )
    return rows


def _row(digest: bytes, **cells: str) -> Row:
    return dict.fromkeys(HEADINGS, "") | cells | {"item": show(digest), "digest": full(digest)}


def _utc(at: datetime.datetime | None) -> str:
    return f"{at.astimezone(datetime.UTC):%Y-%m-%d %H:%M:%S} UTC" if at else ""
