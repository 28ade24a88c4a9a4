import datetime
from collections.abc import Iterator
from typing import Any

import pytest
from django.db import connections
from django.db.models import Q
from django.test.utils import CaptureQueriesContext

from fencewatch.workitems import protocol
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.features.alerting.notifications.notifier import waiting_work
from fencewatch.workitems.models import WorkItem
from fencewatch.workitems.queries.common import reading
from fencewatch.workitems.queries.common.cursors import BadCursor
from fencewatch.workitems.queries.common.scope import UNREGISTERED, BadFilter, Filters, Scope
from fencewatch.workitems.queries.overview.overview import overview
from fencewatch.workitems.queries.work import lists
from fencewatch.workitems.queries.work.lists import Page, read_items
from fencewatch.workitems.states import State
from tests.factories.items import (
    JOB_TYPE,
    add_job_type,
    claim_one,
    enqueue,
    guard_off,
    make_item,
    quarantine,
    row,
)
from tests.factories.many_items import fill
from tests.factories.readers import BOTH, EVERYBODY, NOBODY, NORTH, SOUTH, add_people, reading_as
from tests.fixtures.cluster import Cluster, Database, point_aliases_at

pytestmark = pytest.mark.xdist_group("lists")  # one runner runs all these tests, so that they can share databases

UNKNOWN = Filters(states=(State.UNKNOWN,))


def walk(user_id: int, filters: Filters, *, size: int) -> tuple[list[bytes], list[Page]]:
    """Read a list from its first page to its last. Returns all digests and all pages."""
    digests: list[bytes] = []
    pages: list[Page] = []
    cursor: str | None = None
    while True:
        with reading_as(user_id) as person:
            page = read_items(person.scope, filters, cursor, size)
        digests += [row.digest for row in page.rows]
        pages.append(page)
        if page.next_cursor is None:
            return digests, pages
        cursor = page.next_cursor


THOUSANDS = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, job_type, state, attempts, lease_owner,
    lease_expires_at, updated_at, available_at, claimed_at, progress_at, op_digest, tenant_digest, digest_key_version)
SELECT tenant_id, state || n, '\\x01', 'r', %(job_type)s, state, CASE WHEN state = 'queued' THEN 0 ELSE 1 END,
       CASE WHEN state = 'claimed' THEN 'h/1/x' END, CASE WHEN state = 'claimed' THEN now() + interval '1 hour' END,
       '2026-01-01', '2026-01-01', '2026-01-01', now(), sha256((tenant_id || state || n)::bytea), tenant_digest, 1
  FROM tenant, unnest(%(states)s::text[]) state, generate_series(1, 500) n
