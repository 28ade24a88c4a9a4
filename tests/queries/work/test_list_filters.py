"""The list's filters by worker, period, event, error and attempts, and its orders."""

import datetime
import hashlib
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from fencewatch.dashboard.services import merging
from fencewatch.workitems.queries.common.scope import SORTS, BadFilter, Filters, Scope
from fencewatch.workitems.queries.work import lists, past
from fencewatch.workitems.queries.work.lists import Page, read_items
from fencewatch.workitems.states import State
from tests.factories.items import JOB_TYPE, add_job_type, guard_off
from tests.factories.readers import BOTH, EVERYBODY, NOBODY, NORTH, SOUTH, add_people, reading_as
from tests.fixtures.cluster import Cluster, Database

pytestmark = pytest.mark.xdist_group("list filters")

DAY = datetime.datetime(2026, 3, 1, tzinfo=datetime.UTC)
# Each item's events as (hour of DAY, verb, worker). The period of most tests is from 14:00 to 15:00.
STORIES: dict[str, list[tuple[float, str, str | None]]] = {
    "before": [(13, "enqueue", None), (13, "claim", "a"), (13.001, "complete", "a")],
    "done": [(14, "enqueue", None), (14, "claim", "a"), (14.001, "complete", "a")],
    "archived": [(14.1, "enqueue", None), (14.1, "claim", "a"), (14.101, "complete", "a")],
    "of south": [(14.2, "enqueue", None), (14.2, "claim", "a"), (14.201, "complete", "a")],
    "just in": [(14.999, "enqueue", None), (14.999, "claim", "a"), (15.001, "complete", "a")],
    "after": [(15, "enqueue", None), (15, "claim", "a"), (15.001, "complete", "a")],
    "of b": [(14.3, "enqueue", None), (14.3, "claim", "b"), (14.301, "complete", "b")],
    "unknown": [(14.4, "enqueue", None), (14.4, "claim", "a"), (14.5, "park", "a")],
    "closed": [(14.4, "enqueue", None), (14.4, "claim", "a"), (14.6, "park", "a")],
    "unknown all along": [(9, "enqueue", None), (9, "claim", "a"), (9.1, "park", "a")],
    "taken over": [(9, "enqueue", None), (14.2, "claim", "a"), (14.7, "takeover", "b"), (40, "complete", "b")],
    "queued again": [(14, "enqueue", None), (14.1, "claim", "a"), (14.2, "release", "a")],
    "held throughout": [(13, "enqueue", None), (13, "claim", "a"), (16, "takeover", "b"), (17, "complete", "b")],
    "still held": [(12, "enqueue", None), (12, "claim", "a")],
    "a before, b during": [(9, "enqueue", None), (9, "claim", "a"), (10, "takeover", "b"), (14.5, "fail", "b")],
    "between tries": [
        *((9, "enqueue", None), (9, "claim", "a"), (10, "release", "a"), (18, "claim", "a"), (19, "complete", "a"))
    ],
    "taken over twice": [
        *((1, "enqueue", None), (1, "claim", "a"), (2, "takeover", "c"), (4, "takeover", "d"), (5, "complete", "d"))
    ],
    "only waited": [(9, "enqueue", None), (18, "claim", "b"), (18.1, "complete", "b")],
    "quarantined": [(8, "enqueue", None), (8, "claim", "b"), (8.1, "quarantine", "b")],
}
AFTER = {"enqueue": "queued", "release": "queued", "claim": "claimed", "takeover": "claimed", "complete": "succeeded"}
AFTER |= {"park": "unknown", "fail": "failed_terminal", "quarantine": "quarantined"}
CODES = {"unknown": "ambiguous:ReadTimeout", "closed": "ambiguous:ReadTimeout", "queued again": "released:Timeout"}
CODES |= {"a before, b during": "refused_100%", "quarantined": "invalid", "done": "timeout survived"}
NAMES = {hashlib.sha256(name.encode()).digest(): name for name in STORIES}
ITEM = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, state, attempts, fence, lease_owner,
    lease_expires_at, enqueued_at, available_at, claimed_at, updated_at, outcome_code, fault, closed, op_digest,
    tenant_digest, digest_key_version)
SELECT tenant_id, %(name)s, '', 'r', %(type)s, %(state)s, %(claims)s, %(claims)s, %(holder)s,
       CASE %(state)s WHEN 'claimed' THEN now() END, %(first)s, %(first)s, %(claimed)s, %(last)s, %(code)s, %(fault)s,
       %(name)s = 'closed', sha256(convert_to(%(name)s, 'UTF8')), tenant_digest, 1
  FROM tenant WHERE tenant_id = %(tenant)s
