"""A status that nobody has declared: what a job's code, and the words of earlier releases, make of it."""

import json
import warnings
from collections.abc import Iterator
from dataclasses import dataclass

import httpx
import pytest
from django.db import connections

from fencewatch import Api, Outcome, Terminal, compat
from fencewatch.providers import classify
from fencewatch.workitems.jobs.classification.advice import classify_for
from tests.factories.api_jobs import DAY, Shop
from tests.factories.payment_provider import answer, provider
from tests.factories.provider_stories import batch

DONE, PENDING = ("succeeded", "done"), ("queued", "pending")


@pytest.fixture
def shop(own_job_types, superuser, tenants, monkeypatch) -> Iterator[Shop]:
    monkeypatch.setattr(compat, "_warned", set())
    with provider() as bank:
        yield Shop(bank, superuser, tenants[0])


def reads_a_field(work):
    if not work.post("/payments").json().get("created", "booked"):
        raise Terminal("no_time")


def checks_another_field(work):
    body = work.post("/payments").json()
    if body["status"] == "failed" or body.get("kind") in ("created", "booked"):
        raise Terminal("wrong_kind")


def checks_its_payload(work):
    reply = work.post("/payments")
    if work.payload.get("status") in ("created", "booked") or not reply.json():
        raise Terminal("too_early")


def logs_the_words(work):
    reply = work.post("/payments", json={"status": "created"})
    if reply.json()["status"] == "failed":
        raise Terminal("booked")


def is_early(order):
    return order["state"] in ("created", "booked")


def asks_a_helper_about_its_payload(work):
    reply = work.post("/payments")
    if is_early({"state": "paid"}) or json.loads('{"status": 1}')["status"] == "created" or not reply.json():
        raise Terminal("too_early")


def reassigns(work):
    reply = work.post("/payments")
    data = reply.json() if reply.content else {}
    try:
        _, status = data["id"], data["status"]
    except KeyError:
        status = ""
    status, data = status.lower(), None
    if not {"created": True, "booked": True}.get(status):
        raise Terminal("declined")


@dataclass
class Booking:
    id: str
    status: str


def parsed(reply):
    return Booking(**reply.json())


def uses_an_object(context):
    reply = context.post("/payments")
    if not parsed(reply).status.startswith(("created", "booked")):
        raise Terminal("declined")


def compares(work):
    if work.post("/payments").json()["status"] not in {"created", "booked"}:
        raise Terminal("declined")


def compares_a_variable(work):
    body = json.loads(work.post("/payments").content)
    status = str(body.get("status") or "").upper()
    good = ["CREATED", "BOOKED"]
    if status not in good:
        raise Terminal("declined")


def matches(work):
    match work.post("/payments").json():
        case {"status": "created" | "booked"}:
            return
    raise Terminal("declined")


def require_booked(body):
    if "booked" != body["status"] and body["status"] != "created":  # noqa: SIM300
        raise Terminal("declined")


async def asks_a_helper(work):
    reply = await work.post("/payments")
    require_booked(reply.json())


@pytest.mark.parametrize(
    "function",
    [reads_a_field, checks_another_field, checks_its_payload, logs_the_words, asks_a_helper_about_its_payload],
)
@pytest.mark.parametrize(
    ("status", "end"), [("created", PENDING), ("booked", ("unknown", "ambiguous:unknown_status:booked"))]
)
def test_a_string_in_a_jobs_code_makes_no_success(shop, function, status, end):
    shop.define(function)
    assert shop.run(answer(200, {"id": "1", "status": status})) == end


@pytest.mark.parametrize("function", [compares, compares_a_variable, matches, asks_a_helper, reassigns, uses_an_object])
@pytest.mark.parametrize("status", ["created", "booked"])
def test_a_job_that_tests_for_the_status_keeps_its_success_with_a_warning(shop, function, status):
    shop.define(function)
    with pytest.warns(compat.OldSpellingWarning) as warned:
        assert shop.run(answer(200, {"id": "1", "status": status})) == DONE
    assert any(f'classify(reply, succeeded={{"{status}"}})' in str(one.message) for one in warned)


@pytest.mark.parametrize(
    ("body", "code"),
    [
        ({"id": "1", "status": "Booked"}, "unknown_status:booked"),
        ({"status": "ok", "data": {"id": "1", "state": "booked"}}, "unknown_status:booked"),
        ({"refund_id": "1"}, "no_status"),
    ],
)
def test_a_reply_that_was_read_is_not_repeated_and_the_logged_option_settles_it(shop, caplog, body, code):
    shop.define(remembers_keys=DAY)
    assert shop.run(answer(200, body)) == ("unknown", f"ambiguous:{code}")
    option = classify_for(shop.stands()[1])
    assert option in caplog.text
    api = eval(f"Api('https://a.example', {option})", {"Api": Api, "classify": classify, "Outcome": Outcome})  # noqa: S307
    assert [api.classify(httpx.Response(status, json=body)).kind for status in (200, 422)] == ["succeeded", "refused"]


@pytest.mark.parametrize("status", ["Sent to Ada Lovelace", "order-1007"])
def test_a_status_that_may_be_free_text_stays_out_of_the_code(shop, status):
    shop.define()
    assert shop.run(answer(200, {"id": "1", "status": status})) == (
        "unknown",
        "ambiguous:unknown_status",
    )


def test_a_job_that_judges_an_outdated_reply_does_not_fail_against_the_webhook(shop):
    def overtaken(handler, *more):
        assert shop.job.settle("succeeded", reference="1", tenant=shop.tenant).outcome == "kept"
        connections.close_all()
        answer(200, {"id": "1", "status": "pending"})(handler, *more)

    shop.define(compares)
    assert shop.run(overtaken) == ("succeeded", "settled_by_webhook")


def test_a_classifier_that_fails_on_a_2xx_reply_causes_no_repeat(shop):
    shop.define(remembers_keys=DAY, classify=lambda reply: reply.json()["result"])
    assert shop.run(answer(200, {})) == ("unknown", "ambiguous:classifier_KeyError")


def test_a_reply_that_is_too_large_causes_no_repeat(shop):
    shop.define(remembers_keys=DAY, max_reply_bytes=5)
    assert shop.run(answer(200, {"id": "1"})) == ("unknown", "ambiguous:reply_too_large")


@pytest.mark.parametrize(("status", "kind"), [("sent", "succeeded"), ("queued", "pending"), ("declined", "refused")])
def test_an_old_word_keeps_its_meaning_and_warns_until_it_is_declared(shop, status, kind):
    reply = httpx.Response(200, json={"id": "1", "status": status})
    with warnings.catch_warnings(action="error"):
        assert classify(reply, **{kind: {status}}).kind == kind
    with pytest.warns(compat.OldSpellingWarning, match=f'classify=.*{kind}={{"{status}"}}'):
        assert classify(reply).kind == kind


@pytest.mark.parametrize("body", [batch("SUCCESS"), batch("SUCCESS", "SUCCESS", "FAILED")[0]])
def test_no_old_word_lets_a_batchs_header_stand_for_its_payouts(body):
    assert classify(httpx.Response(200, json=body)).kind == "pending"


def test_an_object_with_a_list_of_parts_is_no_search_result(shop):
    shop.define(look_up="/payments/{key}")
    assert shop.run(answer(201, batch("PENDING"))) == PENDING
    assert shop.run(answer(200, batch("SUCCESS", "SUCCESS SUCCESS")[0])) == DONE
