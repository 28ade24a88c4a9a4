"""Causes say how much waits for the same reason, who is next, who may act, and what the schedule does by itself."""

from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.queries.common.scope import Filters
from fencewatch.workitems.queries.common.waiting import MAX_TALLIES
from fencewatch.workitems.queries.overview import overview as figures
from fencewatch.workitems.queries.overview.causes import Waiting, cause_of, for_person
from fencewatch.workitems.queries.overview.overview import overview
from fencewatch.workitems.queries.work.lists import read_items
from fencewatch.workitems.states import State
from tests.factories.actions import age_items, answer_waiting_run
from tests.factories.batches import preview, run, start
from tests.factories.items import (
    JOB_TYPE,
    add_job_type,
    claim_one,
    enqueue,
    guard_off,
    let_leases_run_out,
    make_item,
    quarantine,
)
from tests.factories.many_items import fill
from tests.factories.people import add_person
from tests.factories.readers import BOTH, EVERYBODY, NORTH, SOUTH, reading_as
from tests.factories.reconciles import schedule


def causes(user_id: int) -> tuple[Waiting, ...]:
    with reading_as(user_id) as person:
        return for_person(overview(person.scope).causes)


def park(tenant_id: str, operation_id: str, *, code: str, job_type: str = JOB_TYPE, begins: bool = True) -> None:
    enqueue(tenant_id, operation_id, job_type=job_type)
    claim = claim_one(job_type=job_type)
    if begins:
        protocol.begin(claim)
    protocol.park(claim, outcome_code=code)


def test_an_outage_is_one_cause_with_its_number_span_and_tenants(superuser: Any, people: tuple[str, str]) -> None:
    for tenant_id in people:
        for number in range(3):
            park(tenant_id, f"op-{number}", code="ambiguous:ReadTimeout", begins=number > 0)
    age_items(superuser, seconds=600)
    park(people[0], "later", code="ambiguous:ReadTimeout")
    park(people[0], "other", code="cannot_tell")
    found = {
        user_id: [
            (one.count_text, one.begun, one.tenants, [(kind.words, kind.count) for kind in one.kinds])
            for one in causes(user_id)
        ]
        for user_id in (NORTH, SOUTH, BOTH, EVERYBODY)
    }
    timed_out, other = "the call timed out", ("no answer about it", 1)
    assert found[NORTH] == [("5", 4, 1, [(timed_out, 4), other])]
    assert found[SOUTH] == [("3", 2, 1, [(timed_out, 3)])]
    assert found[BOTH] == found[EVERYBODY] == [("8", 6, 2, [(timed_out, 7), other])]
    (outage,) = causes(NORTH)
    assert 590 < (outage.latest - outage.since).total_seconds() < 630
    assert outage.next_owner == "On-call, with payments"


def test_the_list_of_a_cause_has_exactly_its_items(superuser: Any, people: tuple[str, str]) -> None:
    park(people[0], "op-1", code="ambiguous:ReadTimeout")
    park(people[0], "op-2", code="cannot_tell")
    quarantine(people[0], "op-3")
    quarantine(people[0], "op-4", path="/name")
    make_item(State.FAILED_TERMINAL, people[0], "op-5")
    enqueue(people[0], "op-6")
    claim_one()
    let_leases_run_out(superuser)
    with reading_as(NORTH) as person:
        found = overview(person.scope).causes
        assert len(found) == 5
        for cause in (*found, *(kind for one in found for kind in one.kinds)):
            filters = Filters(
                states=() if cause.state == "stalled" else (State(cause.state),),
                stalled=cause.state == "stalled",
                job_types=(cause.facts.name,),
                because=cause.filters.get("because"),
                fault=cause.filters.get("fault"),
            )
            assert read_items(person.scope, filters).count == cause.count
            listed = cause_of(filters)
            assert listed is not None
            assert (listed.words, listed.query, listed.verb) == (cause.words, cause.query, cause.verb)


def test_a_list_with_several_causes_names_none() -> None:
    unknown, quarantined = (State.UNKNOWN,), (State.QUARANTINED,)
    for filters in (
        Filters(states=unknown, because="x"),
        Filters(states=quarantined, job_types=(JOB_TYPE,)),
        Filters(because="x", job_types=(JOB_TYPE,)),
        Filters(states=unknown, because="x", job_types=(JOB_TYPE,), closed=True),
    ):
        assert cause_of(filters) is None


def test_what_a_person_can_do_for_all_comes_first_and_only_where_the_person_may(
    superuser: Any, people: tuple[str, str]
) -> None:
    north, south = people
    add_job_type("text.send", target="D", max_attempts=1)
    park(north, "op-1", code="cannot_tell")
    park(south, "op-1", code="ambiguous:http_503")
    park(north, "op-2", code="revoked", job_type="text.send")
    quarantine(north, "op-3")
    make_item(State.FAILED_TERMINAL, north, "op-4")
    otto = add_person("otto", north)
    add_membership(user_id=otto.pk, tenant_id=south, role="viewer")
    pia = add_person("pia", north, role="approver")
    eva = add_person("eva", None, role="auditor")

    def able(person: Any) -> list[tuple[str, str]]:
        found = causes(person.pk)
        mine = [one for one in found if one.is_mine]
        assert list(found[: len(mine)]) == mine
        return [(one.facts.name, one.verb) for one in mine]

    assert able(otto) == [(JOB_TYPE, "redrive"), ("text.send", "verdict")]
    assert able(pia) == [(JOB_TYPE, "approve")]
    assert able(eva) == []
    assert causes(add_person("stranger").pk) == ()


