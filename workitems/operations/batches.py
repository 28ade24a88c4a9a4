"""Batches: one verb for many items. The database freezes the items, and a keeper carries the batch out.

Call these functions inside a signed context that may write. See docs/guides/batches.md.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from uuid import UUID

from django.db import connections

from fencewatch.workitems.operations.actions import ActionResult, press

MOST = 100_000  # items of one batch
STEP = 10_000  # items that one statement adds
EXAMINED_AT_ONCE = 500  # the keeper examines the others


def open_batch(
    verb: str,
    *,
    chosen_by: Mapping[str, Any],
    evidence: str = "",
    with_two: bool = False,
    using: str = "default",
) -> UUID | None:
    """Begin a batch for a verb, without items. None: this person may use the verb nowhere, or not for many items.

    `chosen_by` says on the page how the items were chosen, and holds no identifier. `with_two`: it takes a second
    person in any case.
    """
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.open_batch(%s, %s::jsonb, %s, %s)", [verb, json.dumps(chosen_by), evidence, with_two]
        )
        (made,) = cursor.fetchone()
    return None if made is None else UUID(str(made))


def add(
    batch: UUID, digests: Sequence[bytes], *, given: Sequence[Mapping[str, Any]] | None = None, using: str = "default"
) -> int:
    """Add items as they are now, at most `STEP` at a time, and return how many the batch did not have yet.

    `given` is the verb's input for each item alone.
    """
    inputs = None if given is None else [json.dumps(each) for each in given]
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.add_to_batch(%s, %s::bytea[], %s::text[]::jsonb[])", [batch, list(digests), inputs]
        )
        return int(cursor.fetchone()[0])


def fill(batch: UUID, steps: Iterable[Sequence[bytes]], *, using: str = "default") -> int:
    """Add items in steps, and find out what the verb will do to the first ones. Returns how many there are."""
    added = sum(add(batch, digests, using=using) for digests in steps)
    examine(batch, using=using)
    return added


def examine(batch: UUID, *, using: str = "default") -> None:
    """Find out what the verb will do to the first items. The keeper examines the others."""
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT fencewatch.examine_batch(%s, %s)", [batch, EXAMINED_AT_ONCE])


def decide(
    verb: str,
    batch: UUID,
    *,
    reason: str | None = None,
    token: UUID | None,
    items_hash: str = "",
    given: Mapping[str, Any] | None = None,
    using: str = "default",
) -> ActionResult:
    """Start a batch, agree to it, pause, resume or cancel it. `items_hash`: of the items that the person saw."""
    inputs = dict(given or {})
    evidence = inputs.pop("evidence", None)
    inputs |= {"batch": batch, "hash": items_hash}
    return press(verb, given=inputs, reason=reason, evidence=evidence, token=token, using=using)
