"""Every filter uses an index. The table is so large that the planner would not choose a full scan by accident."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.utils import timezone

from fencewatch.dashboard.pages.job_types.listing import listing
from fencewatch.workitems.queries.common.scope import UNREGISTERED, Filters
from fencewatch.workitems.queries.inbox.inbox import GroupName, inbox, members
from fencewatch.workitems.queries.overview.cause_details import FIRST, CauseReader
from fencewatch.workitems.queries.overview.overview import overview
from fencewatch.workitems.queries.status.workers import workers
from fencewatch.workitems.queries.work.item import read_item
from fencewatch.workitems.queries.work.lists import read_items
from fencewatch.workitems.queries.work.state_counts import Count, state_counts
from fencewatch.workitems.states import State
from tests.factories.items import JOB_TYPE, add_job_type, guard_off
from tests.factories.many_items import FILL
from tests.factories.query_plans import nodes, plans
from tests.factories.readers import BOTH, EVERYBODY, NORTH, add_people, reading_as
from tests.fixtures.cluster import Cluster, Database

pytestmark = [
    pytest.mark.xdist_group("a full table"),
]  # one runner makes the table and runs all these tests

ROWS = 120_000
QUEUED, IN_FLIGHT = "work_item_queued", "work_item_in_flight"
WAITING, OF_TENANT = "work_item_attention", "work_item_attention_of_tenant"
BACKLOG, DONE, DONE_OF_TENANT = "work_item_backlog_of_tenant", "work_item_done", "work_item_done_of_tenant"
CAUSE, CAUSE_OF_TENANT = "work_item_cause", "work_item_cause_of_tenant"
FAULT, FAULT_OF_TENANT = "work_item_fault", "work_item_fault_of_tenant"
CLOSED, CLOSED_OF_TENANT = "work_item_closed", "work_item_closed_of_tenant"
PENDING, RETRYING = "work_item_pending", "work_item_retrying"

CASES: list[tuple[str, Filters, set[str], set[str]]] = [
    # name, filters, indexes for people who see everything, indexes for people of some tenants
    ("everything", Filters(), {WAITING, QUEUED, IN_FLIGHT}, {OF_TENANT, BACKLOG}),
    ("unknown", Filters(states=(State.UNKNOWN,)), {WAITING}, {OF_TENANT}),
    ("unknown, oldest first", Filters(states=(State.UNKNOWN,), order="oldest"), {WAITING}, {OF_TENANT}),
    ("two waiting states", Filters(states=(State.QUARANTINED, State.FAILED_TERMINAL)), {WAITING}, {OF_TENANT}),
    ("unknown that may have acted", Filters(states=(State.UNKNOWN,), begun=True), {WAITING}, {OF_TENANT}),
    ("unknown of a cause", Filters(states=(State.UNKNOWN,), because="why"), {WAITING}, {OF_TENANT}),
    ("unknown of a job type", Filters(states=(State.UNKNOWN,), job_types=("other.job",)), {WAITING}, {OF_TENANT}),
    ("queued", Filters(states=(State.QUEUED,)), {QUEUED, IN_FLIGHT}, {BACKLOG}),
    ("retrying", Filters(retrying=True), {RETRYING, QUEUED, IN_FLIGHT}, {RETRYING}),
    ("dead", Filters(dead=True), {WAITING}, {OF_TENANT}),
    ("queued of a job type", Filters(states=(State.QUEUED,), job_types=("other.job",)), {QUEUED}, {BACKLOG}),
    ("queued, unregistered", Filters(states=(State.QUEUED,), targets=(UNREGISTERED,)), {QUEUED, IN_FLIGHT}, {BACKLOG}),
    ("pending", Filters(pending=True), {PENDING, QUEUED, IN_FLIGHT}, {PENDING}),
    ("claimed", Filters(states=(State.CLAIMED,)), {QUEUED, IN_FLIGHT}, {IN_FLIGHT}),
    ("stalled", Filters(stalled=True), {QUEUED, IN_FLIGHT}, {IN_FLIGHT}),
    ("without_progress", Filters(without_progress=True), {QUEUED, IN_FLIGHT}, {IN_FLIGHT}),
    (
        "stalled, of a target, begun",
        Filters(stalled=True, targets=("A",), begun=True),
        {QUEUED, IN_FLIGHT},
        {IN_FLIGHT},
    ),
    ("failed, oldest first", Filters(states=(State.FAILED_TERMINAL,), order="oldest"), {WAITING}, {OF_TENANT}),
    ("closed by a person", Filters(closed=True), {CLOSED, CLOSED_OF_TENANT}, {CLOSED_OF_TENANT}),
    (
        "closed by a person, oldest first",
        Filters(closed=True, order="oldest"),
        {CLOSED, CLOSED_OF_TENANT},
        {CLOSED_OF_TENANT},
    ),
    ("succeeded", Filters(states=(State.SUCCEEDED,)), {DONE, DONE_OF_TENANT}, {DONE_OF_TENANT}),
    (
        "succeeded of a job type",
        Filters(states=(State.SUCCEEDED,), job_types=("other.job",)),
        {DONE, DONE_OF_TENANT},
        {DONE_OF_TENANT},
    ),
]


@pytest.fixture(scope="module", autouse=True)
def database(cluster: Cluster) -> Iterator[Database]:
    """One large table for all these tests, which only read it. Some items have a fault or wait for their first run."""
    with cluster.database() as shared:
        add_people()
        add_job_type()
        add_job_type("other.job", target="A")
        with guard_off(shared.superuser):
            shared.superuser.execute(FILL, {"rows": ROWS, "types": [JOB_TYPE, "other.job", "strange.job"]})
            shared.superuser.execute(
                "UPDATE work_item SET fault = '/amount type' WHERE state = 'quarantined' AND item_id % 3 = 0"
            )
            shared.superuser.execute(
                "UPDATE work_item SET start_when_approved = available_at WHERE state = 'queued' AND item_id % 5 = 0"
            )
            shared.superuser.execute(
                "UPDATE work_item SET closed = true WHERE state = 'failed_terminal' AND item_id % 3 <> 0"
            )
            shared.superuser.execute(
                "UPDATE work_item SET pending_since = updated_at WHERE state IN ('queued', 'claimed') AND item_id % 5 = 1"
            )
            shared.superuser.execute(
                "UPDATE work_item SET failing_since = updated_at, failed_with = '-' WHERE state = 'queued' AND item_id % 5 = 2;"
                "UPDATE work_item SET outcome_code = 'gave_up' WHERE state = 'unknown' AND item_id % 5 = 2"
            )
        shared.superuser.execute("VACUUM ANALYZE work_item")
        yield shared


def indexes_of(found: list[dict[str, Any]]) -> set[str]:
    """The indexes of work_item that these plans use. It fails if a plan scans the table itself."""
    read = set()
    for plan in found:
        for node in nodes(plan):
            if node.get("Relation Name") == "work_item":
                assert "Seq Scan" not in node["Node Type"], plan
            if node.get("Index Name", "").startswith("work_item"):
                read.add(node["Index Name"])
    return read


def test_every_filter_uses_an_index() -> None:
    for user_id in (EVERYBODY, BOTH, NORTH):
        for name, filters, of_all, of_some in CASES:
            found: list[dict[str, Any]] = []
            with reading_as(user_id) as person, plans(found):
                page = read_items(person.scope, filters)
                assert page.next_cursor is not None
                read_items(person.scope, filters, page.next_cursor)
            assert page.rows, name
            # A count needs no order, and one job type may have few open items. Other indexes are right for these queries.
            wanted, served = (of_all, {OF_TENANT}) if user_id == EVERYBODY else (of_some, {QUEUED, IN_FLIGHT})
            read = indexes_of(found)
            assert read, (user_id, name)
            assert read <= wanted | served | ({CAUSE_OF_TENANT} if filters.because or filters.job_types else set()), (
                user_id,
                name,
                read,
            )


@pytest.mark.parametrize("user_id", [EVERYBODY, BOTH])
def test_the_counts_of_the_states_stop_early_in_indexes(user_id: int) -> None:
    found: list[dict[str, Any]] = []
    with reading_as(user_id) as person, plans(found):
        assert state_counts(person.scope, Filters(), at=timezone.now())["queued"] == Count(1_000, capped=True)
        assert state_counts(person.scope, Filters(job_types=("other.job",)), at=timezone.now())["unknown"].items
    assert indexes_of(found) == {IN_FLIGHT, PENDING, RETRYING, QUEUED if user_id == EVERYBODY else BACKLOG}
    limits = [node for plan in found for node in nodes(plan) if node["Node Type"] == "Limit"]
    assert len(limits) == 8
    assert not [node for limit in limits for node in nodes(limit) if "Sort" in node["Node Type"]]


@pytest.mark.parametrize("user_id", [EVERYBODY, BOTH])
def test_the_overview_and_an_item_use_indexes(user_id: int) -> None:
    found: list[dict[str, Any]] = []
    with reading_as(user_id) as person, plans(found):
        seen = overview(person.scope)
        assert seen.causes
        assert read_item(person.scope, read_items(person.scope, Filters()).rows[0].digest) is not None
    assert indexes_of(found) >= {
        CAUSE if user_id == EVERYBODY else CAUSE_OF_TENANT,
        QUEUED if user_id == EVERYBODY else BACKLOG,
        IN_FLIGHT,
        PENDING,
    }


@pytest.mark.parametrize("user_id", [EVERYBODY, BOTH])
def test_a_cause_reads_only_its_oldest_items_along_indexes(user_id: int) -> None:
    found: list[dict[str, Any]] = []
    with reading_as(user_id) as person:
        seen = overview(person.scope)
        causes = {cause.state: cause for cause in seen.causes}
        with plans(found):
            for cause in causes.values():
                reader = CauseReader(person.scope, cause, seen.at)
                assert len(reader.first_items()) == FIRST
                assert reader.by_tenant().shares
                reader.history()
                reader.requests()
    assert causes.keys() >= {"unknown", "quarantined", "stalled"}
    # The quarantined cause has a code and a fault, so the index by either serves it. An index that starts with the
    # tenant would be read whole for a user of all tenants.
    own = {CAUSE, FAULT, WAITING} if user_id == EVERYBODY else {CAUSE_OF_TENANT, FAULT_OF_TENANT, OF_TENANT}
    assert indexes_of(found) <= own | {IN_FLIGHT, QUEUED, RETRYING}


@pytest.mark.parametrize("user_id", [EVERYBODY, BOTH])
def test_the_job_types_are_counted_along_indexes_of_open_items(user_id: int) -> None:
    found: list[dict[str, Any]] = []
    with reading_as(user_id) as person, plans(found):
        rows = listing(person.scope, None).rows
    assert [row.facts.name for row in rows if row.waiting.items] == ["other.job", "strange.job", JOB_TYPE]
    wanted = {QUEUED, IN_FLIGHT} if user_id == EVERYBODY else {BACKLOG, "work_item_partition", IN_FLIGHT}
    assert indexes_of(found) == wanted


@pytest.mark.parametrize("user_id", [EVERYBODY, BOTH])
def test_what_workers_hold_is_counted_along_an_index(user_id: int) -> None:
    found: list[dict[str, Any]] = []
    with reading_as(user_id) as person, plans(found):
        assert workers(person.scope).elsewhere
    assert {IN_FLIGHT} <= indexes_of(found) <= {IN_FLIGHT, QUEUED}


@pytest.mark.parametrize("user_id", [EVERYBODY, BOTH, NORTH])
def test_the_inbox_uses_its_index_to_skip_from_fault_to_fault(user_id: int) -> None:
    found: list[dict[str, Any]] = []
    with reading_as(user_id) as person, plans(found):
        seen = inbox(person.scope)
        first = seen.groups[0]
        named = GroupName(job_type=first.facts.name, reason=first.reason, fault=first.fault, first_run=False)
        listed = members(person.scope, named)
        runs = members(person.scope, GroupName(job_type=JOB_TYPE, reason="", fault="", first_run=True))
    assert {group.fault for group in seen.groups} == {"", "/amount type"}
    assert (len(listed.members), listed.more) == (100, True)
    assert len(runs.members) > 50
    assert indexes_of(found) == {
        CAUSE if user_id == EVERYBODY else CAUSE_OF_TENANT,
        CAUSE_OF_TENANT,
        "work_item_first_run",
    }
    # Under row security, some conditions can only filter what an index has found.
    searches = [node for plan in found for node in nodes(plan) if node.get("Index Name", "").startswith(CAUSE)]
    assert all("outcome_code" in node["Index Cond"] for node in searches)


REFUSE = """
INSERT INTO intake_rejected (tenant_id, tenant_digest, source, reason, body, body_hash, size_bytes, seen_to_at)
SELECT t.tenant_id, t.tenant_digest, 'queue:' || n % 3, 'unparseable', '', sha256(n::text::bytea), 0,
       CASE WHEN n % 10 > 0 THEN clock_timestamp() END
  FROM tenant t, generate_series(1, %(rows)s::int) n;
