"""Two-person approval in the dashboard: one user requests, another decides, and only these two see the result."""

import re
from html import unescape
from typing import Any

import pytest
from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import remove_membership
from fencewatch.workitems.states import State
from tests.factories.actions import EVIDENCE, WHY, act, reconcile_with, seen
from tests.factories.batches import run as run_batches
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, quarantine, row
from tests.factories.page_forms import decide_group, group_page, text
from tests.factories.people import add_person, signed_in


@pytest.fixture
def bob(tenants: tuple[str, str]) -> Any:
    return add_person("bob", tenants[0])


@pytest.fixture
def digest(ada: Any, tenants: tuple[str, str]) -> str:
    """An unknown item of an unfenced target, with a new verdict that its effect did not happen."""
    add_job_type(target="D", max_attempts=1, ceiling=2, settle_seconds=0, answer_valid_seconds=3600)
    enqueue(tenants[0])
    claim = claim_one()
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    assert (
        act(ada, "verdict", claim.op_digest, seen(tenants[0]), verdict="did_not_happen", evidence=EVIDENCE).outcome
        == "applied"
    )
    return claim.op_digest.hex()


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", tenants[0])


def ask(client: Any, digest: str, verb: str, **given: str) -> Any:
    page = client.get(f"/work/{digest}/").content.decode()
    found = re.search(rf'action="(/work/{digest}/request/{verb}/)"[^>]*>(.*?)</form>', page, re.DOTALL)
    assert found is not None, verb
    fields = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', found[2]))
    return client.post(found[1], {**fields, "reason": WHY, **given})


def decision(client: Any, verb: str) -> dict[str, Any] | None:
    """The fields of the first form with this decision, or None if there is none."""
    page = client.get("/requests/").content.decode()
    found = re.search(rf'action="/requests/{verb}/"[^>]*>(.*?)</form>', page, re.DOTALL)
    if found is None:
        return None
    return dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', found[1]))


def decide(client: Any, verb: str, **given: Any) -> Any:
    return client.post(f"/requests/{verb}/", {**(decision(client, verb) or {}), "reason": "looked at it", **given})


def test_one_asks_another_agrees_and_both_see_it(ada: Any, bob: Any, digest: str, tenants: tuple[str, str]) -> None:
    asks, agrees = signed_in(ada), signed_in(bob)
    assert "needs a second approver" in text(asks.get(f"/work/{digest}/"))
    asked = ask(asks, digest, "redrive")
    assert asked.status_code == 303
    shown = text(asks.get(asked["Location"]))
    assert "Request sent" in shown
    assert "Run again" in shown
    assert row(tenants[0])["state"] == "unknown"
    assert "Your requests" in text(asks.get("/requests/"))
    assert decision(asks, "agree") is None
    assert decision(asks, "withdraw") is not None
    assert "For you to decide" in text(agrees.get("/requests/"))
    assert "Decide" in text(agrees.get(f"/work/{digest}/"))
    done = decide(agrees, "agree")
    assert done.status_code == 303
    assert "Will run again: the item is queued" in text(agrees.get(done["Location"]))
    assert row(tenants[0])["state"] == "queued"
    for client in (asks, agrees):
        lately = text(client.get("/requests/"))
        assert "Agreed Run again" in lately
        assert "“looked at it”" in lately


def test_the_second_person_sees_what_it_rests_on_and_what_it_risks(ada: Any, bob: Any, digest: str) -> None:
    ask(signed_in(ada), digest, "redrive")
    shown = unescape(text(signed_in(bob).get("/requests/")))
    assert "Puts the same operation back in the queue" in shown
    assert "It may have acted since" in shown
    assert "A retry may send it again" in shown
    assert "ada recorded" in shown
    assert f"It did not happen: “{EVIDENCE}”" in shown


