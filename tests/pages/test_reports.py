"""A person sends a provider's file, says what its columns mean, and sees what it proves about unknown items."""

import html
import re
from typing import Any

import pytest
from django.test import Client

from tests.factories.items import guard_off, row
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.provider_files import covering, line, provider_file, unknown_payments


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return signed_in(add_person("ada", tenants[0]))


def send(client: Any, file: Any, **more: str) -> Any:
    """Send a file, and follow to the page about it."""
    return client.post("/reports/", {"type": "test.job", "file": file, "end": "yes", **more}, follow=True)


def form_of(page: Any) -> dict[str, str]:
    """What the form of the columns sends if nothing is changed."""
    body = page.content.decode()
    form = body[body.index('class="report-form"') :]
    chosen = {
        name: (re.findall(r'<option value="([^"]*)" selected>', options) or [""])[0]
        for name, options in re.findall(r'<select name="([\w-]+)"[^>]*>(.*?)</select>', form, re.DOTALL)
    }
    hidden = dict(re.findall(r'<input type="hidden" name="(values_of)" value="([^"]*)">', form))
    return {name: html.unescape(value) for name, value in (chosen | hidden).items()}


def compare(client: Any, page: Any, **changed: str) -> Any:
    """Press the button below the columns."""
    return client.post(page.redirect_chain[-1][0], {**form_of(page), **changed}, follow=True)


def findings(page: Any) -> dict[str, int]:
    """The groups on the page, each with its number."""
    found = re.findall(r'group-count">([\d,]+)</strong>.*?/(\w+)\.csv"', page.content.decode(), re.DOTALL)
    return {finding: int(count) for count, finding in found}


def test_a_file_is_compared_after_one_press_and_the_next_one_without(
    ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1", "op-2", "op-3")
    lines = covering(line(keys["op-1"]), line(keys["op-2"], "failed"))
    asked = send(ada, provider_file(lines))
    assert "What do the columns mean?" in text(asked)
    assert form_of(asked) == {
        "key": "1", "status": "3", "amount": "2", "time": "0", "values_of": "3",
        "value-0": "did_not_happen", "value-1": "happened",
    }  # fmt: skip
    assert findings(compare(ada, asked)) == {"happened": 1, "did_not_happen": 1, "absent": 1}
    again = send(ada, provider_file([*lines, line("new", "returned")]))
    assert findings(again) == {"happened": 1, "did_not_happen": 1, "absent": 1}
    says = "found by “Idempotency key”. It happened: paid. It did not happen: failed. No meaning yet: returned."
    assert says in text(again)


def test_another_status_gets_its_values_first(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    headings = ("created", "key", "state", "result")
    lines = [("2026-01-01", keys["op-1"], "closed", "declined"), ("2026-01-02", "b", "closed", "odd")]
    asked = send(ada, provider_file(lines, headings=headings))
    assert form_of(asked)["status"] == "2"
    again = compare(ada, asked, status="3")
    assert (again.status_code, form_of(again)["value-0"], form_of(again)["value-1"]) == (200, "did_not_happen", "")
    again.redirect_chain = asked.redirect_chain
    refused = compare(ada, again)
    assert refused.status_code == 422  # nobody has said what “odd” means
    refused.redirect_chain = asked.redirect_chain
    assert findings(compare(ada, refused, **{"value-1": "neither"})) == {"did_not_happen": 1}


def test_a_wrong_choice_is_refused_with_the_reason(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1")
    asked = send(ada, provider_file([line(str(number)) for number in range(70)]))
    wrong = {
        "too many different values": {"status": "1"},
        "Enter both times": {"since": "2026-01-02T00:00", "until": "2026-01-01T00:00"},
        "Select a valid choice": {"key": "99"},
    }
    for message, changed in [*wrong.items(), ("Enter both times", {"since": "0001-01-01", "until": "2026-01-01"})]:
        page = compare(ada, asked, **changed)
        assert (page.status_code, message in text(page)) == (422, True), message


def test_a_file_that_cannot_be_read_is_refused_and_not_kept(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1")
    page = send(ada, provider_file([line("one"), ("two",)]))
    assert page.status_code == 422
    assert "Line 3 has 1 field, but the headings have 4" in text(page)
    assert "Choose a file" in text(ada.post("/reports/", {"type": "test.job"}))
    assert superuser.execute("SELECT count(*) FROM report").fetchone() == (0,)
    assert send(ada, provider_file([line("Müller")], encoding="cp1252"), encoding="cp1252").status_code == 200


def test_a_file_belongs_to_its_sender(ada: Any, superuser: Any, tenants: tuple[str, str]) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    address = send(ada, provider_file([line(keys["op-1"])])).redirect_chain[-1][0]
    bo = signed_in(add_person("bo", None))
    answers = [bo.get(address), bo.post(address), bo.get(address + "happened.csv"), bo.post(address + "verdicts/")]
    assert [answer.status_code for answer in answers] == [404] * 4
    assert signed_in(add_person("vera", tenants[0], role="viewer")).get(address).status_code == 404
    stranger = Client()
    answers = [stranger.post("/reports/"), stranger.post(address), stranger.get(address + "happened.csv")]
    assert {answer["Location"].partition("?")[0] for answer in answers} == {"/sign-in/"}


def test_who_may_record_no_verdict_is_told_so(superuser: Any, tenants: tuple[str, str]) -> None:
    unknown_payments(superuser, tenants[0], "op-1")
    page = send(signed_in(add_person("vera", tenants[0], role="viewer")), provider_file([line("a")]))
    assert (page.status_code, "This needs the right “verdict”" in text(page)) == (403, True)


def test_a_list_has_digests_only_and_the_verdicts_become_a_batch(
    ada: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    keys = unknown_payments(superuser, tenants[0], "op-1")
    page = compare(ada, send(ada, provider_file([line(keys["op-1"])])))
    address = page.redirect_chain[-1][0]
    listed = b"".join(ada.get(address + "happened.csv").streaming_content).decode().splitlines()
    item = row(tenants[0], "op-1")
    assert listed == [
        '"item","tenant","lines","finding"',
        f'"{item["op_digest"].hex()}","{item["tenant_digest"].hex()}","1","happened"',
    ]
    assert ada.get(address + "anything.csv").status_code == 404
    assert "Prepare 1 verdict" in text(page)
    answer = ada.post(address + "verdicts/")
    (batch,) = superuser.execute("SELECT batch_id FROM batch WHERE takes_two").fetchone()
    assert (answer.status_code, answer["Location"]) == (303, f"/batches/{batch}/")
    shown = text(ada.get(answer["Location"]))
    assert "1 of the items happened and 0 did not" in shown
    assert "it happened · " in shown
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET updated_at = clock_timestamp()")
    assert "have changed since the comparison" in text(ada.post(address + "verdicts/", follow=True))
