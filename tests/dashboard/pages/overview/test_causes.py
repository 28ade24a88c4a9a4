"""A cause on the overview has one button for all its items. Its own page has the details, and assigns it."""

import html
import re
from typing import Any

import pytest
from django.test import Client

from fencewatch.workitems import protocol
from fencewatch.workitems.features.alerting.notifications.channels import Channel
from fencewatch.workitems.features.alerting.notifications.notifier import notify
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, quarantine
from tests.factories.notice_receivers import webhook
from tests.factories.page_forms import text
from tests.factories.people import add_person, digest_of, signed_in

POLL = {"HX-Request": "true"}
CAUSE = "/causes/?state=unknown&type=payout.send"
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
    """The fields of each form on the overview, or on the page of the cause, that is sent to this address."""
    page = client.get(CAUSE if address.startswith("/causes/") else "/").content.decode()
    found = re.findall(rf'<form[^>]* action="{address}"[^>]*>(.*?)</form>', page, re.DOTALL)
    fields = [re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', form) for form in found]
    return [{name: html.unescape(value) for name, value in form} for form in fields]


def test_the_overview_says_what_went_wrong_and_leads_to_exactly_these_items(
    otto: Client, work: tuple[str, str]
) -> None:
    overview = otto.get("/")
    assert re.search(r"Unknown payout\.send call timed out \+1 3 3 \d\d:\d\d \d\d:\d\d Reconcile and", text(overview))
    assert f'href="{html.escape(CAUSE)}" data-row' in overview.text
    body = text(otto.get(CAUSE))
    assert "May have acted 3 " in body
    assert "By error the call timed out 2 no answer about it 1" in body
    assert "Next step Reconcile On-call, with payments" in body
    assert "Fencewatch asks the system by itself" in body
    links = re.findall(r'href="(/work/\?state=unknown&amp;type=[^"]+)"', otto.get(CAUSE).content.decode())
    everything, timed_out = (html.unescape(link) for link in (links[0], next(one for one in links if "because" in one)))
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
    assert "Reconcile and run again" in text(otto.get("/"))


def test_only_who_may_act_gets_buttons(work: tuple[str, str]) -> None:
    quarantine(work[0], "op-9", job_type="payout.send")
    for role, acts, decides in (("operator", True, False), ("approver", False, True), ("auditor", False, False)):
        client = signed_in(add_person(role, work[0], role=role))
        page = client.get("/").content.decode()
        assert bool(forms(client, "/batches/new/")) == acts
        assert (">Decide</a>" in page) == decides
        assert bool(forms(client, "/causes/take/")) == acts
    stranger = signed_in(add_person("stranger"))
    assert "payout.send" not in stranger.get("/").text + text(stranger.get(CAUSE))


def test_the_link_to_the_inbox_leads_to_the_group_of_the_cause(tenants: tuple[str, str]) -> None:
    add_job_type()
    quarantine(tenants[0], "op-1")
    pia = signed_in(add_person("pia", tenants[0], role="approver"))
    (link,) = re.findall(r'href="(/inbox/items/[^"]+)"[^>]*>Decide', pia.get("/").content.decode())
    assert digest_of(tenants[0]) in pia.get(html.unescape(link)).content.decode()


def test_a_person_takes_a_cause_with_a_note_and_another_takes_it_over(otto: Client, work: tuple[str, str]) -> None:
    ada = signed_in(add_person("ada", work[0]))
    assert (
        otto.post("/causes/take/", {**forms(otto, "/causes/take/")[0], "note": HOSTILE, "later": "0"}).status_code
        == 303
    )
    assert "You have it since" in text(otto.get(CAUSE))
    assert "<q>&lt;b&gt;x&lt;/b&gt;</q>" in ada.get("/").text
    page = ada.get(CAUSE)
    assert "otto has it since" in text(page)
    assert "&lt;b&gt;x&lt;/b&gt;" in page.content.decode()
    assert HOSTILE not in page.content.decode()
    assert "Take it over" in text(page)
    ada.post("/causes/take/", {**forms(ada, "/causes/take/")[0], "note": "", "later": "0"})
    assert "ada has it since" in text(otto.get(CAUSE))
    assert re.search(r"otto wrote at [\d:]+ UTC : “&lt;b&gt;x&lt;/b&gt;”", text(ada.get(CAUSE))), "the note stays"
    (form,) = forms(ada, "/causes/leave/")
    assert ada.post("/causes/leave/", form).status_code == 303
    assert "You have it" not in text(ada.get(CAUSE))


def test_a_poll_hears_that_a_colleague_took_a_cause(otto: Client, work: tuple[str, str]) -> None:
    ada = signed_in(add_person("ada", work[0]))
    tag = ada.get("/", headers=POLL)["ETag"]
    otto.post("/causes/take/", {**forms(otto, "/causes/take/")[0], "note": "", "later": "0"})
    poll = ada.get("/", headers=POLL | {"If-None-Match": tag})
    assert poll.status_code == 200
    assert "otto Reconcile and run again" in text(poll)


def test_a_cause_for_later_stands_at_the_end_with_its_number(otto: Client, work: tuple[str, str]) -> None:
    quarantine(work[0], "op-9", job_type="payout.send")
    otto.post("/causes/take/", {**forms(otto, "/causes/take/")[0], "note": "", "later": "4"})
    assert re.search(r"Quarantined payout.send .* Unknown payout.send .* 3 3 .* You later, until", text(otto.get("/")))


@pytest.mark.parametrize(
    "changed", [{"token": "x"}, {"because": "other"}, {"type": ""}, {"state": "none"}, {"begun": "no"}]
)
def test_a_form_that_the_page_did_not_make_is_refused(changed: dict[str, str], otto: Client, superuser: Any) -> None:
    answer = otto.post("/causes/take/", {**forms(otto, "/causes/take/")[0], "note": "", "later": "0", **changed})
    assert answer.status_code == 422
    assert "Take it: nothing was done. This form is not valid for you." in text(answer)
    assert superuser.execute("SELECT count(*) FROM taken_cause").fetchone() == (0,)


def test_a_refused_item_needs_a_decision_but_has_no_suggested_action(tenants: tuple[str, str]) -> None:
    add_job_type()
    make_item(State.FAILED_TERMINAL, tenants[0])
    otto = signed_in(add_person("otto", tenants[0]))
    body = text(otto.get("/"))
    assert "No item needs a decision" not in body
    assert "Failed test.job" in body
    assert "/batches/new/" not in otto.get("/").text
    enqueue(tenants[0], "strange", job_type="strange.job")
    assert "Queued items that no worker can run" in text(otto.get("/"))


def hand_over(giver: Client, to: Any, note: str = "") -> Any:
    (form,) = forms(giver, "/causes/assign/")
    return giver.post("/causes/assign/", form | {"assignee": to.pk, "note": note}, follow=True)


def test_a_colleague_sees_a_cause_that_was_handed_over_first_and_as_theirs(otto: Client, work: tuple[str, str]) -> None:
    quarantine(work[0], "op-9", job_type="payout.send")
    ada, eve = add_person("ada", work[0]), add_person("eve", work[1])
    assert re.findall(r'<option value="\d+">([a-z]{3,})<', otto.get(CAUSE).text) == ["ada"]
    hers = signed_in(ada)
    tag = hers.get("/", headers=POLL)["ETag"]
    assert "ada from you" in text(hand_over(otto, ada, HOSTILE))
    poll = hers.get("/", headers=POLL | {"If-None-Match": tag})
    assert "&lt;b&gt;x&lt;/b&gt;" in poll.text
    assert re.search(r"Action Unknown payout.send .* You from otto Reconcile and run again", text(poll))
    assert "You have it from otto since" in text(hers.get(CAUSE))
    assert not re.search(r"\b(ada|otto)\b|x&lt;", text(signed_in(eve).get("/")) + text(signed_in(eve).get(CAUSE)))


def test_a_refused_hand_over_keeps_the_note(otto: Client, work: tuple[str, str]) -> None:
    add_person("ada", work[0])
    answer = hand_over(otto, add_person("eve", work[1]), "Half an hour of findings")
    assert answer.status_code == 422
    assert "Assign: nothing was done. Choose a colleague from the list." in text(answer)
    assert 'value="Half an hour of findings"' in answer.text


def test_the_pages_say_who_was_notified(otto: Client, work: tuple[str, str]) -> None:
    ada = add_person("ada", work[0])
    assert "Notifications are not set up" in text(otto.get(CAUSE))
    assert "Assigned: payout.send. Notifications are not set up" in text(hand_over(otto, ada))
    assert "Nobody was notified: notifications are not set up." in text(otto.get(CAUSE))
    with webhook() as hook:
        notify([Channel(name="team", urls=(hook.url,), states=("stalled",))])
        assert "Nobody was notified: no channel covers this cause" in text(otto.get(CAUSE))
        assert "ada from you not notified Reconcile" in text(otto.get("/"))
        assert "not set up" not in text(hand_over(otto, ada))
        assert "Not notified yet" in text(otto.get(CAUSE))
        notify([Channel(name="team", urls=(hook.url,), states=("unknown",))])
    assert "Sent to team. No personal mail" in text(otto.get(CAUSE))
    assert "not notified" not in text(otto.get("/"))


def test_the_link_to_a_cause_that_is_over_says_so(otto: Client) -> None:
    assert "No item has this cause now" in text(otto.get("/causes/?stalled=yes&type=payout.send"))
    assert [otto.get(address).status_code for address in ("/causes/", f"{CAUSE}&worker=x")] == [404, 400]


def test_the_causes_sort_by_their_columns(otto: Client, work: tuple[str, str]) -> None:
    quarantine(work[0], "op-9", job_type="payout.send")

    def states(sort: str) -> list[str]:
        return re.findall(r'<tr [^>]*class="s-(\w+)', otto.get("/", {"sort": sort}).text)

    assert states("items") == states("-first") == states("status") == ["quarantined", "unknown"]
    assert states("-items") == states("") == ["unknown", "quarantined"]
    assert otto.get("/?sort=trend").status_code == 400
