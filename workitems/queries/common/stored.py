"""The loader for raw item rows, by digest, from the work table and the archive."""

import datetime
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.begun import BEGUN, FAILED_OVER
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.models.work import Item
from fencewatch.workitems.queries.common.cause_labels import error_kind
from fencewatch.workitems.queries.common.job_facts import stored_types
from fencewatch.workitems.queries.common.limit_waits import limit_waits
from fencewatch.workitems.queries.common.scope import OPEN, WITHOUT_PROGRESS
from fencewatch.workitems.states import RETRYING, State
from fencewatch.workitems.text.error_kinds import NO_CODE, plain_code, shown_code, without_text

_SHARED = [column.name for column in Item._meta.concrete_fields]
_COLUMNS = ", ".join(f"i.{name}" for name in _SHARED)
_NAMES = (
    *_SHARED,
    *(
        "priority",
        "failing_since",
        "failed_with",
        "archived_at",
        "label",
        "is_without_progress",
        "failed_over",
        "begun",
        "paused_since",
        "paused_until",
    ),
    "is_fence_old",  # for an unknown item: a later failover or restore may have lost a newer claim
    *("tenant_held_until", "tenant_held_reason", "tenant_held_by"),
    "is_denial_final",  # None unless a valid answer says that it did not happen; False if a call may still arrive
)
_ROWS = f"""
SELECT i.*, (SELECT t.label FROM fencewatch.tenant t WHERE t.tenant_digest = i.tenant_digest),
       (i.state = 'claimed' AND {WITHOUT_PROGRESS}) IS TRUE, {FAILED_OVER}, {BEGUN}, r.since, r.until,
       i.state = 'unknown'
       AND (i.fence >> 32) - i.timeline_shift <> ALL ((SELECT fencewatch.safe_timelines())::bigint[]),
       h.held_until, h.held_reason, h.held_by,
       CASE WHEN i.state IN ('unknown', 'quarantined')
                 AND EXISTS (SELECT FROM fencewatch.reconcile_run r WHERE r.item_id = i.item_id
                                AND r.fence = i.fence AND r.verdict = 'did_not_happen')
            THEN (SELECT bool_or(d.is_final) FROM fencewatch.denied_items(%(at)s, ARRAY[i.item_id]) d) END
  FROM (SELECT {_COLUMNS}, i.claim_priority, i.failing_since, i.failed_with, NULL::timestamptz
          FROM fencewatch.work_item i
         WHERE i.ctid = ANY ((SELECT fencewatch.places_of(%(digests)b::bytea[]))::tid[])
        UNION ALL
        SELECT {_COLUMNS}, NULL, NULL, NULL, i.archived_at FROM fencewatch.archived_item i
         WHERE i.op_digest = ANY (%(digests)b::bytea[])) i
  LEFT JOIN fencewatch.rate_limit r ON r.job_type = i.job_type AND r.until > %(at)s
  LEFT JOIN fencewatch.tenant_holds() h ON h.job_type = i.job_type AND h.tenant_digest = i.tenant_digest
"""  # noqa: S608


def stored_items(digests: Sequence[bytes], *, at: datetime.datetime) -> list[SimpleNamespace]:
    """Load the items that this user may see, each with its job type's row (or None) as `registered`.

    `limit_wait` is the `LimitWait` of an item that a worker could claim but for its job type's limits, or else None.
    """
    found = fetch_all(_ROWS, {"digests": list(digests), "at": at}, using=DASHBOARD) if digests else []
    if not found:
        return []
    items = [_stored(values, at=at) for values in found]
    names = {item.job_type for item in items}
    types = stored_types(names)
    for item in items:
        item.registered = types.get(item.job_type)
    limited = {item.op_digest: item.registered.limits for item in items if _is_due_under_limits(item)}
    waits = limit_waits(limited) if limited else {}
    for item in items:
        item.limit_wait = waits.get(item.op_digest)
    return items


def code_for_pages(state: str, code: str | None) -> str | None:
    """Return the outcome code of an item or an event, without the free text that an attached table may have there."""
    if not code or not is_mirror():
        return code
    if state == State.SUCCEEDED:
        return plain_code(code.partition(":")[0])
    return shown_code(code)


def code_for_programs(code: str | None, label: str = "") -> str | None:
    """Return an outcome code for the API and exports. Of an attached table's, that is only the part that pages show.

    `label` is the item's stored one. It starts with the whole code if the profile spells that out.
    """
    return code if not is_mirror() or f"{label}, ".startswith(f"{code}, ") else plain_code(code)


def _is_due_under_limits(item: SimpleNamespace) -> bool:
    is_due = item.is_lapsed or (item.state == State.QUEUED and item.available_at <= item.clock)
    return bool(is_due and item.registered and item.registered.limits)


def _stored(values: Sequence[Any], *, at: datetime.datetime) -> SimpleNamespace:
    """Convert a result row to an object with named columns, and add durations in seconds as of `at`.

    `since` is when the item entered its state: the claim time if claimed, the due time if queued, and the provider's
    first pending response if pending. `outcome_code` is for pages, and `plain_code` for programs. `exact_code` may be
    free text, and is shown to nobody.
    """
    item = SimpleNamespace(**dict(zip(_NAMES, values, strict=True)), clock=at, lease_left=None, silent_for=None)
    item.is_denied = item.is_denial_final is not None
    item.exact_code = item.outcome_code
    item.plain_code = code_for_programs(item.outcome_code, item.fault or item.failed_with or "")
    if is_mirror():  # its fault has what to show (mirror/store/labels.sql)
        shown = item.fault or code_for_pages(item.state, item.outcome_code)
        item.outcome_code, item.fault = None if shown == NO_CODE else shown, ""
    else:
        shown = item.outcome_code and without_text(item.outcome_code)
    item.error_kind = error_kind(RETRYING, item.failed_with) or error_kind(item.state, shown)
    item.since = item.updated_at
    if item.start_when_approved is not None:
        item.since = item.enqueued_at
    elif item.state == State.QUEUED:
        item.since = item.available_at
    elif item.state == State.CLAIMED:
        item.since = item.claimed_at or item.updated_at
        item.lease_left = (item.lease_expires_at - at).total_seconds()
        item.silent_for = (at - (item.progress_at or item.since)).total_seconds()
    item.is_lapsed = item.lease_left is not None and item.lease_left < 0
    is_stalled = item.is_lapsed or item.is_without_progress
    item.is_pending = item.pending_since is not None and item.state in OPEN and not is_stalled
    if item.is_pending:
        item.since = item.pending_since
    item.age = (at - item.since).total_seconds()
    if item.age < 0 and is_mirror() and item.available_at <= item.updated_at:  # it changed after the scan began
        item.age = 0.0
    return item
