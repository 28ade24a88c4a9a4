"""Batches, which apply one operator action to many items, in the background. See docs/guides/batches.md.

The database records each item's state and fence when it is added, and a keeper processes the items. Call these
functions inside `operator_context(writes=True)`.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.operations.actions import ActionResult, submit_action

MAX_ITEMS = 100_000  # maximum items in a batch
STEP = 10_000  # items that a caller reads and adds at a time
ADDED_AT_ONCE = 1_000  # by one statement, which must stay far below its timeout on a busy server
EXAMINED_AT_ONCE = 500  # items forecast during the request, if a second suffices; the keeper forecasts the rest


def open_batch(
    verb: str, *, chosen_by: Mapping[str, Any], evidence: str = "", with_two: bool = False, using: str = DASHBOARD
) -> UUID | None:
    """Create an empty batch and return its id, or None if the user lacks permission or the action cannot be batched.

    `chosen_by` describes, for display, how the items were selected; it must hold no real tenant or operation id.
    `evidence` is the text that justifies the action. `with_two` forces two-person approval.
    """
    sql = "SELECT fencewatch.open_batch(%s, %s::jsonb, %s, %s)"
    batch = fetch_value(sql, [verb, json.dumps(chosen_by), evidence, with_two], using=using)
    return None if batch is None else UUID(str(batch))


def add(
    batch: UUID,
    digests: Sequence[bytes],
    *,
    given: Sequence[Mapping[str, Any]] | None = None,
    renew: Callable[[], None] = lambda: None,
    using: str = DASHBOARD,
) -> int:
    """Add up to `STEP` items to a batch, with their current state and fence. Return how many were not in it yet.

    `given` holds the action's inputs for each item, in the order of `digests`. `renew` is called between the
    statements, to keep the signed context from expiring.
    """
    sql, added = "SELECT fencewatch.add_to_batch(%s, %s::bytea[], %s::text[]::jsonb[])", 0
    for start in range(0, len(digests), ADDED_AT_ONCE):
        part = slice(start, start + ADDED_AT_ONCE)
        inputs = None if given is None else [json.dumps(each) for each in given[part]]
        added += fetch_value(sql, [batch, list(digests[part]), inputs], using=using)
        renew()
    return added


def fill(
    batch: UUID, steps: Iterable[Sequence[bytes]], *, renew: Callable[[], None] = lambda: None, using: str = DASHBOARD
) -> int:
    """Add items to a batch, forecast their results, and return the number added. `steps` yields chunks of digests.

    `renew` is as in `add`.
    """
    added = sum(add(batch, digests, renew=renew, using=using) for digests in steps)
    examine(batch, using=using)
    return added


def examine(batch: UUID, *, using: str = DASHBOARD) -> None:
    """Forecast the results of a batch's first items by a dry run of its action. The keeper forecasts the rest later."""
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
    return submit_action(verb, inputs=inputs, reason=reason, evidence=evidence, token=token, using=using)