def test_a_claim_that_a_worker_takes_over_soon_is_left_to_it(superuser: Any, people: tuple[str, str]) -> None:
    otto = add_person("otto", people[0])
    enqueue(people[0])
    protocol.begin(claim_one())
    let_leases_run_out(superuser)
    (stalled,) = causes(otto.pk)
    assert (stalled.is_mine, stalled.next_owner) == (False, "Workers, automatically")
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '2 minutes'")
    (stalled,) = causes(otto.pk)
    assert (stalled.is_mine, stalled.verb, stalled.next_owner) == (True, "revoke", "On-call")


def test_a_cause_says_when_the_schedule_asks_and_when_it_no_longer_does(
    superuser: Any, people: tuple[str, str]
) -> None:
    ada = add_person("ada", people[0])
    park(people[0], "op-1", code="cannot_tell")
    (cause,) = causes(ada.pk)
    assert cause.next_ask is not None
    assert (cause.next_ask.number, cause.next_ask.at_most, cause.left_to_people) == (1, 8, False)
    age_items(superuser, seconds=60)
    assert schedule() == 1
    answer_waiting_run("cannot_tell")
    (cause,) = causes(ada.pk)
    assert cause.next_ask is not None
    assert (cause.next_ask.number, cause.left_to_people) == (2, False)
    age_items(superuser, seconds=25 * 3600)
    (cause,) = causes(ada.pk)
    assert (cause.next_ask, cause.left_to_people) == (None, True)
    park(people[0], "op-2", code="cannot_tell")
    (cause,) = causes(ada.pk)
    assert cause.next_ask is not None
    assert (cause.next_ask.number, cause.left_to_people) == (1, True)


def test_a_cause_says_that_the_schedule_waits_for_a_person(people: tuple[str, str]) -> None:
    ada = add_person("ada", people[0])
    digest = make_item(State.UNKNOWN, people[0]).op_digest
    preview(ada, "redrive", [digest])
    (cause,) = causes(ada.pk)
    assert (cause.next_ask, cause.left_to_people, cause.in_decision) == (None, False, True)


def test_a_cause_says_how_it_ended_the_last_time(superuser: Any, people: tuple[str, str]) -> None:
    add_job_type(settle_seconds=0)
    ada, eve = add_person("ada", people[0]), add_person("eve", people[1])
    batch = preview(ada, "redrive", [make_item(State.UNKNOWN, people[0], f"op-{n}").op_digest for n in (1, 2)])
    start(ada, batch)
    run(superuser=superuser)
    answer_waiting_run("happened")
    make_item(State.UNKNOWN, people[0], "op-3")
    make_item(State.UNKNOWN, people[1])
    superuser.execute(
        "UPDATE batch SET chosen_by = jsonb_build_object('by', 'filter', 'query', 'state=unknown&type=test.job')"
    )
    assert causes(ada.pk)[0].last_time is None, "it has not ended"
    answer_waiting_run("happened")
    run(4, superuser=superuser)
    last = causes(ada.pk)[0].last_time
    assert last is not None
    assert (last.batch_id, last.verb, last.items, last.done) == (batch, "redrive", 2, 2)
    assert causes(eve.pk)[0].last_time is None, "a batch of another tenant"


def test_a_number_that_may_be_higher_is_marked(
    superuser: Any, people: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(superuser, rows=4_000)
    monkeypatch.setattr(figures, "CAP", 20)
    assert {one.state for one in causes(EVERYBODY) if one.count_text.endswith("+")} == {"stalled"}


def test_a_job_type_with_an_outcome_code_for_each_item_hides_no_other_cause(
    superuser: Any, people: tuple[str, str]
) -> None:
    fill(superuser, rows=2 * MAX_TALLIES + 200)
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET state = 'unknown', outcome_code = item_id / 2 WHERE state = 'succeeded'"
        )
    park(people[0], "newest", code="timeout", job_type=add_job_type("zebra.job"))
    total = superuser.execute("SELECT count(*), min(updated_at) FROM work_item WHERE state = 'unknown'").fetchone()
    with reading_as(BOTH) as person:
        seen = overview(person.scope)
    assert (seen.tile("unknown").count, seen.tile("unknown").oldest_at) == total
    unknown = {one.facts.name: one for one in seen.causes if one.state == "unknown"}
    assert unknown["zebra.job"].count == 1
    assert unknown[JOB_TYPE].count_text.endswith("+")


def test_invented_job_types_of_one_tenant_hide_nothing_of_another(superuser: Any, people: tuple[str, str]) -> None:
    park(people[0], "unknown", code="timeout")
    quarantine(people[0], "strange")
    connections["worker"].cursor().execute(
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, outcome_code, job_type)"
        " SELECT %s, n::text, sha256(''), n::text, 'quarantined', 'unparseable', 'junk.t' || n / 2"
        " FROM generate_series(1, %s::int) n",
        [people[1], 3 * MAX_TALLIES],
    )
    with reading_as(EVERYBODY) as person:
        seen = overview(person.scope)
    assert (seen.tile("unknown").count, seen.tile("quarantined").count) == (1, 3 * MAX_TALLIES + 1)
    assert {one.state for one in seen.causes if one.facts.name == JOB_TYPE} == {"unknown", "quarantined"}


def test_many_healthy_claims_hide_no_stalled_one(
    superuser: Any, people: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(figures, "CAP", 2)
    monkeypatch.setattr(figures, "OF_EACH_TYPE", 1)
    for number in range(5):
        make_item(State.CLAIMED, people[0], f"op-{number}")
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() WHERE operation_id = 'op-4'")
    for user_id in (NORTH, EVERYBODY):
        assert [(one.state, one.count_text) for one in causes(user_id)] == [("stalled", "1")]
