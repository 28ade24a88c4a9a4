"""The list filters on the items' past: the worker that held them, a period, and an event.

No index leads from an event to its item. So a list scans items as usual, and asks the history about each. Among
millions of succeeded items, it scans only those that finished during the period or while the worker was active, and
the *eventful* ones: those that took over a minute or needed several tries. The items of a worker with few claims are
looked up instead, by the time at which they finished.
"""

import datetime
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.queries.common.rows import Row
from fencewatch.workitems.queries.common.scope import Filters, IndexRange, Scope
from fencewatch.workitems.states import State

_CLAIM = "e.verb IN ('claim', 'takeover')"  # as in the indexes work_event_N_claims
_TRIED_AGAIN = "i.attempts > 1 OR (i.fence & 4294967295) > 1"  # the fence's upper half is the timeline
# As in the indexes work_item_eventful and archived_item_eventful.
_EVENTFUL = f"({_TRIED_AGAIN} OR i.updated_at - i.enqueued_at > interval '1 minute')"
_EVENTS = {
    "takeover": "e.verb = 'takeover'",
    "quarantine": "e.state_after = 'quarantined' AND e.state_before IS DISTINCT FROM 'quarantined'",
    "park": "e.state_after = 'unknown' AND e.state_before <> 'unknown'",
}
# A takeover is the second claim or a later one. So an item with only two claims was taken over at its last one.
_TAKEN_OVER_LATER = "i.attempts <= 2 AND (i.fence & 4294967295) <= 2 AND i.claimed_at - interval '1 minute' >= %(end)s"
# OFFSET keeps this a lookup by item. The planner would otherwise be free to read the whole history once.
_HAS_EVENT = "EXISTS (SELECT FROM fencewatch.work_event e WHERE e.item_id = i.item_id AND ({}) IS TRUE{} OFFSET 0)"
_PARTS = range(13)  # of the history (features/retention/history_parts.sql)
_FEW = 1_000  # claims
_FEW_OF_TENANTS = 200  # among the claims of other tenants, they take longer to find
_SHORTLY_BEFORE = "(SELECT %(start)s::timestamptz - interval '1 minute')"
_SOON_AFTER = "(SELECT %(enqueued_before)s::timestamptz + interval '1 minute')"
# For each part of the history with claims of the worker, latest first: its first and last claim. Then the items of its
# latest claims around the period, up to `most` in all parts (as text, which is faster), and the earliest of those claims.
_CLAIMS = f"""
WITH spans AS MATERIALIZED (
    SELECT p.part, (SELECT e.at {{claims}} ORDER BY e.at LIMIT 1) AS first,
           (SELECT e.at {{claims}} ORDER BY e.at DESC LIMIT 1) AS last
      FROM unnest(%(parts)s::smallint[]) AS p (part)
), latest AS (
    SELECT p.part, e.item_id, e.at FROM (SELECT * FROM spans WHERE last IS NOT NULL ORDER BY last DESC, part) p
     CROSS JOIN LATERAL (SELECT e.item_id, e.at {{claims}} AND e.at >= {_SHORTLY_BEFORE}
                          ORDER BY e.at DESC LIMIT %(most)s) e
     LIMIT %(most)s
)
SELECT s.part, s.first, s.last, l.items, l.earliest FROM spans s
  LEFT JOIN (SELECT part, string_agg(item_id::text, ',') AS items, min(at) AS earliest FROM latest GROUP BY part) l USING (part)
 WHERE s.last IS NOT NULL
 ORDER BY s.last DESC, s.part
"""  # noqa: S608
# The latest claims decide about most recent items, which saves asking the history about them.
_IF_AMONG_LATEST = """CASE WHEN i.item_id IN (SELECT unnest(%(latest)s::bigint[]))
                           THEN i.enqueued_at >= %(start)s OR {0}
                           WHEN i.enqueued_at <= %(known_after)s THEN {0} END"""
# Few of the items that ended long after the period are the worker's, so all must be read. One scan of the history for
# all of them takes a fraction of the time of a lookup for each.
_IF_CLAIMED = f"""CASE WHEN i.item_id IN (
    SELECT e.item_id FROM fencewatch.work_event e
     WHERE e.item_id = ANY (ARRAY({{items}})){{parts}} AND ({_CLAIM} AND e.worker = %(worker)s AND e.at < %(end)s) IS TRUE)
    THEN {{held}} END"""  # noqa: S608