INSERT INTO enqueue_conflict (op_digest, offered_hash, tenant_digest, job_type, kept_hash, seen_to_at)
SELECT sha256(n::text::bytea), t.tenant_digest, t.tenant_digest, 'test.job', '',
       CASE WHEN n % 10 > 0 THEN clock_timestamp() END
  FROM tenant t, generate_series(1, %(rows)s::int) n;
"""


@pytest.fixture(scope="module")
def refused(database: Database) -> None:
    """A hundred thousand refused messages and as many conflicts. A tenth of them is not marked as seen."""
    for statement in REFUSE.replace("%(rows)s", "50000").split(";")[:2]:
        database.superuser.execute(statement)
    database.superuser.execute("VACUUM ANALYZE intake_rejected, enqueue_conflict")


@pytest.mark.parametrize("user_id", [EVERYBODY, BOTH, NORTH])
def test_refused_messages_and_conflicts_that_are_not_seen_are_found_by_an_index(user_id: int, refused: None) -> None:
    found: list[dict[str, Any]] = []
    with reading_as(user_id) as person, plans(found):
        seen = inbox(person.scope)
    assert {(line.source, line.count) for line in seen.rejected} >= {("queue:0", 1666), ("queue:1", 1667)}
    assert {line.count for line in seen.conflicts} == {5000}
    all_nodes = [node for plan in found for node in nodes(plan)]
    tables = {"intake_rejected", "enqueue_conflict"}
    assert not [node for node in all_nodes if node.get("Relation Name") in tables and node["Node Type"] == "Seq Scan"]
    read = {node["Index Name"] for node in all_nodes if "Index Name" in node}
    assert read >= {"intake_rejected_waiting", "enqueue_conflict_waiting"}
    assert not [name for name in read if name.startswith(tuple(tables)) and not name.endswith("_waiting")]