RETURNING item_id, tenant_digest
"""
EVENT = """
INSERT INTO work_event (item_id, tenant_digest, at, verb, state_before, state_after, worker, part, fence, attempts)
VALUES (%s, %s, %s, %s, %s, %s, %s, %s, 0, 0)
"""


def at(hour: float) -> datetime.datetime:
    return DAY + datetime.timedelta(hours=hour)


HOUR: dict[str, Any] = {"since": at(14), "until": at(15)}


def _add(superuser: Any, name: str, story: list[tuple[float, str, str | None]]) -> None:
    claims, state = [hour for hour, verb, _ in story if AFTER[verb] == "claimed"], AFTER[story[-1][1]]
    values = {"name": name, "type": "other.job" if "b" in name else JOB_TYPE, "state": state, "claims": len(claims)}
    values |= {"first": at(story[0][0]), "claimed": at(claims[-1]), "last": at(story[-1][0]), "code": CODES.get(name)}
    values |= {
        "holder": story[-1][2] if state == "claimed" else None,
        "fault": "/amount type" * (name == "quarantined"),
    }
    item = superuser.execute(ITEM, values | {"tenant": f"tenant-{'south' if 'south' in name else 'north'}"}).fetchone()
    before = None
    for hour, verb, worker in story:
        superuser.execute(EVENT, [*item, at(hour), verb, before, AFTER[verb], worker, 1 + (hour > 14.5)])
        before = AFTER[verb]


@pytest.fixture(scope="module", autouse=True)
def database(cluster: Cluster) -> Iterator[Database]:
    """One database for all these tests, which only read it."""
    with cluster.database() as shared:
        add_people()
        add_job_type()
        with guard_off(shared.superuser):
            for name, story in STORIES.items():
                _add(shared.superuser, name, story)
            shared.superuser.execute(
                "WITH gone AS (DELETE FROM work_item WHERE operation_id = 'archived' RETURNING *)"
                " INSERT INTO archived_item SELECT (jsonb_populate_record(NULL::archived_item,"
                " to_jsonb(gone) || jsonb_build_object('archived_at', now()))).* FROM gone"
            )
        yield shared


def names(page: Page) -> list[str]:
    return [NAMES[row.digest] for row in page.rows]


def found(user_id: int = EVERYBODY, **filters: Any) -> set[str]:
    """The items of a list. Its count, with and without further pages, and a batch must agree with them."""
    with reading_as(user_id) as person:
        page, short = (read_items(person.scope, Filters(**filters), size=size) for size in (50, 1))
        chunks = list(lists.digests(person.scope, Filters(**filters), maximum=50, step=50))
    assert page.count == short.count == len(page.rows)
    assert [digest for chunk in chunks for digest in chunk] == [row.digest for row in page.rows]
    return set(names(page))


@pytest.mark.parametrize("few", [1_000, 0, 2, 6], ids=["looked up", "scanned", "one part known", "two parts known"])
def test_a_worker_has_the_items_that_it_held_whatever_became_of_them(few: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(past, "_FEW", few)
    during = {"done", "archived", "of south", "just in", "unknown", "closed", "taken over", "queued again"}
    during |= {"held throughout", "still held"}
    assert found(worker="a", **HOUR) == during
    assert found(NORTH, worker="a", **HOUR) == during - {"of south"}
    assert found(SOUTH, worker="a") == {"of south"}
    assert found(NOBODY, worker="a") == found(SOUTH, worker="b") == found(worker="nobody") == set()
    assert found(worker="a") == set(STORIES) - {"of b", "only waited", "quarantined"}
    assert found(worker="b", **HOUR) == {"of b", "taken over", "a before, b during"}
    assert found(worker="b", since=at(16.5)) == {"taken over", "held throughout", "only waited"}
    assert found(worker="b", until=at(9)) == {"quarantined"}
    assert found(worker="a", states=(State.UNKNOWN,), **HOUR) == {"unknown"}
    assert found(worker="b", job_types=("other.job",), attempts=2) == {"a before, b during"}


def test_a_period_has_the_items_that_changed_or_were_held_in_it() -> None:
    outside = {
        "taken over twice",
        "before",
        "after",
        "unknown all along",
        "between tries",
        "only waited",
        "quarantined",
    }
    assert found(**HOUR) == found(BOTH, **HOUR) == set(STORIES) - outside
    assert found(SOUTH, **HOUR) == {"of south"}
    assert found(since=at(18.5)) == {"taken over", "between tries", "still held"}
    assert found(until=at(9)) == {"quarantined", "taken over twice"}
    assert found(states=(State.SUCCEEDED,), window_hours=24, **HOUR) == set()


def test_an_event_is_found_after_the_item_has_moved_on() -> None:
    assert found(event="takeover", **HOUR) == {"taken over"}
    assert found(event="takeover") == {"taken over", "held throughout", "a before, b during", "taken over twice"}
    assert found(event="takeover", until=at(3)) == {"taken over twice"}
    assert found(event="park", **HOUR) == {"unknown", "closed"}
    assert found(event="quarantine") == {"quarantined"}


def test_an_error_is_part_of_a_code_of_a_fault_or_of_their_label() -> None:
    assert found(error="TIMEOUT") == {"unknown", "queued again"}
    assert found(error="timeout", **HOUR) == {"unknown", "closed", "queued again"}
    assert found(error="call timed out") == {"unknown"}
    assert found(error="disappeared") == {"unknown all along"}
    assert found(error="/amount") == {"quarantined"}
    assert found(error="%") == {"a before, b during"}
    assert found(SOUTH, error="timeout") == set()
    with pytest.raises(BadFilter, match="succeeded items have no error"):
        Filters(error="timeout", states=(State.SUCCEEDED,))


def test_attempts_are_a_lower_limit() -> None:
    assert found(attempts=2) == {"a before, b during"}
    assert found(attempts=2, since=at(16)) == {"taken over", "held throughout", "between tries"}
    assert found(attempts=3, since=at(0)) == {"taken over twice"}
    assert found(attempts=4, since=at(0)) == set()


def test_a_page_names_the_last_worker_of_each_item() -> None:
    with reading_as(EVERYBODY) as person:
        page = read_items(person.scope, Filters(since=DAY))
    assert {NAMES[digest]: name for digest, name in page.workers.items()} == {
        name: story[-1][2] for name, story in STORIES.items()
    }


VALUES: dict[str, Any] = {
    "age": lambda row, page: -row.since.timestamp(),
    "state": lambda row, page: row.state,
    "type": lambda row, page: row.job_type,
    "situation": lambda row, page: row.outcome_code or "",
    "effect": lambda row, page: 0 if row.state is State.SUCCEEDED else 1 + row.begun,
    "worker": lambda row, page: page.workers[row.digest],
    "attempts": lambda row, page: row.attempts,
    "fence": lambda row, page: row.fence,
    "tenant": lambda row, page: (row.stored.label or "").lower(),
}


@pytest.mark.parametrize("sort", [way + name for name in SORTS for way in ("", "-")])
def test_each_order_pages_both_ways_when_two_shards_are_merged(sort: str) -> None:
    filters = Filters(since=DAY).in_order(sort)
    assert filters.sorted_by == sort
    with reading_as(BOTH) as person:
        shards = [Scope(tenants=(tenant,)) for tenant in person.scope.tenants]

        def page(cursor: str | None) -> Page:
            return merging.pages([read_items(shard, filters, cursor, 7) for shard in shards], cursor, size=7)

        whole, pages = read_items(person.scope, filters), [page(None)]
        while pages[-1].next_cursor:
            pages.append(page(pages[-1].next_cursor))
        assert names(page(pages[-1].previous_cursor)) == names(pages[-2])
    assert [name for one in pages for name in names(one)] == names(whole)
    values = [VALUES[sort.removeprefix("-")](row, whole) for row in whole.rows]
    assert len(values) == len(STORIES)
    assert values == sorted(values, reverse=sort.startswith("-"))


def test_lists_of_earlier_releases_keep_the_name_that_signs_their_cursors() -> None:
    unknown = Filters(states=(State.UNKNOWN,), order="oldest")
    assert (Filters().name, unknown.name) == ("a7f8c04c81f56adc", "9e3e58eb05d2b41f")
    assert replace(unknown, worker="a").name != replace(unknown, worker="b").name


@pytest.mark.parametrize(("cap", "count"), [(2, "2+"), (3, "3")])
def test_a_search_of_the_history_counts_up_to_its_cap_on_every_page(
    cap: int, count: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lists, "HISTORY_CAP", cap)
    filters = Filters(worker="b", **HOUR)
    with reading_as(EVERYBODY) as person:
        first = read_items(person.scope, filters, size=1)
        second = read_items(person.scope, filters, first.next_cursor, size=1)
    assert [(len(page.rows), page.count_text) for page in (first, second)] == [(1, count)] * 2