def test_a_verdict_that_goes_against_the_systems_answer_says_so(
    ada: Any, bob: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(second_person=["verdict"], settle_seconds=0)
    claim = make_item(State.UNKNOWN, tenants[0])
    reconcile_with(ada, claim, "cannot_tell")
    given = {"verdict": "happened", "evidence": EVIDENCE, "outcome_code": "paid"}
    assert ask(signed_in(ada), claim.op_digest.hex(), "verdict", **given).status_code == 303
    shown = unescape(text(signed_in(bob).get("/requests/")))
    assert "Evidence “" + EVIDENCE in shown
    assert "System’s answer Not known: asked: by key" in shown
    assert "The item succeeds" in shown
    assert "contradicts this answer" not in shown
    superuser.execute("UPDATE reconcile_run SET verdict = 'did_not_happen'")
    shown = unescape(text(signed_in(bob).get("/requests/")))
    assert "It did not happen: asked: by key. The requested verdict contradicts this answer." in shown


def test_what_a_request_rests_on_is_for_those_who_decide_about_it(
    ada: Any, digest: str, tenants: tuple[str, str]
) -> None:
    ask(signed_in(ada), digest, "redrive")
    for looks in (add_person("vera", tenants[0], role="viewer"), add_person("sam", tenants[1])):
        assert EVIDENCE not in unescape(text(signed_in(looks).get("/requests/")))
        with operator_context(looks.pk), connections["default"].cursor() as cursor:
            cursor.execute("SELECT count(*) FROM second_person_request r, fencewatch.evidence_for(r.request_id)")
            assert cursor.fetchone() == (0,)


def test_every_page_counts_the_requests_that_wait_for_whoever_looks(ada: Any, bob: Any, digest: str) -> None:
    def count(client: Any, place: str) -> tuple[str, ...]:
        found = re.search(r'id="to-decide"( hidden)?><b>(\d+)</b>', client.get(place).content.decode())
        assert found is not None, place
        return found.groups("")

    asks, agrees = signed_in(ada), signed_in(bob)
    assert count(agrees, "/") == (" hidden", "0")
    ask(asks, digest, "redrive")
    for place in ("/", "/work/", f"/work/{digest}/", "/inbox/", "/requests/"):
        assert count(agrees, place) == ("", "1")
        assert count(asks, place) == (" hidden", "0")
    polled = agrees.get("/", headers={"HX-Request": "true"})
    assert polled["Fencewatch-To-Decide"] == "1"
    assert decide(agrees, "agree").status_code == 303
    unchanged = agrees.get("/", headers={"HX-Request": "true", "If-None-Match": polled["ETag"]})
    assert unchanged["Fencewatch-To-Decide"] == "0"


def test_a_request_of_somebody_who_left_is_void(ada: Any, bob: Any, digest: str, tenants: tuple[str, str]) -> None:
    ask(signed_in(ada), digest, "redrive")
    remove_membership(user_id=ada.pk, tenant_id=tenants[0], role="operator")
    client = signed_in(bob)
    assert decision(client, "agree") is None
    shown = text(client.get("/requests/"))
    assert "No longer valid Run again" in shown
    assert "no longer has the permission" in shown
    assert ask(client, digest, "redrive").status_code == 303


def test_a_declined_request_says_who_and_why(ada: Any, bob: Any, digest: str, tenants: tuple[str, str]) -> None:
    ask(signed_in(ada), digest, "redrive")
    assert decide(signed_in(bob), "decline", reason="ask the bank first").status_code == 303
    assert row(tenants[0])["state"] == "unknown"
    for page in (signed_in(ada).get("/requests/"), signed_in(ada).get(f"/work/{digest}/")):
        shown = text(page)
        assert "declined" in shown
        assert "bob" in shown
        assert "ask the bank first" in shown


def test_not_yours_to_decide_instead_of_a_dead_button(ada: Any, digest: str, tenants: tuple[str, str]) -> None:
    ask(signed_in(ada), digest, "redrive")
    vera = signed_in(add_person("vera", tenants[0], role="viewer"))
    page = vera.get("/requests/").content.decode()
    assert "For others to decide" in page
    assert "/requests/agree/" not in page
    stranger = signed_in(add_person("sam", tenants[1]))
    assert digest not in stranger.get("/requests/").content.decode()


def test_a_strangers_action_is_answered_as_if_the_object_did_not_exist(
    ada: Any, bob: Any, digest: str, tenants: tuple[str, str]
) -> None:
    ask(signed_in(ada), digest, "redrive")
    fields = decision(signed_in(bob), "agree") or {}
    stranger = signed_in(add_person("sam", tenants[1]))
    missing = re.sub(r'(csrfmiddlewaretoken" value=")[^"]+', "", stranger.get(f"/work/{'0' * 64}/").content.decode())
    answer = stranger.post("/requests/agree/", {**fields, "reason": WHY})
    assert answer.status_code == 404
    assert re.sub(r'(csrfmiddlewaretoken" value=")[^"]+', "", answer.content.decode()) == missing
    for of in ("", "x", "' or 1=1", f"{fields['of']}0"):
        assert stranger.post("/requests/agree/", {**fields, "of": of, "reason": WHY}).status_code == 404


def test_who_comes_second_is_told_who_was_first(ada: Any, bob: Any, digest: str, tenants: tuple[str, str]) -> None:
    ask(signed_in(ada), digest, "redrive")
    eve = signed_in(add_person("eve", tenants[0]))
    late = decision(eve, "agree") or {}
    assert decide(signed_in(bob), "decline").status_code == 303
    answer = eve.post("/requests/agree/", {**late, "reason": WHY})
    assert answer.status_code == 409
    assert "Another person decided first" in text(answer)
    assert row(tenants[0])["state"] == "unknown"


def test_a_reason_that_is_missing_loses_nothing(ada: Any, bob: Any, digest: str) -> None:
    ask(signed_in(ada), digest, "redrive")
    answer = decide(signed_in(bob), "agree", reason=" ")
    assert answer.status_code == 422
    assert "Enter a reason" in text(answer)


def test_a_batch_is_asked_for_and_agreed_to_at_once(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(second_person=["reject"])
    pia, paul = (add_person(name, tenants[0], role="approver") for name in ("pia", "paul"))
    for number in (1, 2, 3):
        quarantine(tenants[0], f"op-{number}")
    first, second = signed_in(pia), signed_in(paul)
    answer = decide_group(first, group_page(first), "reject")["Location"]
    batch = answer.partition("?")[0]
    assert "A second approver must agree now" in text(first.get(answer))
    page = second.get("/requests/").content.decode()
    assert re.search(r'id="to-decide"><b>1</b>', page)
    assert f'href="{batch}"' in page
    shown = second.get(batch).content.decode()
    form = re.search(rf'action="{batch}agree/"(.*?)</form>', shown, re.DOTALL)
    assert form is not None
    fields = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form[1]))
    assert second.post(f"{batch}agree/", {**fields, "reason": "looked at them"}).status_code == 303
    run_batches(2, superuser=superuser)
    assert {row(tenants[0], f"op-{n}")["state"] for n in (1, 2, 3)} == {"failed_terminal"}


def test_a_replacement_is_asked_for_with_its_payload(tenants: tuple[str, str]) -> None:
    add_job_type(second_person=["replace"])
    pia, paul = (add_person(name, tenants[0], role="approver") for name in ("pia", "paul"))
    claim = quarantine(tenants[0], "op-1")
    asked = ask(signed_in(pia), claim.op_digest.hex(), "replace", payload='{"version": 1}', operation="canary-new")
    assert asked.status_code == 303
    page = signed_in(paul).get("/requests/").content.decode()
    assert "14 bytes" in page
    assert "canary" not in page
    assert decide(signed_in(paul), "agree").status_code == 303
    assert row(tenants[0], "canary-new")["state"] == "queued"
