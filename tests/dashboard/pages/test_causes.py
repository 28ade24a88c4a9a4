"""A cause on the overview links to its items, and offers a batch action for all of them."""

import html
import re
from typing import Any

import pytest
from django.test import Client

from fencewatch.workitems import protocol
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, quarantine
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in

POLL = {"HX-Request": "true"}
HOSTILE = "<b>x</b>"


@pytest.fixture
def work(tenants: tuple[str, str]) -> tuple[str, str]:
    """After an outage: three unknown items in each tenant, with two kinds of errors."""
    add_job_type("payout.send")
    for tenant_id in tenants:
        for number, code in enumerate(("ambiguous:ReadTimeout", "ambiguous:ReadTimeout", "cannot_tell")):
            enqueue(tenant_id, f"op-{number}", job_type="payout.send")
            claim = claim_one(job_type="payout.send")
            protocol.begin(claim)
            protocol.park(claim, outcome_code=code)
    return tenants


@pytest.fixture
def otto(work: tuple[str, str]) -> Client:
    return signed_in(add_person("otto", work[0]))


def forms(client: Client, address: str) -> list[dict[str, str]]:
    """The fields of each form on the overview that is sent to this address."""
    page = client.get("/").content.decode()
    found = re.findall(rf'<form[^>]* action="{address}">(.*?)</form>', page, re.DOTALL)
    fields = [re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', form) for form in found]
    return [{name: html.unescape(value) for name, value in form} for form in fields]


def test_the_overview_says_what_went_wrong_and_leads_to_exactly_these_items(
    otto: Client, work: tuple[str, str]
) -> None:
    body = text(otto.get("/"))
    assert re.search(r"3 payout\.send since \d\d:\d\d UTC : the call timed out \(2\), no answer about it \(1\)", body)
    assert "Next: On-call, with payments" in body
    assert "Fencewatch asks the system by itself" in body
    links = re.findall(r'href="(/work/\?state=unknown&amp;type=[^"]+)"', otto.get("/").content.decode())
    everything, timed_out, _ = [html.unescape(link) for link in links]
    whole = text(otto.get(everything))
    assert "3 items" in whole
    assert "no answer about it" in whole
    listed = otto.get(timed_out)
    assert "2 items" in text(listed)
    assert "payout.send : the call timed out" in text(listed)
    assert 'href="/">Back to the overview' in listed.content.decode()
    for number, shown in enumerate((True, True, False)):
        assert (digest_of(work[0], f"op-{number}") in listed.content.decode()) == shown


def test_one_button_begins_with_all_items_of_the_cause(otto: Client) -> None:
    (form,) = forms(otto, "/batches/new/")
    assert form.items() >= {"verb": "redrive", "state": "unknown", "type": "payout.send"}.items()
    assert "because" not in form, "an outage has many faces, and one press is enough for all of them"
    assert "Ask about all 3, and run again what did not happen" in text(otto.get("/"))


def test_only_who_may_act_gets_buttons(work: tuple[str, str]) -> None:
    quarantine(work[0], "op-9", job_type="payout.send")
    for role, acts, decides in (("operator", True, False), ("approver", False, True), ("auditor", False, False)):
        client = signed_in(add_person(role, work[0], role=role))
        page = client.get("/").content.decode()
        assert bool(forms(client, "/batches/new/")) == acts
        assert ("Decide in the inbox" in page) == decides
        assert bool(forms(client, "/causes/take/")) == (acts or decides)
    stranger = signed_in(add_person("stranger"))
    assert "payout.send" not in stranger.get("/").content.decode()


def test_the_link_to_the_inbox_leads_to_the_group_of_the_cause(tenants: tuple[str, str]) -> None:
    add_job_type()
    quarantine(tenants[0], "op-1")
    pia = signed_in(add_person("pia", tenants[0], role="approver"))
    (link,) = re.findall(r'class="button" href="(/inbox/items/[^"]+)">Decide', pia.get("/").content.decode())
    assert digest_of(tenants[0]) in pia.get(html.unescape(link)).content.decode()


def test_a_person_takes_a_cause_with_a_note_and_another_takes_it_over(otto: Client, work: tuple[str, str]) -> None:
    ada = signed_in(add_person("ada", work[0]))
    assert (
        otto.post("/causes/take/", {**forms(otto, "/causes/take/")[0], "note": HOSTILE, "later": "0"}).status_code
        == 303
    )
    assert "You have it since" in text(otto.get("/"))
    page = ada.get("/")
    assert "otto has it since" in text(page)
    assert "&lt;b&gt;x&lt;/b&gt;" in page.content.decode()
    assert HOSTILE not in page.content.decode()
    assert "Take it over" in text(page)
    ada.post("/causes/take/", {**forms(ada, "/causes/take/")[0], "note": "", "later": "0"})
    assert "ada has it since" in text(otto.get("/"))
    assert re.search(r"otto wrote at [\d:]+ UTC : “&lt;b&gt;x&lt;/b&gt;”", text(ada.get("/"))), "the note stays"
    (form,) = forms(ada, "/causes/leave/")
    assert ada.post("/causes/leave/", form).status_code == 303
    assert "You have it" not in text(ada.get("/"))


def test_a_poll_hears_that_a_colleague_took_a_cause(otto: Client, work: tuple[str, str]) -> None:
    ada = signed_in(add_person("ada", work[0]))
    tag = ada.get("/", headers=POLL)["ETag"]
    otto.post("/causes/take/", {**forms(otto, "/causes/take/")[0], "note": "", "later": "0"})
    poll = ada.get("/", headers=POLL | {"If-None-Match": tag})
    assert poll.status_code == 200
    assert "otto has it" in text(poll)


def test_a_cause_for_later_stands_at_the_end_with_its_number(otto: Client) -> None:
    otto.post("/causes/take/", {**forms(otto, "/causes/take/")[0], "note": "", "later": "4"})
    body = text(otto.get("/"))
    before, after = body.split("Later each returns when its postponement ends")
    assert "the call timed out" not in before
    assert "3 payout.send" in after


@pytest.mark.parametrize("changed", [{"token": "x"}, {"because": "other"}, {"type": ""}, {"state": "none"}])
def test_a_form_that_the_page_did_not_make_is_refused(changed: dict[str, str], otto: Client, superuser: Any) -> None:
    answer = otto.post("/causes/take/", {**forms(otto, "/causes/take/")[0], "note": "", "later": "0", **changed})
    assert answer.status_code == 422
    assert "Take it: nothing was done. This form is not valid for you." in text(answer)
    assert superuser.execute("SELECT count(*) FROM taken_cause").fetchone() == (0,)


def test_only_failures_are_no_reason_to_act(tenants: tuple[str, str]) -> None:
    add_job_type()
    make_item(State.FAILED_TERMINAL, tenants[0])
    otto = signed_in(add_person("otto", tenants[0]))
    body = text(otto.get("/"))
    assert "No item needs a decision" in body
    assert "1 test.job" in body
    assert "You can act now" not in body
    enqueue(tenants[0], "strange", job_type="strange.job")
    assert "Queued items that no worker can run" in text(otto.get("/"))