_SUCCESSES = """
SELECT e.item_id, min(e.at) FROM fencewatch.work_event e
 WHERE e.item_id = ANY (%(items)s::bigint[]) AND e.state_after = 'succeeded'
 GROUP BY e.item_id
"""
# An event is written a moment after its item's row.
_LOOKUPS = """
unnest(%(done_items)s::bigint[], %(done_times)s::timestamptz[], %(done_from)s::timestamptz[]) AS done (item, at, since)
CROSS JOIN LATERAL (SELECT i.item_id, i.updated_at FROM fencewatch.{table} i
                     WHERE i.state = 'succeeded' AND i.updated_at BETWEEN done.since AND done.at
                       AND i.item_id = done.item
                     ORDER BY i.updated_at DESC LIMIT 1) part
"""
_LAST_WORKERS = f"""
SELECT DISTINCT ON (e.item_id) e.item_id, e.worker FROM fencewatch.work_event e
 WHERE e.item_id = ANY (%(items)s::bigint[]) AND ({_CLAIM}) IS TRUE
 ORDER BY e.item_id, e.event_id DESC
"""  # noqa: S608
LAST_WORKER = f"""coalesce(i.lease_owner, CASE WHEN i.attempts > 0 THEN (
    SELECT e.worker FROM fencewatch.work_event e WHERE e.item_id = i.item_id AND ({_CLAIM}) IS TRUE
     ORDER BY e.event_id DESC LIMIT 1) END)"""  # noqa: S608
_NEVER = datetime.datetime.max.replace(tzinfo=datetime.UTC)
_EVER = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)


def last_workers(rows: Sequence[Row]) -> dict[bytes, str]:
    """Return the name of the worker that holds each item or held it last, by digest."""
    found = {row.digest: row.lease_owner for row in rows if row.lease_owner}
    ended = {row.stored.item_id: row.digest for row in rows if row.stored.attempts and not row.lease_owner}
    claims = fetch_all(_LAST_WORKERS, {"items": list(ended)}, using=DASHBOARD) if ended else []
    return found | {ended[item]: worker for item, worker in claims if worker}


def narrow(ranges: list[IndexRange], params: dict[str, Any], scope: Scope, filters: Filters) -> list[IndexRange]:
    """Return `ranges` with the conditions of the filters on the past, and add their parameters to `params`."""
    if filters.event or (filters.attempts or 0) > 1:
        ranges = [_eventful(found, scope) if found.state is State.SUCCEEDED else found for found in ranges]
    if not filters.looks_back:
        return ranges
    start, end = filters.since or _EVER, filters.until or _NEVER
    params |= {"worker": filters.worker, "start": start, "end": end, "changed_from": start, "enqueued_before": end}
    if filters.event:
        happened = _HAS_EVENT.format(f"{_EVENTS[filters.event]} AND e.at >= %(start)s AND e.at < %(end)s", "")
        if filters.event == "takeover":
            happened = f"CASE WHEN NOT ({_TRIED_AGAIN}) OR {_TAKEN_OVER_LATER} THEN false ELSE {happened} END"
        ranges = [found.where(happened) for found in ranges]
    if filters.worker is not None and abilities().see_claims:
        return list(_of_worker(ranges, params, scope))
    if filters.worker is not None:  # no history has its claims, but a row may name its last worker
        ranges = [found.where("i.lease_owner = %(worker)s") for found in ranges]
    ranges = [found if filters.event else found.where(*_active(found.state, filters)) for found in ranges]
    return [part for found in ranges for part in _in_time(found, scope, has_end=filters.until is not None)]


def _active(state: State, filters: Filters) -> list[str]:
    """Return the conditions for an item that changed or was held in the period, beyond those of `_in_time`."""
    if filters.since is None or filters.until is None:
        return []
    last_change = "i.claimed_at" if state is State.CLAIMED else "i.updated_at"
    return [
        (
            f"(i.enqueued_at >= %(start)s OR {last_change} < %(end)s"
            f" OR ({_TRIED_AGAIN} OR i.claimed_at < %(end)s) AND fencewatch.was_active(i.item_id, %(start)s, %(end)s))"
        )
    ]


