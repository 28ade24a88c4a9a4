import datetime
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.models import WorkItem
from fencewatch.workitems.queries.common.scope import Filters
from fencewatch.workitems.queries.overview import overview as figures
from fencewatch.workitems.queries.overview.causes import for_person
from fencewatch.workitems.queries.overview.overview import Overview, overview
from fencewatch.workitems.queries.overview.rates import rates
from fencewatch.workitems.queries.work.lists import read_items
from fencewatch.workitems.states import State
from tests.factories.actions import act, seen
from tests.factories.items import (
    JOB_TYPE,
    add_job_type,
    claim_one,
    enqueue,
    guard_off,
    let_leases_run_out,
    make_item,
    row,
)
from tests.factories.many_items import fill
from tests.factories.people import add_person
from tests.factories.readers import BOTH, EVERYBODY, NOBODY, NORTH, reading_as


def overview_of(user_id: int = NORTH) -> Overview:
    with reading_as(user_id) as person:
        return overview(person.scope)


def counts(seen: Overview) -> dict[str, int]:
    return {tile.key: tile.count for tile in seen.tiles}


def back_date(superuser: Any, **columns: str) -> None:
    """Move times of claimed and parked rows into the past: `claimed_at="2 hours"`."""
    moves = ", ".join(f"{column} = clock_timestamp() - interval '{by}'" for column, by in columns.items())
    with guard_off(superuser):
        superuser.execute(f"UPDATE work_item SET {moves} WHERE state <> 'queued'")


def test_the_overview_of_an_empty_table_is_calm(people: tuple[str, str]) -> None:
    for user_id in (NORTH, EVERYBODY, NOBODY):
        seen = overview_of(user_id)
        assert seen.is_calm
        assert set(counts(seen).values()) == {0}
        assert (seen.rates.takeovers.share, seen.rates.quarantines.share) == (None, None)
        assert not any(tile.over_threshold for tile in seen.tiles)


def test_each_tile_has_the_count_and_the_age_of_its_oldest_item(superuser: Any, people: tuple[str, str]) -> None:
    for state in (State.UNKNOWN, State.QUARANTINED, State.FAILED_TERMINAL, State.SUCCEEDED):
        make_item(state, people[0], f"{state}")
    back_date(superuser, updated_at="20 minutes")
    make_item(State.CLAIMED, people[0], "held")
    make_item(State.UNKNOWN, people[1])
    enqueue(people[0], "due")
    enqueue(people[0], "strange", job_type="strange.job")
    expected = {
        "unknown": 1,
        "quarantined": 1,
        "failed_terminal": 1,
        "claimed": 1,
        "queued": 2,
        "unregistered": 1,
        "stalled": 0,
        "without_progress": 0,
        "pending": 0,
        "retrying": 0,
    }
    seen = overview_of()
    assert counts(seen) == expected
    assert counts(overview_of(EVERYBODY)) == counts(overview_of(BOTH)) == expected | {"unknown": 2}
    unknown = seen.tile("unknown")
    assert unknown.oldest_seconds is not None
    assert 1_200 <= unknown.oldest_seconds < 1_230
    assert (unknown.over_threshold, unknown.begun) == (True, 0)
    assert (seen.tile("quarantined").over_threshold, seen.tile("unregistered").over_threshold) == (False, True)


