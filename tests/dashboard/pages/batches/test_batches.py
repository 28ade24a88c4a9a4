"""Selecting, previewing and running batches in the dashboard, and the accuracy of what it shows for each item."""

import csv
import re
from typing import Any

import pytest

from fencewatch.workitems.operations.messages import refusal_message
from fencewatch.workitems.states import State
from tests.factories.actions import WHY, answer_waiting_run
from tests.factories.batches import preview, run, start
from tests.factories.items import add_job_type, make_item, row
from tests.factories.page_forms import start_batch, text
from tests.factories.people import add_person, signed_in

UNKNOWN = {"state": "unknown", "verb": "redrive"}


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", tenants[0])


@pytest.fixture
def digests(tenants: tuple[str, str]) -> list[bytes]:
    """Three unknown items of the first tenant. The second tenant has one with the same id."""
    add_job_type(settle_seconds=0)
    make_item(State.UNKNOWN, tenants[1])
    return [make_item(State.UNKNOWN, tenants[0], f"op-{number}").op_digest for number in (1, 2, 3)]


def press(client: Any, address: str, verb: str) -> Any:
    """Click a button that takes no reason on the page of a batch."""
    form = re.search(rf'action="{address}{verb}/"[^>]*>(.*?)</form>', client.get(address).content.decode(), re.DOTALL)
    assert form is not None, verb
    return client.post(f"{address}{verb}/", dict(re.findall(r'name="(\w+)" value="([^"]*)"', form[1])))


def test_a_whole_list_is_cleared_with_two_clicks_and_one_reason(
    ada: Any, digests: list[bytes], tenants: tuple[str, str], superuser: Any
) -> None:
    client = signed_in(ada)
    assert 'form="many"' in client.get("/work/?state=unknown").content.decode()
    preview_page = client.post("/batches/new/", UNKNOWN)
    shown = text(client.get(preview_page["Location"]))
    assert "3 The other system is asked first (reconcile)." in shown
    assert "happened succeed; the others run again (redrive)." in shown
    answer = start_batch(client, preview_page)
    run(1, superuser=superuser)
    for verdict in ("happened", "did_not_happen", "cannot_tell"):
        answer_waiting_run(verdict)
    run(1, superuser=superuser)
    page = text(client.get(answer["Location"]))
    for words in ("Done 1", "Under way 1", "Failed 1", "It had happened, and succeeded", "The system could not tell"):
        assert words in page
    assert row(tenants[1])["state"] == "unknown"


def test_a_page_loads_again_once_the_batch_has_ended(ada: Any, digests: list[bytes], superuser: Any) -> None:
    client, batch = signed_in(ada), preview(ada, "redrive", digests[:1])
    poll = {"HX-Request": "true"}
    start(ada, batch)
    running = client.get(f"/batches/{batch}/", headers=poll)
    assert "HX-Refresh" not in running
    assert "<main" not in running.content.decode()
    run(1, superuser=superuser)
    answer_waiting_run("happened")
    run(3, superuser=superuser)
    ended = client.get(f"/batches/{batch}/", headers=poll)
    assert (ended["HX-Refresh"], ended.content) == ("true", b"")


def test_only_selected_items_are_meant_if_there_are_any(ada: Any, digests: list[bytes]) -> None:
    client = signed_in(ada)
    page = client.post("/batches/new/", {**UNKNOWN, "item": [f"{digests[0].hex()}:1", f"{digests[2].hex()}:1"]})
    assert "Run again: 2 items" in text(client.get(page["Location"]))


@pytest.mark.parametrize("chosen", [{}, {"order": "oldest"}, {"hours": "24"}])
def test_an_empty_filter_is_refused(chosen: dict[str, str], ada: Any, digests: list[bytes], superuser: Any) -> None:
    answer = signed_in(ada).post("/batches/new/", {"verb": "redrive", **chosen})
    assert answer.status_code == 400
    assert "this would mean all unfinished work" in text(answer)
    assert superuser.execute("SELECT count(*) FROM batch").fetchone() == (0,)


@pytest.mark.parametrize(
    ("chosen", "status"),
    [
        ({"verb": "no_verb"}, 404),
        ({"verb": "replace"}, 404),
        ({"state": "no_state"}, 400),
        ({"tenant": "x"}, 400),
        ({"again": "x"}, 400),
        ({"type": "\0'; --"}, 400),
        ({"type": "'; --"}, 302),
    ],
)
def test_a_form_that_no_page_made_begins_nothing(
    chosen: dict[str, str], status: int, ada: Any, digests: list[bytes], superuser: Any
) -> None:
    answer = signed_in(ada).post("/batches/new/", {**UNKNOWN, **chosen})
    assert answer.status_code in (status, status + 1)
    assert superuser.execute("SELECT count(*) FROM batch").fetchone() == (0,)


def test_who_may_not_decide_has_no_button_and_begins_nothing(tenants: tuple[str, str], digests: list[bytes]) -> None:
    client = signed_in(add_person("vera", tenants[0], role="viewer"))
    assert 'id="many"' not in client.get("/work/?state=unknown").content.decode()
    answer = client.post("/batches/new/", UNKNOWN)
    assert answer.status_code == 403
    assert "Your roles in this tenant do not allow this" in text(answer)


