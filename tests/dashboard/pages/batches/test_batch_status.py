"""The outcomes of an ended batch, and the cause of a batch that does not move."""

import re
from typing import Any
from uuid import UUID

import pytest
from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.queries.batches.stuck_batches import stuck_batches
from fencewatch.workitems.states import State
from tests.factories.actions import act_on, answer_waiting_run
from tests.factories.archive import archive_items
from tests.factories.batches import decide, preview, run, start
from tests.factories.items import add_job_type, claim_one, make_item, quarantine
from tests.factories.late_outcomes import deny, frozen, happen_twice, thaw
from tests.factories.limit_waits import drain, limit
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.tombstones import hour_goes_by, retire
from tests.factories.worker_reports import pass_minutes, report, wait_minutes


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", tenants[0])


def ended(person: Any, digests: list[bytes], superuser: Any) -> UUID:
    batch = preview(person, "redrive", digests)
    superuser.execute("UPDATE batch SET stage = 'ended', ended_as = 'finished', started_at = now(), ended_at = now()")
    return batch


def counts(client: Any, batch: UUID) -> dict[str, int]:
    panel = client.get(f"/batches/{batch}/").text.split('<ul class="outcomes"')[1].split("</ul>")[0]
    return {word: int(count) for count, word in re.findall(r"<strong>(\d+)</strong> ([^<]+)", panel)}