def test_an_expired_lease_and_a_claim_without_progress_are_stalled_but_a_waiting_claim_is_not(
    superuser: Any, people: tuple[str, str]
) -> None:
    for operation_id in ("lapsed", "without_progress", "working"):
        enqueue(people[0], operation_id)
    claims = {claim.operation_id: claim for claim in protocol.claim(job_type=JOB_TYPE, worker="host/1/aaaa", limit=3)}
    protocol.begin(claims["lapsed"])
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET progress_at = clock_timestamp() - interval '130 seconds', waiting_in_worker = true"
        )
        superuser.execute(
            "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '90 seconds',"
            " waiting_in_worker = false"
            " WHERE operation_id = 'lapsed'"
        )
        superuser.execute("UPDATE work_item SET waiting_in_worker = false WHERE operation_id = 'without_progress'")
    for user_id in (NORTH, EVERYBODY):
        seen = overview_of(user_id)
        assert (counts(seen)["stalled"], counts(seen)["without_progress"], counts(seen)["claimed"]) == (2, 1, 3)
        stalled, without_progress = seen.tile("stalled"), seen.tile("without_progress")
        assert stalled.oldest_seconds is not None
        assert without_progress.oldest_seconds is not None
        assert 90 <= stalled.oldest_seconds < 120
        assert 10 <= without_progress.oldest_seconds < 40
        assert (stalled.begun, without_progress.begun) == (1, 0)
        assert [(cause.state, cause.count, cause.begun) for cause in seen.causes] == [("stalled", 2, 1)]
        with reading_as(user_id) as person:
            stuck = read_items(person.scope, Filters(stalled=True)).rows
            assert {(row.condition, row.begun) for row in stuck} == {("stalled", True), ("without_progress", False)}
            assert read_items(person.scope, Filters(without_progress=True)).count == 1
            assert WorkItem.objects.lapsed().count() == WorkItem.objects.without_progress().count() == 1
    reasons = {row.condition: row.reason for row in stuck}
    assert "made no progress for" in reasons["without_progress"]
    assert "Its lease ran out" in reasons["stalled"]


def test_items_that_may_have_acted_irreversibly_are_listed_first(superuser: Any, people: tuple[str, str]) -> None:
    add_job_type("mild.job", target="B", side_effect="idempotent")
    for name in ("idle.job", "acted.first", "acted.later"):
        add_job_type(name)

    def park(job_type: str, *, begins: bool) -> None:
        enqueue(people[0], job_type, job_type=job_type)
        claim = claim_one(job_type=job_type)
        if begins:
            protocol.begin(claim)
        protocol.park(claim, outcome_code="cannot_tell")

    park("idle.job", begins=False)
    make_item(State.QUARANTINED, people[0], "quarantined")
    park("mild.job", begins=True)
    park("acted.first", begins=True)
    park("acted.later", begins=True)
    enqueue(people[0], "stalled")
    claim_one()
    let_leases_run_out(superuser)
    order = ["acted.first", "acted.later", "mild.job", "quarantined", "idle.job", "stalled"]
    assert [
        cause.facts.name if cause.state == "unknown" else cause.state for cause in overview_of(EVERYBODY).causes
    ] == order
    # An operator cannot decide about payloads, and what the operator can do comes first.
    order = ["acted.first", "acted.later", "mild.job", "idle.job", "quarantined", "stalled"]
    with reading_as(add_person("ada", people[0]).pk) as person:
        own = for_person(overview(person.scope).causes)
    assert [cause.facts.name if cause.state == "unknown" else cause.state for cause in own] == order


def test_the_rates_count_takeovers_and_quarantines_of_the_last_hour(superuser: Any, people: tuple[str, str]) -> None:
    for number in range(4):
        enqueue(people[0], f"op-{number}")
    protocol.claim(job_type=JOB_TYPE, worker="host/1/aaaa", limit=3)
    let_leases_run_out(superuser)
    again = protocol.claim(job_type=JOB_TYPE, worker="host/2/bbbb", limit=4, alone=True)
    make_item(State.QUARANTINED, people[1])
    for claim in [claim for claim in again if claim.tenant_id == people[0]][:1]:
        protocol.complete(claim, outcome_code="done")
    (claims, takeovers) = superuser.execute(
        "SELECT count(*) FILTER (WHERE verb IN ('claim', 'takeover')), count(*) FILTER (WHERE verb = 'takeover')"
        " FROM work_event"
    ).fetchone()
    assert overview_of(EVERYBODY).rates.is_late
    count()
    count()
    seen = overview_of(EVERYBODY)
    assert not seen.rates.is_late
    assert seen.rates == overview_of(BOTH).rates
    assert (seen.rates.takeovers.part, seen.rates.takeovers.whole) == (takeovers, claims)
    assert takeovers == 3
    assert seen.rates.takeovers.over_threshold
    assert (seen.rates.quarantines.part, seen.rates.quarantines.whole, seen.rates.quarantines.share) == (1, 2, 0.5)
    assert overview_of(NORTH).rates.quarantines.share == 0.0
    with reading_as(EVERYBODY) as person:
        later = [rates(person.scope, at=seen.at + datetime.timedelta(minutes=by)) for by in (0, 6, 61, 121)]
    assert [(one.quarantines.lately, one.quarantines.share, one.quarantines.before) for one in later] == [
        (0.5, 0.5, None),
        (None, 0.5, None),
        (None, None, 0.5),
        (None, None, None),
    ]
    assert [one.is_late for one in later] == [False, True, True, True]