"""


@pytest.fixture(scope="module")
def thousands(cluster: Cluster) -> Iterator[Database]:
    """A database with a thousand rows in each of three states. All have the same time."""
    with cluster.database() as made:
        add_people()
        add_job_type()
        with guard_off(made.superuser):
            made.superuser.execute(THOUSANDS, {"job_type": JOB_TYPE, "states": ["unknown", "claimed", "queued"]})
        yield made


@pytest.fixture
def thousand(thousands: Database) -> None:
    """Use these rows, in a test that only reads them."""
    point_aliases_at(thousands.name)  # another test may have used its own database meanwhile


@pytest.mark.parametrize("state", [State.UNKNOWN, State.CLAIMED, State.QUEUED])
@pytest.mark.parametrize("order", ["newest", "oldest"])
@pytest.mark.parametrize("user_id", [EVERYBODY, BOTH])
@pytest.mark.usefixtures("thousand")
def test_a_thousand_rows_with_the_same_time_are_each_listed_once(state: State, order: Any, user_id: int) -> None:
    digests, pages = walk(user_id, Filters(states=(state,), order=order), size=97)
    assert len(digests) == len(set(digests)) == 1000
    assert digests == sorted(digests, reverse=order == "newest")
    assert {page.count for page in pages} == {1000}


@pytest.mark.usefixtures("thousand")
def test_going_back_shows_the_same_pages_again() -> None:
    _, pages = walk(BOTH, UNKNOWN, size=300)
    cursor = pages[-1].previous_cursor
    for passed in reversed(pages[:-1]):
        with reading_as(BOTH) as person:
            page = read_items(person.scope, UNKNOWN, cursor, 300)
        assert [row.digest for row in page.rows] == [row.digest for row in passed.rows]
        assert page.next_cursor is not None
        cursor = page.previous_cursor
    assert cursor is None


@pytest.mark.usefixtures("thousand")
def test_a_cursor_is_refused_for_another_list() -> None:
    with reading_as(NORTH) as person:
        cursor = read_items(person.scope, UNKNOWN, size=10).next_cursor
        assert cursor is not None
        for other in (
            Filters(),
            Filters(states=(State.UNKNOWN,), order="oldest"),
            Filters(states=(State.UNKNOWN,), begun=True),
        ):
            with pytest.raises(BadCursor):
                read_items(person.scope, other, cursor)


@pytest.mark.usefixtures("thousand")
@pytest.mark.parametrize("cursor", ["", "x", "a:b:c", "é" * 100, "x" * 10_000])
def test_an_invalid_cursor_is_refused_and_the_error_says_what_to_do(cursor: str) -> None:
    with reading_as(NORTH) as person, pytest.raises(BadCursor, match="Start from the first page"):
        read_items(person.scope, UNKNOWN, cursor)


@pytest.mark.usefixtures("thousand")
def test_a_cursor_of_another_person_shows_only_ones_own_rows() -> None:
    with reading_as(SOUTH) as person:
        cursor = read_items(person.scope, UNKNOWN, size=10).next_cursor
    with reading_as(NORTH) as person:
        seen = read_items(person.scope, UNKNOWN, cursor, 2_000)
        assert {row.tenant_digest for row in seen.rows} == set(person.scope.tenants)


@pytest.mark.usefixtures("thousand")
def test_a_count_above_the_limit_is_marked_unless_the_database_keeps_it(monkeypatch: pytest.MonkeyPatch) -> None:
    with reading_as(BOTH) as person:
        monkeypatch.setattr(lists, "CAP", 400)
        page = read_items(person.scope, Filters(states=(State.UNKNOWN,), begun=False))
        assert (page.count, page.capped, page.count_text) == (400, True, "400+")
        page = read_items(person.scope, UNKNOWN, size=5_000)
        assert (page.count, page.capped) == (len(page.rows), False)


@pytest.mark.usefixtures("thousand")
def test_a_list_leaves_out_a_count_that_takes_too_long(monkeypatch: pytest.MonkeyPatch) -> None:
    real = lists.capped_count_sql
    endless = "SELECT 1 AS one FROM generate_series(1, 1000000000000) n WHERE n < 0"
    monkeypatch.setattr(lists, "capped_count_sql", lambda *args, **cap: f"{real(*args, **cap)} UNION ALL {endless}")
    monkeypatch.setattr(reading, "PART_MILLISECONDS", 50)
    with reading_as(BOTH) as person:
        page = read_items(person.scope, Filters())
        limit = fetch_value("SELECT current_setting('statement_timeout')", using=DASHBOARD)
    assert (len(page.rows), page.count, page.count_text) == (50, None, "not counted in time")
    assert limit == "5s"


def test_two_tenants_with_equal_ids_see_only_their_own_items(people: tuple[str, str]) -> None:
    for tenant_id in people:
        make_item(State.UNKNOWN, tenant_id)
    seen = {user_id: walk(user_id, UNKNOWN, size=10)[0] for user_id in (NORTH, SOUTH, BOTH, EVERYBODY, NOBODY)}
    assert len(seen[NORTH]) == len(seen[SOUTH]) == 1
    assert seen[NORTH] != seen[SOUTH]
    assert set(seen[BOTH]) == set(seen[EVERYBODY]) == {*seen[NORTH], *seen[SOUTH]}
    assert seen[NOBODY] == []


def test_a_filter_for_another_tenant_shows_no_items(people: tuple[str, str]) -> None:
    make_item(State.UNKNOWN, people[1])
    with reading_as(EVERYBODY) as person:
        south = next(tenant.digest for tenant in person.tenants if tenant.label == "South")
    with reading_as(NORTH) as person:
        page = read_items(person.scope, Filters(tenant=south))
        assert (page.rows, page.count) == ((), 0)
        # Row security shows no rows either if a scope is wrong.
        assert read_items(Scope(tenants=(south,)), UNKNOWN).rows == ()
        assert read_items(Scope(sees_all=True), UNKNOWN).rows == ()
    with reading_as(EVERYBODY) as person:
        assert len(read_items(person.scope, Filters(tenant=south)).rows) == 1


def test_a_cause_is_listed_by_its_exact_outcome_code_and_fault(superuser: Any, people: tuple[str, str]) -> None:
    for tenant_id in people:
        make_item(State.UNKNOWN, tenant_id)
        make_item(State.UNKNOWN, tenant_id, "vanished")
        quarantine(tenant_id, "amount")
        quarantine(tenant_id, "name", path="/name")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET outcome_code = NULL WHERE operation_id = 'vanished'")
    causes = {
        "op-1": Filters(because="timeout"),
        "vanished": Filters(states=(State.UNKNOWN,), because="-"),
        "amount": Filters(because="schema_invalid", fault="/amount type"),
    }
    for operation_id, filters in causes.items():
        with reading_as(NORTH) as person:
            page = read_items(person.scope, filters)
        assert [found.digest for found in page.rows] == [bytes(row(people[0], operation_id)["op_digest"])]
        assert page.count == 1
    with reading_as(NORTH) as person:
        assert read_items(person.scope, Filters(because="time")).rows == ()


FILTERS = {
    "everything": Filters(),
    "unknown": UNKNOWN,
    "unknown and quarantined": Filters(states=(State.UNKNOWN, State.QUARANTINED)),
    "failed": Filters(states=(State.FAILED_TERMINAL,)),
    "queued": Filters(states=(State.QUEUED,)),
    "claimed": Filters(states=(State.CLAIMED,)),
    "stalled": Filters(stalled=True),
    "without_progress": Filters(without_progress=True),
    "stalled and begun": Filters(stalled=True, begun=True),
    "never begun": Filters(begun=False),
    "of a type": Filters(job_types=("other.job",)),
    "of a target": Filters(targets=("A",)),
    "of two targets": Filters(targets=("A", "C")),
    "unregistered": Filters(targets=(UNREGISTERED,)),
    "unregistered or A": Filters(targets=(UNREGISTERED, "A")),
    "a type of another target": Filters(job_types=("other.job",), targets=("C",)),
    "an unregistered type as such": Filters(job_types=("strange.job",), targets=(UNREGISTERED,)),
    "succeeded of a day": Filters(states=(State.SUCCEEDED,), window_hours=24),
    "succeeded of a type": Filters(states=(State.SUCCEEDED,), window_hours=24, job_types=("other.job",)),
}


@pytest.fixture(scope="module")
def varieties(cluster: Cluster) -> Iterator[Database]:
    """A database with 2,000 items of three job types. One of the job types is not registered."""
    with cluster.database() as made:
        add_people()
        add_job_type()
        add_job_type("other.job", target="A")
        fill(made.superuser, rows=2_000, types=(JOB_TYPE, "other.job", "strange.job"))
        yield made


@pytest.fixture
def varied(varieties: Database) -> None:
    """Use these items, in a test that only reads them."""
    point_aliases_at(varieties.name)


def expected(filters: Filters, scope: Scope, at: datetime.datetime) -> int:
    """The number of items according to a query of Django's ORM with the same filters."""
    visible = WorkItem.objects.for_all() if scope.sees_all else WorkItem.objects.for_tenants(scope.tenants)
    found = visible.in_state(*filters.wanted)
    if filters.stalled:
        found = found.stalled(at=at)
    if filters.without_progress:
        found = found.without_progress(at=at)
    if filters.begun is not None:
        found = found.begun() if filters.begun else found.never_begun()
    if filters.job_types:
        found = found.of_type(*filters.job_types)
    if filters.targets:
        if UNREGISTERED in filters.targets:
            found = found.filter(Q(registered__target__isnull=True) | Q(registered__target__in=filters.targets))
        else:
            found = found.filter(registered__target__in=filters.targets)
    if State.SUCCEEDED in filters.wanted:
        found = found.filter(updated_at__gt=filters.window_start(at))
    return found.count()


