"""Batches, which apply one action to many items. The database snapshots the items and a keeper processes them.

Call these functions inside a writable signed context. See docs/guides/batches.md.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.operations.actions import ActionResult, submit_action

MOST = 100_000  # maximum items in a batch
STEP = 10_000  # items added per statement
EXAMINED_AT_ONCE = 500  # items forecast during the request; the keeper forecasts the rest


def open_batch(
    verb: str, *, chosen_by: Mapping[str, Any], evidence: str = "", with_two: bool = False, using: str = DASHBOARD
) -> UUID | None:
    """Create an empty batch and return its id, or None if the user lacks permission or the action cannot be batched.

    `chosen_by` describes the selection for display and must hold no raw identifier. `with_two` forces two-person
    approval.
    """
    sql = "SELECT fencewatch.open_batch(%s, %s::jsonb, %s, %s)"
    batch = fetch_value(sql, [verb, json.dumps(chosen_by), evidence, with_two], using=using)
    return None if batch is None else UUID(str(batch))


def add(
    batch: UUID, digests: Sequence[bytes], *, given: Sequence[Mapping[str, Any]] | None = None, using: str = DASHBOARD
) -> int:
    """Add up to `STEP` items with their current state and fence, and return how many were new to the batch.

    `given` holds per-item inputs for the action.
    """
    inputs = None if given is None else [json.dumps(each) for each in given]
    sql = "SELECT fencewatch.add_to_batch(%s, %s::bytea[], %s::text[]::jsonb[])"
    return int(fetch_value(sql, [batch, list(digests), inputs], using=using))


def fill(batch: UUID, steps: Iterable[Sequence[bytes]], *, using: str = DASHBOARD) -> int:
    """Add chunks of items to a batch, forecast the first items' results, and return the number added."""
    added = sum(add(batch, digests, using=using) for digests in steps)
    examine(batch, using=using)
    return added


def examine(batch: UUID, *, using: str = DASHBOARD) -> None:
    """Forecast the action's result for the batch's first items. The keeper forecasts the rest."""
    execute("SELECT fencewatch.examine_batch(%s, %s)", [batch, EXAMINED_AT_ONCE], using=using)


def decide(
    verb: str,
    batch: UUID,
    *,
    reason: str | None = None,
    token: UUID | None,
    items_hash: str = "",
    given: Mapping[str, Any] | None = None,
    using: str = DASHBOARD,
) -> ActionResult:
    """Start, approve, pause, resume or cancel a batch. `items_hash` is the hash of the item list that the user saw."""
    inputs = dict(given or {})
    evidence = inputs.pop("evidence", None)
    inputs |= {"batch": batch, "hash": items_hash}
    return submit_action(verb, given=inputs, reason=reason, evidence=evidence, token=token, using=using)
