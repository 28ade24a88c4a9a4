"""Items of Fencewatch's own queue that keep failing are a cause, and withhold "All clear" once that lasts."""

from typing import Any

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.queries.common.scope import Filters
from fencewatch.workitems.queries.overview.overview import Overview, overview
from fencewatch.workitems.queries.work.lists import read_items
from tests.factories.actions import act, act_on, age_items
from tests.factories.actions import seen as as_seen
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, moving_times, row, write_all
from tests.factories.people import add_person, signed_in
from tests.factories.readers import EVERYBODY, NORTH, reading_as

JOB = "failing"


@pytest.fixture
def north(people: tuple[str, str]) -> str:
    add_job_type(JOB, max_attempts=5)
    enqueue(people[0], job_type=JOB)
    return people[0]


def claim(superuser: Any) -> protocol.Claim:
    with moving_times(superuser):
        superuser.execute("UPDATE work_item SET available_at = now() WHERE state = 'queued'")
    return claim_one(job_type=JOB)


def fail(superuser: Any, kind: str = "ConnectError") -> None:
    held = claim(superuser)
    protocol.note_error(held, kind=kind, text="no route to the host")
    protocol.release(held)


def seen(user_id: int = NORTH) -> Overview:
    with reading_as(user_id) as person:
        return overview(person.scope)


def causes(user_id: int = NORTH) -> list[tuple[str, str, int, int]]:
    return [(one.state, one.words, one.count, one.retries.most_failures) for one in seen(user_id).causes if one.retries]


def test_the_third_failure_withholds_all_clear_until_the_item_succeeds(north: str, superuser: Any) -> None:
    for failures in (1, 2, 3):
        fail(superuser, f"Error{failures}")
        assert (causes(), seen().is_calm) == ([("retrying", f"Error{failures}", 1, failures)], failures < 3)
    with reading_as(EVERYBODY) as person:
        (listed,) = read_items(person.scope, Filters(retrying=True, fault="Error3")).rows
    assert (listed.state, listed.stored.error_kind, causes(EVERYBODY)) == ("queued", "Error3", causes())
    running = claim(superuser)
    assert not seen().is_calm
    protocol.complete(running, outcome_code="done")
    assert (causes(), seen().is_calm, row(north)["failing_since"], row(north)["failed_with"]) == ([], True, None, None)


def test_a_quarter_of_an_hour_counts_from_the_first_failure(north: str, superuser: Any) -> None:
    fail(superuser)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET failing_since = failing_since - interval '15 minutes'")
    fail(superuser)
    page = signed_in(add_person("olga", north)).get("/").text
    assert (seen().is_calm, "2 failed attempts, next at" in page) == (False, True)


def test_a_claim_that_spent_no_attempt_is_a_failure_only_if_a_dependency_is_down(north: str, superuser: Any) -> None:
    write_all(Verb.RELEASE, [claim(superuser)], waiting=True)
    assert causes() == []
    write_all(Verb.RELEASE, [claim(superuser)], away="payloads")
    assert causes() == [("retrying", "the payload store did not answer", 1, 0)]


def test_an_attempt_without_an_error_does_not_get_the_kind_of_an_earlier_one(north: str, superuser: Any) -> None:
    fail(superuser)
    protocol.release(claim(superuser))
    assert (row(north)["failed_with"], len(causes())) == ("-", 1)


def test_waiting_for_a_provider_is_no_failure(people: tuple[str, str], superuser: Any) -> None:
    add_job_type(JOB, target="C", max_attempts=5)
    enqueue(people[0], job_type=JOB)
    write_all(Verb.DEFER, [claim(superuser)], outcome_code="away:rate_limited")
    assert (row(people[0])["state"], causes()) == ("queued", [])
    fail(superuser)
    assert len(causes()) == 1
    write_all(Verb.DEFER, [claim(superuser)], outcome_code="pending")
    assert (row(people[0])["state"], causes()) == ("queued", [])


def test_taking_an_item_from_its_worker_is_no_failure(north: str, superuser: Any) -> None:
    assert act_on(add_person("olga", north), "revoke", claim(superuser)).outcome == "applied"
    assert (row(north)["state"], causes()) == ("queued", [])


def test_another_tenants_retrying_items_are_not_counted_even_if_the_query_names_none(
    north: str, people: tuple[str, str], superuser: Any
) -> None:
    protocol.complete(claim(superuser), outcome_code="done")
    enqueue(people[1], job_type=JOB)
    fail(superuser)
    statement = "SELECT count(*) FROM fencewatch.visible_retrying_work(NULL)"
    counted = {}
    for user_id in (NORTH, EVERYBODY):
        with reading_as(user_id):
            counted[user_id] = fetch_value(statement, using=DASHBOARD)
    assert counted == {NORTH: 0, EVERYBODY: 1}


def test_run_now_waits_for_the_settle_time_and_spends_no_attempt(north: str, superuser: Any) -> None:
    ada = add_person("ada", None)
    fail(superuser)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET available_at = now() + interval '1 day'")

    def run_now() -> str | None:
        return act(ada, "run_now", bytes(row(north)["op_digest"]), as_seen(north)).because

    assert run_now() == "not_settled"
    age_items(superuser, seconds=3600)
    assert (run_now(), run_now()) == (None, "already_due")
    assert (claim_one(job_type=JOB).attempts, row(north)["max_attempts"]) == (2, 5)