@pytest.mark.usefixtures("varied")
def test_the_list_its_count_and_the_orm_agree_for_every_filter(monkeypatch: pytest.MonkeyPatch) -> None:
    for user_id in (EVERYBODY, NORTH, BOTH):
        with reading_as(user_id) as person:
            at = lists.items_clock()
            monkeypatch.setattr(lists, "items_clock", lambda at=at: at)
            for name, filters in FILTERS.items():
                page = read_items(person.scope, filters, size=3_000)
                wanted = expected(filters, person.scope, at)
                assert (name, len(page.rows), page.count) == (name, wanted, wanted)
            assert expected(FILTERS["stalled and begun"], person.scope, at) > 0
            assert expected(FILTERS["without_progress"], person.scope, at) > 0
            monkeypatch.undo()


@pytest.mark.usefixtures("varied")
def test_items_of_all_states_are_sorted_by_time() -> None:
    for user_id in (EVERYBODY, BOTH):
        for order in ("newest", "oldest"):
            digests, pages = walk(user_id, Filters(order=order), size=33)
            times = [row.since for page in pages for row in page.rows]
            assert times == sorted(times, reverse=order == "newest")
            assert len(digests) == len(set(digests)) == pages[0].count == 160


@pytest.mark.usefixtures("varied")
def test_a_list_needs_the_same_few_queries_for_any_number_of_rows() -> None:
    for user_id in (EVERYBODY, BOTH):
        numbers = []
        for size in (50, 200):  # both pages have items whose last worker is read from the history
            with CaptureQueriesContext(connections["default"]) as queries, reading_as(user_id) as person:
                read_items(person.scope, Filters(), size=size)
            numbers.append(len(queries))
        assert numbers[0] == numbers[1]
        assert numbers[0] <= 18, [query["sql"][:80] for query in queries.captured_queries]