def test_a_batch_that_can_do_nothing_says_why_and_has_no_button(ada: Any, digests: list[bytes]) -> None:
    client = signed_in(ada)
    page = client.get(client.post("/batches/new/", {**UNKNOWN, "verb": "revoke"})["Location"])
    assert "No worker has claimed it" in text(page)
    assert "/start/" not in page.content.decode()


def test_a_refused_start_keeps_what_was_typed(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(target="D", max_attempts=1, settle_seconds=0)
    digest = make_item(State.UNKNOWN, tenants[0]).op_digest
    client, batch = signed_in(ada), preview(ada, "verdict", [digest])
    address = f"/batches/{batch}/"
    form = re.search(rf'action="{address}start/"(.*?)</form>', client.get(address).content.decode(), re.DOTALL)
    assert form is not None
    fields = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form[1]))
    answer = client.post(f"{address}start/", {**fields, "reason": "typed before", "verdict": "perhaps"})
    assert answer.status_code == 422
    assert refusal_message("no_such_verdict") in text(answer)
    assert 'value="typed before"' in answer.content.decode()


def test_the_second_person_reads_the_verdict_and_its_evidence(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(target="D", max_attempts=1, settle_seconds=0, second_person=["verdict"])
    batch = preview(ada, "verdict", [make_item(State.UNKNOWN, tenants[0]).op_digest])
    start(ada, batch, verdict="happened", outcome_code="delivered", evidence="The gateway's log of 3 o'clock")
    page = text(signed_in(add_person("otto", tenants[0])).get(f"/batches/{batch}/"))
    assert "It happened , delivered : The gateway&#x27;s log of 3 o&#x27;clock" in page
    assert "Agree: record verdict" in page


def test_the_overview_leads_to_a_batch_that_is_under_way(ada: Any, digests: list[bytes], superuser: Any) -> None:
    client = signed_in(ada)
    made = client.post("/batches/new/", {**UNKNOWN, "type": "test.job"})
    assert "Reconcile and run again" in text(client.get("/"))
    start_batch(client, made)
    body = text(client.get("/"))
    assert "Batch runs" in body
    assert "Reconcile and run again" not in body
    superuser.execute("UPDATE batch SET stage = 'stopped'")
    body = text(client.get("/"))
    assert "Batch: stopped" in body
    assert "Reconcile and run again" in body, "it does not have the items of a newer outage"


def test_it_can_be_paused_resumed_and_cancelled_on_its_page(ada: Any, digests: list[bytes], superuser: Any) -> None:
    client, batch = signed_in(ada), preview(ada, "redrive", digests)
    start(ada, batch, first=1)
    address = f"/batches/{batch}/"
    assert "1 item first. The others follow if that ends well." in text(client.get(address))
    poll = client.get(f"{address}?show=done", headers={"HX-Request": "true"})
    assert "None." in text(poll), "the items are in the part that updates itself, as they were chosen"
    for verb, stage in (("pause", "Paused"), ("resume", "Runs"), ("cancel", "Ends")):
        assert press(client, address, verb).status_code == 303
        assert stage in text(client.get(address))
    run(1, superuser=superuser)
    page = text(client.get(address))
    assert "Cancelled" in page
    assert "Try the other 3 again" in page
    again = client.post("/batches/new/", {"verb": "redrive", "again": str(batch)})
    assert "Run again: 3 items" in text(client.get(again["Location"]))


def test_a_batch_of_another_tenant_is_not_there(ada: Any, digests: list[bytes], tenants: tuple[str, str]) -> None:
    batch = preview(ada, "redrive", digests)
    start(ada, batch)
    stranger = signed_in(add_person("sam", tenants[1]))
    for address in (f"/batches/{batch}/", f"/batches/{batch}/items.csv"):
        assert stranger.get(address).status_code == 404
    assert stranger.post(f"/batches/{batch}/cancel/").status_code == 404
    assert str(batch) not in stranger.get("/batches/").content.decode()
    assert str(batch) in signed_in(ada).get("/batches/").content.decode()


def test_the_download_has_each_item_and_runs_no_formula(
    ada: Any, digests: list[bytes], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("fencewatch.dashboard.pages.batches.views.EXPORTED_AT_A_TIME", 2)
    superuser.execute("UPDATE tenant SET label = '=HYPERLINK(1)'")
    batch = preview(ada, "redrive", digests)
    answer = signed_in(ada).get(f"/batches/{batch}/items.csv")
    rows = list(csv.DictReader(b"".join(answer).decode().splitlines()))
    assert [line["item"] for line in rows] == [digest.hex() for digest in digests]
    assert {line["tenant"] for line in rows} == {"'=HYPERLINK(1)"}
    assert "op-1" not in str(rows)


def test_the_items_of_one_result_can_be_shown_alone(ada: Any, digests: list[bytes], superuser: Any) -> None:
    batch = preview(ada, "redrive", digests)
    superuser.execute("UPDATE batch_item SET result = 'failed', because = 'cannot_tell' WHERE place = 2")
    page = signed_in(ada).get(f"/batches/{batch}/?show=failed").content.decode()
    assert digests[1].hex() in page
    assert digests[0].hex() not in page
    assert WHY not in page
