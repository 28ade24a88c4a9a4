"""Why a request ended without its action: a decline, or a change. operations/request_endings.sql has the rules."""

import datetime
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.models import Batch


@dataclass(frozen=True)
class Decline:
    """A second approver's refusal of the action `verb`."""

    verb: str
    person: int
    at: datetime.datetime
    why: str | None  # None if it was erased, or is about a batch that this user does not see
    batch_id: UUID | None  # of the declined batch, if this user sees it
    items: int | None = None  # how many items of a later batch it concerns
    is_cut: bool = False  # it may concern more


@dataclass(frozen=True)
class Change:
    """What made a request outdated: an event of its item, or else the `refusal` that an agreement met."""

    event: str | None
    person: int | None
    at: datetime.datetime | None
    state: str | None  # the item's new state, if it has one
    has_new_payload: bool
    has_run: bool
    refusal: str | None


def declines_of(digests: Sequence[bytes]) -> Mapping[bytes, Sequence[Decline]]:
    """Return each item's declines whose action has not been done since, newest first."""
    sql = "SELECT * FROM fencewatch.declines_of(%b::bytea[]) ORDER BY at DESC"
    found = defaultdict(list)
    for digest, *rest in fetch_all(sql, [list(digests)], using=DASHBOARD) if digests else []:
        found[bytes(digest)].append(Decline(*rest))
    return found


def declines_about(batch: Batch) -> list[Decline]:
    """Return a batch's own decline or, before it runs, the earlier declines of its items, newest first."""
    if batch.stage not in ("preview", "asked") and "declined" not in (batch.notes or ()):
        return []
    sql = "SELECT * FROM fencewatch.declines_about(%s) ORDER BY at DESC"
    return [Decline(*row) for row in fetch_all(sql, [batch.batch_id], using=DASHBOARD)]


def changes_since(requests: Sequence[UUID]) -> Mapping[UUID, Change]:
    """Return what has made each of these requests outdated, by its id."""
    sql = "SELECT * FROM fencewatch.changes_since(%s::uuid[])"
    rows = fetch_all(sql, [list(requests)], using=DASHBOARD) if requests else []
    return {request: Change(*rest) for request, *rest in rows}
