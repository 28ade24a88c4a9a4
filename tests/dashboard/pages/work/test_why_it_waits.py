"""A queued item's page, its row and its JSON say why it waits."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from django.db import connections
from django.test.utils import CaptureQueriesContext

from fencewatch.dashboard.services.shapes import row_as_json
from fencewatch.workitems import protocol
from fencewatch.workitems.jobs.registration.job_type_table import hold
from fencewatch.workitems.queries.common.limit_waits import Rule
from fencewatch.workitems.queries.work import queue_place
from fencewatch.workitems.queries.work.item import Item, read_item
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off, let_leases_run_out, row
from tests.factories.limit_waits import drain, limit
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in
from tests.factories.readers import EVERYBODY, NORTH, reading_as
from tests.factories.worker_reports import report, wait_minutes

NORTH_ID = "tenant-north"


def seen(operation_id: str = "op-1", *, by: int = NORTH) -> Item:
    with reading_as(by) as person:
        found = read_item(person.scope, bytes(row(NORTH_ID, operation_id)["op_digest"]))
    assert found
    return found


def run_one(tenant: str) -> protocol.Claim:
    enqueue(tenant, "runs")
    return claim_one()


@pytest.mark.parametrize(
    ("rule", "words"),
    [
        (Rule(by="job_type", maximum=1_000), "1,000 running at once"),
        (Rule(by="tenant", maximum=1, seconds=60), "1 start per minute for each tenant"),
        (Rule(by="argument", maximum=5, seconds=7_200, argument="account"), "5 starts per 2 hours for each “account”"),
        (Rule(by="job_type", maximum=5, seconds=90), "5 starts per 90 seconds"),
        (Rule(by="job_type", maximum=5, seconds=1.5), "5 starts per 1.5 seconds"),
    ],
)
def test_a_limit_in_words(rule: Rule, words: str) -> None:
    assert str(rule) == words


def test_the_pages_name_the_limit_that_is_full(people: tuple[str, str], superuser: Any) -> None:
    run_one(NORTH_ID)
    limit({"by": "job_type", "most": 5}, {"by": "tenant", "most": 1}, priority=3)
    enqueue(NORTH_ID)
    enqueue(people[1])
    wait_minutes(superuser, 60)
    report()
    client = signed_in(add_person("ada", None))
    page = text(client.get(f"/work/{digest_of(NORTH_ID)}/"))
    assert "Waiting for a limit for 1 h. The limit of 1 running at once for each tenant is full." in page
    assert "More workers do not help" in page
    assert "Priority 3" in page
    assert "Check that a worker" in text(client.get(f"/work/{digest_of(people[1])}/")), "its own limit has room"
    listed = text(client.get("/work/"))
    assert listed.count("queued behind a limit: 1 running at once for each tenant") == 1
    assert listed.count("queued for a worker") == 1
    types = text(client.get("/job-types/", {"type": "test.job"}))
    assert "Priority 3 Limits 5 running at once; 1 running at once for each tenant" in types
    assert [row_as_json(seen())[name] for name in ("condition", "priority")] == ["limited", 3]  # type: ignore[literal-required]


def test_a_place_that_has_just_come_free_is_still_a_wait_for_the_limit(people: tuple[str, str], superuser: Any) -> None:
    limit({"by": "job_type", "most": 1})
    enqueue(NORTH_ID)
    wait_minutes(superuser, 60)
    report()
    drain(superuser)
    assert seen().reason.startswith("Waiting for a limit for 1 h. A place has just come free")
    drain(superuser, seconds_ago=120)
    assert seen().reason == "Queued for 1 h: first for a limit, and for 2 min for a worker."
    assert not seen().is_overdue
    drain(superuser, seconds_ago=360)
    assert seen().is_overdue


def test_other_tenants_starts_show_only_as_a_full_limit(people: tuple[str, str], superuser: Any) -> None:
    limit({"by": "job_type", "most": 2, "seconds": 3_600})
    enqueue(NORTH_ID)
    report()
    superuser.execute(
        "INSERT INTO limit_start (job_type, tenant_digest, limit_key, at, total, starts, expires_at)"
        " VALUES ('test.job', '', '', now() - interval '1170 seconds', 2, 2, now() + interval '1 hour')"
    )
    assert seen().reason.endswith("The limit of 2 starts per hour is full.")
    assert seen(by=EVERYBODY).reason.endswith("The limit of 2 starts per hour is full. It has room again in 40 min.")


def test_a_limit_by_argument_holds_up_only_items_with_that_value(people: tuple[str, str], superuser: Any) -> None:
    run_one(NORTH_ID)
    limit({"by": "argument", "most": 1})
    enqueue(NORTH_ID, "same")
    enqueue(NORTH_ID, "other")
    report()
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET claim_limit_key = (SELECT limit_key_prefix(limits) FROM job_type WHERE limits IS NOT NULL)"
            " || (operation_id = 'other')::text::bytea"
        )
    assert seen("same").reason.endswith("The limit of 1 running at once for each “account” is full.")
    assert not seen("other").waits_for_limit
    assert seen("other").place == queue_place.QueuePlace(None, 0, 0), "it overtakes the earlier item"


def test_a_hold_comes_before_a_limit(people: tuple[str, str]) -> None:
    run_one(NORTH_ID)
    limit({"by": "job_type", "most": 1})
    enqueue(NORTH_ID)
    hold("test.job", until=datetime.now(UTC) + timedelta(hours=1), reason="repairs")
    assert (seen().condition, seen().waits_for_limit, seen().place) == ("on hold", False, None)


def test_a_takeover_names_the_limit_that_it_waits_for(people: tuple[str, str], superuser: Any) -> None:
    run_one(NORTH_ID)
    let_leases_run_out(superuser)
    limit({"by": "job_type", "most": 1, "seconds": 60})
    assert "limit" not in seen("runs").reason
    superuser.execute(
        "INSERT INTO limit_start (job_type, tenant_digest, limit_key, at, total, starts, expires_at)"
        " VALUES ('test.job', '', '', now(), 1, 1, now() + interval '1 hour')"
    )
    assert seen("runs").reason.endswith("Its takeover waits for a limit. The limit of 1 start per minute is full.")


def test_an_item_counts_only_its_own_tenants_due_items_that_come_first(
    people: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("shares.worker", "own.worker"):
        enqueue(NORTH_ID, name, job_type=add_job_type(name), priority=1)
    enqueue(people[1], "other tenant", priority=9)
    enqueue(NORTH_ID, "lower", priority=-1)
    enqueue(NORTH_ID, "earlier")
    enqueue(NORTH_ID)
    enqueue(NORTH_ID, "later")
    for priority in (5, 7, 8):
        enqueue(NORTH_ID, f"higher {priority}", priority=priority)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET available_at = now() + %s WHERE claim_priority = 7", [timedelta(1)])
    report(types={"test.job": "test", "shares.worker": "test"})
    report("host/2", types={"own.worker": "test"})
    assert (
        "In its tenant, it is behind 3 items with a higher priority and 1 item that was due earlier." in seen().reason
    )
    assert seen("higher 8").place == queue_place.QueuePlace(None, 0, 0)
    monkeypatch.setattr(queue_place, "MAX_COUNTED", 2)
    assert "over 2 items with a higher priority" in seen().reason


def test_an_item_says_why_no_worker_can_claim_it(people: tuple[str, str], superuser: Any) -> None:
    enqueue(NORTH_ID)
    assert seen().reason.endswith("No worker reports.")
    report(types={})
    assert seen().reason.endswith("No running worker has the code of its job type.")
    report(types={"test.job": "newer"})
    assert seen().reason.endswith("differs from the job_type table.")
    superuser.execute("UPDATE epoch SET identity = 'another database'")
    assert seen().reason.endswith("while the database is suspended.")


def test_an_item_in_backoff_says_so(people: tuple[str, str]) -> None:
    add_job_type(backoff_seconds=600)
    protocol.release(run_one(NORTH_ID))
    assert seen("runs").reason.endswith("It backs off after its last attempt.")


def test_limits_cost_a_list_one_statement_however_many_items_wait(people: tuple[str, str]) -> None:
    client = signed_in(add_person("ada", None))
    for number in range(20):
        enqueue(people[number % 2], f"op-{number}")

    def statements() -> int:
        with CaptureQueriesContext(connections["default"]) as asked:
            client.get("/work/")
        return len(asked)

    statements()
    without = statements()
    limit({"by": "tenant", "most": 1})
    assert statements() == without + 1