def _of_worker(ranges: list[IndexRange], params: dict[str, Any], scope: Scope) -> Iterator[IndexRange]:
    """Yield the ranges of the items that the worker held. Narrow the times in `params` to its first and last claim."""
    tenants = "true" if scope.sees_all else "e.tenant_digest = ANY (%(tenants)s::bytea[])"
    claims = (
        "FROM fencewatch.work_event e"
        f" WHERE e.part = p.part AND {_CLAIM} AND e.worker = %(worker)s AND e.at < %(end)s AND {tenants}"
    )
    few = _FEW if scope.sees_all else min(_FEW, _FEW_OF_TENANTS)
    spans = fetch_all(_CLAIMS.format(claims=claims), params | {"parts": list(_PARTS), "most": few + 1}, using=DASHBOARD)
    holds = "i.lease_owner = %(worker)s AND i.claimed_at < %(end)s"  # adopted items have no history
    if not spans:
        yield from (found.where(holds) for found in ranges if found.state is State.CLAIMED)
        return
    parts, firsts, lasts, of_parts, earliest = zip(*spans, strict=True)
    params["changed_from"] = max(params["start"], min(firsts))
    params["enqueued_before"] = min(params["end"], max(lasts) + datetime.timedelta(microseconds=1))
    in_parts = f" AND e.part IN ({', '.join(str(part) for part in sorted({0, *parts}))})"  # retention moves events to 0
    held = _HAS_EVENT.format(
        f"{_CLAIM} AND e.worker = %(worker)s AND e.at < %(end)s AND CASE WHEN e.at >= %(start)s THEN true"
        " ELSE fencewatch.holder_at(e.item_id, %(start)s) = %(worker)s END",
        in_parts,
    )
    claimed = ",".join(filter(None, of_parts))
    # The part that was read last may have been cut short, and the next one was not read.
    cut = max((place for place, items in enumerate(of_parts) if items), default=0)
    params["known_after"] = max((earliest[cut] or _NEVER, *lasts[cut + 1 :]))
    params["latest"] = f"{{{claimed}}}"
    has_few = claimed.count(",") < few
    if has_few and params["start"] == _EVER:  # so these are all of its claims
        held = "(i.item_id IN (SELECT unnest(%(latest)s::bigint[]))) IS TRUE"
    looks_up = has_few and any(found.state is State.SUCCEEDED for found in ranges)
    if looks_up:
        done = fetch_all(_SUCCESSES, {"items": params["latest"]}, using=DASHBOARD) if claimed else []
        params |= {"done_items": [item for item, _ in done], "done_times": [at for _, at in done]}
        params["done_from"] = [at - datetime.timedelta(minutes=1) for _, at in done]
    for found in ranges:
        if found.state is State.CLAIMED:
            yield found.where(f"({holds} OR ({_TRIED_AGAIN}) AND {held})")
        elif found.state is State.SUCCEEDED and looks_up:
            within = f"i.updated_at = part.updated_at AND i.item_id = part.item_id AND {scope.condition}"
            looked_up = replace(found, source=_LOOKUPS.format(table=found.table), within=within)
            yield looked_up.where(f"i.enqueued_at >= {_SHORTLY_BEFORE}", held)
            if params["start"] != _EVER:
                older = found.where(f"i.enqueued_at < {_SHORTLY_BEFORE}", "i.updated_at >= %(start)s", held)
                yield _eventful(older, scope)
        elif found.state is State.SUCCEEDED:
            soon, later = _in_time(found.where("i.attempts > 0"), scope, has_end=True)
            yield soon.where(_IF_AMONG_LATEST.format(held))
            later = later.where(f"({_TRIED_AGAIN} OR i.claimed_at < %(end)s)")
            yield later.where(_IF_CLAIMED.format(items=later.each("i.item_id", (), ""), parts=in_parts, held=held))
        else:
            yield from _in_time(found.where("i.attempts > 0", held), scope, has_end=True)


def _eventful(found: IndexRange, scope: Scope) -> IndexRange:
    """Return the eventful items of a range of succeeded ones, in one scan for all tenants of the scope."""
    # IS TRUE keeps the planner from reading all items of a tenant through its own index.
    within = f"{_EVENTFUL} AND ({scope.condition}) IS TRUE"
    return replace(found, source="(VALUES (1)) AS part (every_tenant)", within=within)


def _in_time(found: IndexRange, scope: Scope, *, has_end: bool) -> Iterator[IndexRange]:
    """Yield the parts of a range with the items that existed before the period's end and were not at rest before it."""
    changed = "i.updated_at >= %(changed_from)s"
    # IS TRUE keeps the planner from reading queued items through the index of all recent changes.
    found = found.where(
        {State.CLAIMED: "%(at)s >= %(start)s", State.QUEUED: f"({changed}) IS TRUE"}.get(found.state, changed)
    )
    if not has_end:
        yield found
        return
    found = found.where("i.enqueued_at < %(enqueued_before)s")
    if found.state is not State.SUCCEEDED:
        yield found
        return
    yield found.where(f"i.updated_at < {_SOON_AFTER}")
    yield _eventful(found.where(f"i.updated_at >= {_SOON_AFTER}"), scope)