def test_each_item_counts_under_its_real_outcome(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    north, bob = tenants[0], add_person("bob", tenants[0])
    other = add_job_type("other.job")
    items = {
        "twice": happen_twice(ada, bob, north, superuser, "a"),
        "unknown": frozen(north, superuser, "b"),
        "once": make_item(State.SUCCEEDED, north, "c", job_type=other),
        "never": make_item(State.FAILED_TERMINAL, north, "d", job_type=other),
        "quarantined": quarantine(north, "e", job_type=other),
        "open": make_item(State.CLAIMED, north, "f", job_type=other),
    }
    batch, client = ended(ada, [item.op_digest for item in items.values()], superuser), signed_in(ada)
    words = ("Done once", "Done twice or more", "Not done", "Still unknown", "Queued or claimed", "Quarantined")
    assert counts(client, batch) == dict.fromkeys(words, 1)
    for outcome, item in items.items():
        page = client.get(f"/batches/{batch}/?show=outcome-{outcome}").text
        assert re.findall(r'href="/work/(\w+)/"', page) == [item.op_digest.hex()], outcome
    with operator_context(add_person("sam", tenants[1]).pk), connections["default"].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.batch_outcomes(%s)", [batch])
        assert cursor.fetchall() == []


@pytest.mark.parametrize(("tried", "word"), [("complete", "Done once"), ("park", "Still unknown")])
def test_a_late_report_counts_for_more_than_an_abandon(
    tried: str, word: str, ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    lost, client = frozen(tenants[0], superuser), signed_in(ada)
    batch = ended(ada, [lost.op_digest], superuser)
    deny(ada, lost)
    assert act_on(ada, "abandon", lost).outcome == "applied"
    assert counts(client, batch)["Not done"] == 1
    thaw(lost, tried)
    assert {word for word, count in counts(client, batch).items() if count} == {word}


def test_an_archived_item_counts_and_a_removed_one_stands_apart(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type()
    batch, client = ended(ada, [make_item(State.SUCCEEDED, tenants[0]).op_digest], superuser), signed_in(ada)
    assert archive_items(superuser, days=40) == 1
    assert counts(client, batch) == {"Done once": 1, "Done twice or more": 0, "Not done": 0}
    retire()
    hour_goes_by(superuser)
    retire()
    assert counts(client, batch) == {"No longer kept": 1}


@pytest.fixture
def batch(ada: Any, tenants: tuple[str, str]) -> UUID:
    """A started batch of three unknown items, of which one goes first."""
    add_job_type(settle_seconds=0)
    made = preview(ada, "redrive", [make_item(State.UNKNOWN, tenants[0], f"op-{n}").op_digest for n in (1, 2, 3)])
    start(ada, made, first=1)
    return made


def causes(person: Any) -> list[str]:
    with operator_context(person.pk):
        return [one.because for one in stuck_batches()]


def wait_a_minute(superuser: Any) -> None:
    superuser.execute("UPDATE batch_item SET acted_at = acted_at - interval '1 minute'")
    superuser.execute("UPDATE batch SET due_at = clock_timestamp() + interval '1 hour'")  # its keeper is not late


def test_both_pages_name_a_missing_keeper(ada: Any, batch: UUID, tenants: tuple[str, str], superuser: Any) -> None:
    client, pages = signed_in(ada), ("/batches/", f"/batches/{batch}/")
    superuser.execute("UPDATE batch SET due_at = clock_timestamp() + interval '1 hour'")
    assert not any("Not moving" in text(client.get(page)) for page in pages)
    superuser.execute("UPDATE batch SET due_at = clock_timestamp() - interval '1 minute'")
    for page in pages:
        assert re.search("Not moving.*No keeper runs it", text(client.get(page)))
    assert causes(add_person("sam", tenants[1])) == []


def test_a_batch_names_the_process_or_hold_that_it_waits_for(ada: Any, batch: UUID, superuser: Any) -> None:
    run(1, superuser=superuser)
    wait_a_minute(superuser)
    assert causes(ada) == ["no_reconciler"]
    superuser.execute("UPDATE reconcile_run SET owner = 'slow', asked_at = now()")
    assert causes(ada) == ["no_answer"]
    superuser.execute("UPDATE reconcile_run SET owner = NULL, asked_at = NULL")
    answer_waiting_run("did_not_happen")
    run(1, superuser=superuser)
    assert causes(ada) == [], "it has just moved"
    wait_a_minute(superuser)
    assert causes(ada) == ["no_worker"]
    for types, cause in (({}, "no_code"), ({"test.job": "newer"}, "differs"), (None, "first_items")):
        report(types=types)
        assert causes(ada) == [cause]
    for change, cause in (
        ("UPDATE job_type SET key_verified_on = '2020-01-01', key_expires_on = '2020-01-02'", "key_over"),
        (
            "INSERT INTO rate_limit (job_type, since, until) VALUES ('test.job', now(), now() + interval '1 hour')",
            "rate_limited",
        ),
        ("UPDATE job_type SET held_until = now() + interval '1 hour'", "held"),
        ("UPDATE job_type SET held_reason = 'A check failed: fence'", "check_failed"),
        ("UPDATE epoch SET identity = 'another database'", "suspended"),
    ):
        superuser.execute(change)
        assert causes(ada) == [cause]


def test_a_batch_that_can_begin_more_items_moves(ada: Any, batch: UUID, superuser: Any) -> None:
    run(1, superuser=superuser)
    wait_a_minute(superuser)
    superuser.execute("UPDATE batch SET ended_well = 1")
    assert causes(ada) == []


def test_a_batch_that_waits_for_a_person_says_so(ada: Any, batch: UUID, superuser: Any) -> None:
    decide(ada, "pause_batch", batch)
    assert re.search("Paused .* It is paused, since", text(signed_in(ada).get("/batches/")))
    for change, cause in (
        ("stage = 'stopped', stopped_for = 'failures'", "failures"),
        ("stopped_for = 'not_permitted'", "not_permitted"),
        ("stage = 'asked', due_at = now() + interval '1 day'", "asked"),
    ):
        superuser.execute(f"UPDATE batch SET {change}")
        assert causes(ada) == [cause]


def test_a_first_item_does_not_fail_while_it_waits_for_a_limit(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(target="A")
    made = preview(ada, "revoke", [make_item(State.CLAIMED, tenants[0], f"op-{n}").op_digest for n in (1, 2)])
    start(ada, made, first=1)
    run(2, superuser=superuser)
    limit({"by": "job_type", "most": 2}, target="A")
    report()

    def stage_after(minutes: int) -> str:
        pass_minutes(superuser, minutes, "batch_item", "acted_at")
        run(superuser=superuser)
        superuser.execute("UPDATE batch SET due_at = clock_timestamp() + interval '1 hour' WHERE stage = 'running'")
        return str(superuser.execute("SELECT stage FROM batch").fetchone()[0])

    wait_minutes(superuser, 60)
    drain(superuser)
    superuser.execute("ALTER TABLE work_event DISABLE TRIGGER USER")
    pass_minutes(superuser, 90, "work_event", "at")
    assert stage_after(60) == "running"
    assert causes(ada) == []
    assert "It waits for a limit of test.job" in text(signed_in(ada).get(f"/batches/{made}/"))
    claim_one()
    drain(superuser, seconds_ago=600)
    assert stage_after(0) == "running", "its five minutes begin with its claim"
    pass_minutes(superuser, 6, "work_event", "at")
    assert stage_after(0) == "stopped"


def test_a_running_batch_says_its_measured_rate_and_the_time_left(ada, tenants, superuser) -> None:
    add_job_type()
    batch = preview(ada, "reconcile", [make_item(State.UNKNOWN, tenants[0], f"op-{n}").op_digest for n in range(30)])
    start(ada, batch, speed=100)
    client, page = signed_in(ada), f"/batches/{batch}/"
    assert 'id="pace"' not in client.get(page).text
    turn = "UPDATE batch_item SET result = %s, acted_at = now() - %s::interval WHERE place BETWEEN %s AND %s"
    for values in (("done", "1 h", 1, 5), ("done", "20 s", 6, 7), ("refused", "1 s", 8, 8), ("changed", "1 s", 9, 12)):
        superuser.execute(turn, values)
    assert re.search(r'id="pace">0\.(1|0[89]\d?) a second, with a limit of 100\. About 3 min', client.get(page).text)
    decide(ada, "pause_batch", batch)
    assert 'id="pace"' not in client.get(page).text