def test_stuck_items_are_counted_per_cause(people: tuple[str, str]) -> None:
    add_job_type("other.job", target="A")
    for number in range(2):
        make_item(State.UNKNOWN, people[0], f"op-{number}", job_type="other.job")
    make_item(State.QUARANTINED, people[0], "op-9")
    make_item(State.FAILED_TERMINAL, people[1], "op-9")
    found = [
        (cause.facts.name, cause.facts.target, cause.state, cause.kinds[0].because, cause.count)
        for cause in overview_of(EVERYBODY).causes
    ]
    assert found == [
        (JOB_TYPE, "C", "quarantined", "unparseable", 1),
        ("other.job", "A", "unknown", "timeout", 2),
        (JOB_TYPE, "C", "failed_terminal", "refused", 1),
    ]


def test_tiles_of_running_work_stop_counting_at_the_limit_but_still_find_the_oldest_item(
    superuser: Any, people: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(superuser, rows=4_000)
    exact = overview_of(BOTH)
    monkeypatch.setattr(figures, "CAP", 20)
    for user_id in (BOTH, EVERYBODY):
        seen = overview_of(user_id)
        for key in ("unknown", "quarantined", "failed_terminal"):
            assert seen.tile(key).count == exact.tile(key).count > 20
        for key in ("queued", "claimed"):
            tile = seen.tile(key)
            assert (tile.count, tile.capped, tile.count_text) == (20, True, "20+")
            assert tile.oldest_at == exact.tile(key).oldest_at
        assert seen.tile("stalled").capped


def test_the_stamp_of_the_overview_changes_with_its_content(
    people: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    at = overview_of().at
    monkeypatch.setattr(figures, "items_clock", lambda: at)
    before = overview_of().stamp
    assert overview_of().stamp == before
    make_item(State.UNKNOWN, people[1])
    assert overview_of().stamp == before
    make_item(State.UNKNOWN, people[0])
    assert overview_of().stamp != before


def test_items_that_a_person_closed_are_no_failures_and_have_their_own_list(people: tuple[str, str]) -> None:
    north = people[0]
    pia = add_person("pia", north, role="approver")
    for operation_id in ("rejected", "replaced"):
        make_item(State.QUARANTINED, north, operation_id)
    make_item(State.FAILED_TERMINAL, north, "failed")
    enqueue(north, "declined")
    protocol.fail(claim_one(), outcome_code="rejected")  # a worker may use the same code for a refusal of its target
    assert act(pia, "reject", digest(north, "rejected"), seen(north, "rejected")).outcome == "applied"
    replaced = act(pia, "replace", digest(north, "replaced"), seen(north, "replaced"), operation_id="anew")
    assert replaced.outcome == "applied"
    assert counts(overview_of())["failed_terminal"] == 2
    assert [(cause.state, cause.because) for cause in overview_of().causes] == [
        ("failed_terminal", "refused"),
        ("failed_terminal", "rejected"),
    ]
    for user_id in (NORTH, EVERYBODY):
        with reading_as(user_id) as person:
            failed = read_items(person.scope, Filters(states=(State.FAILED_TERMINAL,)))
            ended = read_items(person.scope, Filters(closed=True))
            unfinished = read_items(person.scope, Filters())
        assert {row.outcome_code for row in failed.rows} == {"refused", "rejected"}
        assert {row.digest for row in ended.rows} == {digest(north, "rejected"), digest(north, "replaced")}
        assert (failed.count, ended.count, unfinished.count) == (2, 2, 3)
        assert {(row.condition, row.next_owner) for row in ended.rows} == {("closed", "Nobody")}
        assert {row.reason for row in ended.rows} == {
            "A person rejected it. This is not a failure.",
            "A person replaced it with a new operation. This is not a failure.",
        }
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT sum(waiting) FROM fencewatch.waiting_work('{failed_terminal}', NULL)")
        assert cursor.fetchone() == (2,)


def digest(tenant_id: str, operation_id: str) -> bytes:
    return bytes(row(tenant_id, operation_id)["op_digest"])