def test_finished_items_are_listed_for_a_period_that_the_note_names(superuser: Any, people: tuple[str, str]) -> None:
    make_item(State.SUCCEEDED, people[0], "old")
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET updated_at = clock_timestamp() - interval '3 hours'")
    make_item(State.SUCCEEDED, people[0], "new")
    done = (State.SUCCEEDED,)
    with reading_as(NORTH) as person:
        narrow, wide = (
            read_items(person.scope, Filters(states=done)),
            read_items(person.scope, Filters(states=done, window_hours=24)),
        )
        unfinished = read_items(person.scope, Filters())
    assert (len(narrow.rows), narrow.count, len(wide.rows), wide.count, unfinished.count) == (1, 1, 2, 2, 0)
    assert "last 1 h" in narrow.note
    assert "last 24 h" in wide.note
    assert "Choose a state to see finished ones" in unfinished.note


def test_an_impossible_filter_is_refused_and_the_error_names_the_reason() -> None:
    with pytest.raises(BadFilter, match="only claimed items can be stalled"):
        Filters(states=(State.UNKNOWN,), stalled=True)
    with pytest.raises(BadFilter, match="1, 24, 168 or 720 hours"):
        Filters(window_hours=721)


def test_durations_use_the_clock_of_the_database(
    people: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    enqueue(people[0], available_at=datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=2))
    make_item(State.UNKNOWN, people[0], "op-2")
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET updated_at = clock_timestamp() - interval '90 minutes' WHERE state = 'unknown'"
        )
    monkeypatch.setattr("django.utils.timezone.now", lambda: datetime.datetime(1999, 1, 1, tzinfo=datetime.UTC))
    monkeypatch.setattr("time.time", lambda: 0.0)
    with reading_as(NORTH) as person:
        (waiting,) = read_items(person.scope, Filters(states=(State.QUEUED,))).rows
        (unknown,) = read_items(person.scope, UNKNOWN).rows
    assert 5_400 <= unknown.age_seconds < 5_430
    assert waiting.due_in_seconds is not None
    assert 7_100 < waiting.due_in_seconds <= 7_200
    assert (waiting.age_seconds, waiting.condition) == (0.0, "not due")


def test_rows_have_their_next_owner_and_whether_they_may_have_acted(people: tuple[str, str]) -> None:
    enqueue(people[0])
    claim = claim_one()
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    enqueue(people[0], "op-2", job_type="strange.job")
    with reading_as(NORTH) as person:
        (unknown,) = read_items(person.scope, UNKNOWN).rows
        (strange,) = read_items(person.scope, Filters(states=(State.QUEUED,))).rows
    assert (unknown.begun, unknown.next_owner) == (True, "On-call, with payments")
    assert "may have acted since" in unknown.reason
    assert (strange.begun, strange.condition, strange.facts.registered) == (False, "unregistered", False)
    assert strange.next_owner.startswith("On-call")


def test_the_stamp_of_a_list_changes_only_with_its_content(
    people: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    make_item(State.UNKNOWN, people[0])
    with reading_as(NORTH):
        at = lists.items_clock()
    monkeypatch.setattr(lists, "items_clock", lambda: at)

    def stamp() -> str:
        with reading_as(NORTH) as person:
            return read_items(person.scope, Filters()).stamp

    before = stamp()
    assert stamp() == before
    make_item(State.UNKNOWN, people[1])
    assert stamp() == before
    make_item(State.QUARANTINED, people[0], "op-2")
    assert stamp() != before


def test_closed_items_are_only_in_the_list_of_closed_items(tenants: tuple[str, str], superuser: Any) -> None:
    add_people()
    add_job_type()
    closed = {make_item(state, tenants[0], str(state)).op_digest for state in (State.UNKNOWN, State.FAILED_TERMINAL)}
    still_open = {make_item(State.UNKNOWN, tenants[0], "open").op_digest}
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET closed = true WHERE operation_id <> 'open'")
    for user_id in (NORTH, EVERYBODY):
        with reading_as(user_id) as person:
            assert {row.digest for row in read_items(person.scope, Filters()).rows} == still_open
            found = read_items(person.scope, Filters(closed=True))
            assert {row.digest for row in found.rows} == closed
            assert {row.next_owner for row in found.rows} == {"Nobody"}
            seen = overview(person.scope)
        assert (seen.tile("unknown").count, seen.tile("failed_terminal").count) == (1, 0)
    assert sum(line.waiting for line in waiting_work(["unknown", "failed_terminal"])) == 1
    with pytest.raises(BadFilter, match="only unknown and failed items can be closed"):
        Filters(closed=True, states=(State.QUEUED,))
