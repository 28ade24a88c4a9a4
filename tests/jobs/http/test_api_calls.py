"""A job's call to its API: what is sent, when it is repeated, and what a lookup proves."""

import gzip
from datetime import timedelta

import httpx
import pytest

from fencewatch import Api, Outcome, Terminal, cannot_tell, did_not_happen, happened, job
from fencewatch.demo.servers import free_port
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.jobs.targets.idempotent_api import http, idempotent_call
from tests.factories.actions import act, age_items, seen
from tests.factories.api_jobs import DAY, acts_and_answers, failure_is_final, pays, pays_async
from tests.factories.items import fail_over
from tests.factories.jobs import define_and_sync, enqueue, run_once, state_and_outcome
from tests.factories.payment_provider import act_and_hang_up, answer, hang_up
from tests.factories.people import add_person
from tests.factories.second_person import decide, request_verb

PAID = answer(200, {"id": "re_1", "status": "succeeded"})
DECLINED = answer(200, {"id": "re_1", "state": "declined"})
BY_KEY = "/payments/{key}"
WAITS = ("queued", "retry")
both = pytest.mark.parametrize("function", [pays, pays_async])


def raw(status, content, **headers):
    def answering(handler, *_):
        handler.send_response(status)
        for name, value in {"Content-Length": str(len(content)), **headers}.items():
            handler.send_header(name.replace("_", "-"), value)
        handler.end_headers()
        try:
            handler.wfile.write(content)
        except OSError:  # the worker has read enough
            handler.close_connection = True

    return answering


def seen_into(requests, then=PAID):
    def answering(handler, provider, key, body):
        requests.append((handler.path, handler.headers, body))
        then(handler, provider, key, body)

    return answering


@both
def test_without_a_promise_about_repeats_a_lost_call_is_never_sent_again(shop, function):
    shop.define(function)
    assert shop.run(act_and_hang_up) == ("unknown", "ambiguous:RemoteProtocolError")
    assert shop.methods == ["POST"]


def test_without_a_promise_a_call_is_not_sent_again_after_a_crash_or_a_404(shop):
    def dies(work):
        work.post("/payments", json={})
        if work.key == "2":
            raise SystemExit

    shop.define(dies, look_up=BY_KEY)
    assert shop.run(PAID) == ("succeeded", "done")
    shop.enqueue("2")
    with pytest.raises(SystemExit):
        shop.run(PAID)
    assert shop.run(answer(404), key="2") == ("unknown", "cannot_tell")
    assert shop.reconcile(answer(404), PAID) == ["cannot_tell"], "the first call may still be under way"
    assert shop.methods.count("POST") == 2


@pytest.mark.parametrize("look_up", [None, BY_KEY])
def test_without_a_promise_two_persons_can_have_it_sent_again_however_late(shop, look_up):
    shop.define(look_up=look_up)
    assert shop.run(hang_up)[0] == "unknown"
    shop.reconcile()
    age_items(shop.superuser, seconds=100_000)
    ada, ben = (add_person(name, shop.tenant) for name in ("ada", "ben"))
    item = shop.tenant, "shop.pay/1"
    assert act(ada, "verdict", shop.row()["op_digest"], seen(*item), verdict="did_not_happen").outcome == "applied"
    assert act(ada, "redrive", shop.row()["op_digest"], seen(*item)).because == "second_person_needed"
    assert decide(ben, request_verb(ada, "redrive", *item)).outcome == "applied"
    assert shop.run(PAID) == ("succeeded", "done")


def test_a_cancellation_that_a_look_up_finds_may_be_what_the_job_has_asked_for(shop):
    shop.define(look_up=BY_KEY, remembers_keys=DAY)
    assert shop.run(act_and_hang_up, answer(200, {"id": "pi_1", "status": "canceled"}))[0] == "unknown"


@pytest.mark.parametrize(
    ("known_effect", "verdict"), [(None, "cannot_tell"), (answer(404), "cannot_tell"), (PAID, "did_not_happen")]
)
def test_a_404_counts_only_while_the_look_up_finds_a_known_effect(shop, known_effect, verdict):
    shop.define(look_up=BY_KEY, remembers_keys=DAY, options={"auto_redrives": 0})
    if known_effect:
        shop.run(PAID)
        shop.enqueue("2")
    shop.run(answer(500, headers={"Stripe-Should-Retry": "false"}), answer(404))
    assert shop.reconcile(answer(404), *filter(None, [known_effect])) == [verdict]


@pytest.mark.parametrize("nothing", [answer(200, {"data": []}), answer(200, {"id": "re_1"}), answer(404), answer(400)])
def test_if_the_look_up_tells_nothing_the_call_is_repeated_under_its_key(shop, nothing):
    shop.define(look_up=BY_KEY, remembers_keys=DAY)
    assert shop.run(acts_and_answers(503), nothing) == WAITS
    assert shop.run(nothing, acts_and_answers(201, {"id": "re_1"})) == ("succeeded", "done")
    assert (len(shop.bank.effects), shop.bank.repeats) == (1, 1)


@pytest.mark.parametrize(("is_ours", "ends"), [(True, "succeeded"), (False, "unknown")])
def test_a_look_up_keeps_its_query_and_takes_only_its_own_entry_of_a_list(shop, is_ours, ends):
    shop.define(look_up="/refunds?of={key}", params={"version": "2"})
    key, requests = str(shop.row()["idempotency_key"]), []
    entries = [{"id": "re_0", "status": "succeeded"}, {"id": "re_1", "status": "succeeded", "metadata": {"key": key}}]
    assert shop.run(hang_up, seen_into(requests, answer(200, {"data": entries[: 1 + is_ours]})))[0] == ends
    assert dict(httpx.URL(requests[0][0]).params) == {"version": "2", "of": key}


@both
def test_a_refusal_that_the_look_up_finds_fails_the_item(shop, function):
    shop.define(function, look_up=BY_KEY, classify=failure_is_final)
    assert shop.run(hang_up, DECLINED) == ("failed_terminal", "refused_declined")


def test_a_refusal_that_the_schedule_finds_fails_the_item_for_its_owner_to_see(shop):
    shop.define(look_up=BY_KEY, classify=failure_is_final)
    assert shop.run(hang_up, answer(404))[0] == "unknown"
    assert shop.reconcile(DECLINED) == ["did_not_happen"]
    assert (*shop.stands(), shop.row()["closed"]) == ("failed_terminal", "refused_declined", False)


def test_a_refusal_from_before_a_failover_ends_nothing(shop):
    shop.define(look_up=BY_KEY, classify=failure_is_final)
    shop.run(hang_up, answer(404))
    assert shop.reconcile(lambda *call: (fail_over(shop.superuser), DECLINED(*call))) == [None]
    assert shop.stands()[0] == "unknown"


@pytest.mark.parametrize(
    ("second", "ends"),
    [(DECLINED, ("failed_terminal", "refused_declined")), (answer(422), ("unknown", "ambiguous:refused_422"))],
)
def test_after_a_lost_answer_only_a_refusal_of_the_operation_itself_fails(shop, second, ends):
    shop.define(remembers_keys=DAY)
    assert shop.run(hang_up) == WAITS
    assert shop.run(second) == ends


@pytest.mark.parametrize("body", [{"status": "failed"}, {"id": "1", "status": "pending"}, {"status": "odd"}])
def test_what_follows_a_call_runs_only_after_a_success(shop, body):
    after = []
    shop.define(lambda work: after.append(work.post("/payments", json={})))
    assert shop.run(answer(200, body))[0] != "succeeded"
    assert after == []


@pytest.mark.parametrize(
    ("body", "ends"),
    [
        ({"id": "1", "status": "declined"}, ("failed_terminal", "declined")),
        ({"id": "1", "verdict": "declined"}, ("failed_terminal", "declined")),
        ({"id": "1", "status": "failed"}, ("failed_terminal", "refused_failed")),
    ],
)
def test_a_job_that_reads_its_reply_still_gets_it_and_is_not_overruled(shop, body, ends):
    def reads(work):
        if "declined" in work.post("/payments", json={}).text:
            raise Terminal("declined")

    shop.define(reads, remembers_keys=DAY)
    assert shop.run(hang_up) == WAITS
    assert shop.run(answer(200, body)) == ends


def test_the_schedule_never_overrules_a_terminal(shop):
    def reads(work):
        work.post("/payments", json={})
        raise Terminal("declined")

    shop.define(reads, look_up=BY_KEY, read=lambda found: happened("paid"))
    assert shop.run(act_and_hang_up) == ("unknown", "contested:declined")
    assert shop.reconcile() == []


def test_a_job_that_gives_up_when_it_runs_again_does_not_fail_after_its_effect(shop):
    runs = []

    def checks_first(work):
        runs.append(1)
        if len(runs) > 1:
            raise Terminal("already_refunded")
        work.post("/payments", json={})
        raise SystemExit

    shop.define(checks_first, look_up=BY_KEY)
    with pytest.raises(SystemExit):
        shop.run(PAID)
    assert shop.run(PAID) == ("unknown", "contested:already_refunded")


def test_a_job_cannot_turn_a_lost_answer_into_a_failure(shop):
    def gives_up(work):
        try:
            work.post("/payments", json={})
        except Exception:  # noqa: BLE001
            raise Terminal("gave_up") from None

    shop.define(gives_up, remembers_keys=DAY)
    assert shop.run(act_and_hang_up) == ("unknown", "contested:gave_up")


@pytest.mark.parametrize("said", [did_not_happen(), cannot_tell()])
def test_a_reader_of_format_2_does_not_make_a_pending_refund_succeed(shop, said):
    pending = answer(200, {"id": "re_1", "status": "pending"})
    shop.define(look_up=BY_KEY, read=lambda found: said, remembers_keys=DAY)
    if shop.run(hang_up, pending) == WAITS:
        shop.run(pending, pending)
    assert shop.stands() == ("queued", "pending")


@both
@pytest.mark.parametrize(
    ("answering", "cause"),
    [
        (raw(200, b"<html>Sign in</html>", Content_Type="text/html"), "unparseable_reply"),
        (raw(200, b"[" * 500_000), "unparseable_reply"),
        (raw(200, b" " * 3_000_000), "reply_too_large"),
        (raw(400, gzip.compress(b" " * 3_000_000), Content_Encoding="gzip"), "reply_too_large"),
        (raw(200, b"no gzip", Content_Encoding="gzip"), "DecodingError"),
    ],
    ids=["html", "nested", "huge", "packed", "damaged"],
)
def test_a_reply_that_is_unreadable_or_huge_is_doubt_with_its_cause(shop, function, answering, cause):
    shop.define(function)
    assert shop.run(answering) == ("unknown", f"ambiguous:{cause}")


@pytest.mark.parametrize(
    ("classify", "ends"),
    [
        (lambda found: Outcome.refused(found.text), ("failed_terminal", "refused__no__")),
        (lambda found: Outcome.succeeded(), ("succeeded", "done")),
        (lambda found: found.json()["missing"], ("unknown", "ambiguous:classifier_TypeError")),
        (lambda found: True, ("unknown", "ambiguous:classifier_returned_no_outcome")),
    ],
)
def test_a_classifier_of_the_user_sees_error_replies_too(shop, classify, ends):
    shop.define(classify=classify)
    assert shop.run(answer(409, "no!")) == ends


@both
@pytest.mark.parametrize(("fetched", "ends"), [(PAID, "succeeded"), (answer(404), "queued")])
def test_a_conflict_that_names_what_was_created_is_followed(shop, function, fetched, ends):
    shop.define(function)
    conflict = answer(409, {"error": {"errors": [{"links": {"conflicting_resource_id": "re_1"}}]}})
    assert shop.run(conflict, fetched)[0] == ends
    assert shop.bank.requests[1] == ("GET", "re_1")


def test_a_call_takes_what_httpx_takes_and_each_attempt_sends_the_same(shop):
    def uploads(work):
        work.post("/p?a=1", data={"b": "2"}, params={"c": "3"}, headers={"X-D": "4"}, files={"e": ("e.txt", b"five")})

    shop.define(uploads, remembers_keys=DAY, params={"f": "6"})
    requests = []
    shop.run(seen_into(requests, hang_up))
    assert shop.run(seen_into(requests))[0] == "succeeded"
    (path, headers, body), (_, _, again) = requests
    assert dict(httpx.URL(path).params) == {"a": "1", "c": "3", "f": "6"}
    assert (headers["X-D"], headers["Idempotency-Key"]) == ("4", str(shop.row()["idempotency_key"]))
    assert b"five" in body
    assert b'name="b"' in body
    assert body == again


@pytest.mark.parametrize("method", ["put", "patch", "delete"])
def test_each_kin_of_post_sends_its_method_with_the_key(shop, method):
    sent = []
    transport = httpx.MockTransport(lambda request: sent.append(request) or httpx.Response(204))
    shop.define(lambda work: getattr(work, method)("/payments/1", data={"a": "1"}), transport=transport)
    assert shop.run()[0] == "succeeded"
    assert [(one.method, one.content, "Idempotency-Key" in one.headers) for one in sent] == [
        (method.upper(), b"a=1", True)
    ]


@pytest.mark.parametrize(
    ("options", "of_api", "says"),
    [
        ({"headers": {"idempotency-key": "mine"}}, {}, "is set by the worker"),
        ({"follow_redirects": True}, {}, "follows redirects"),
        ({"json": {"key": "mine"}}, {"key_header": None}, "must hold work.identity_key"),
        ({"jsn": {}}, {}, "unexpected keyword argument 'jsn'"),
    ],
)
def test_a_call_that_could_not_be_repeated_safely_is_not_sent(shop, options, of_api, says):
    shop.define(lambda work: work.post("/payments", **options), remembers_keys=DAY, **of_api)
    assert shop.run() == ("queued", None)
    assert (shop.methods, shop.row()["effect_fence"]) == ([], None)
    assert says in shop.superuser.execute("SELECT text FROM handler_error").fetchone()[0]


class Token(httpx.Auth):
    """It tries three tokens."""

    def auth_flow(self, request):
        for token in "123":
            request.headers["Authorization"] = token
            if (yield request).status_code != 401:
                return


@both
def test_a_token_is_refreshed_once_after_a_401_under_the_same_key(shop, function):
    shop.define(function, auth=Token())
    requests = []
    assert shop.run(answer(401), seen_into(requests))[0] == "succeeded"
    assert requests[0][1]["Authorization"] == "2"
    assert len(set(shop.bank.requests)) == 1
    shop.enqueue("2")
    assert shop.run(answer(401), answer(401), key="2") == ("unknown", "ambiguous:sent_again")


@both
@pytest.mark.parametrize("answers", [[], [answer(401)]], ids=["no connection", "401"])
def test_a_call_that_never_got_in_is_tried_again_and_fails_without_a_person(shop, function, answers):
    address = {} if answers else {"url": f"http://127.0.0.1:{free_port()}"}
    shop.define(function, options={"max_attempts": 2}, **address)
    assert shop.run(*answers) == ("queued", None)
    assert shop.run(*answers) == ("failed_terminal", "attempts_used_up")
    assert shop.row()["effect_fence"] is None


def test_a_call_that_never_got_in_does_not_clear_the_doubt_of_an_earlier_one(shop):
    shop.define(remembers_keys=DAY, options={"max_attempts": 2})
    shop.run(act_and_hang_up)
    stamp = shop.row()["effect_fence"], shop.row()["first_effect_at"]
    assert shop.run(answer(401)) == ("unknown", "attempts_used_up")
    assert (shop.row()["effect_fence"], shop.row()["first_effect_at"]) == stamp


def test_a_job_that_was_enqueued_before_its_type_was_registered_gets_all_attempts(shop):
    shop.job = job(api=Api(shop.bank.url, remembers_keys=DAY), owner="billing", name="shop.pay")(pays)
    shop.enqueue("1")
    sync(job_types())
    assert shop.run(answer(503)) == WAITS
    assert shop.row()["max_attempts"] == 10
    assert shop.run(PAID)[0] == "succeeded"


@pytest.mark.parametrize(
    ("answering", "ends"),
    [
        (answer(401), ("unknown", "ambiguous:http_401")),
        (DECLINED, ("unknown", "ambiguous:declined")),
        (raw(200, b"<html>", Content_Type="text/html"), ("unknown", "ambiguous:unparseable_reply")),
        (raw(200, b"sent to 1"), ("succeeded", "done")),
    ],
)
def test_a_plain_job_does_not_succeed_by_returning_an_error_reply(shop, answering, ends):
    shop.job = job(owner="billing", name="shop.pay")(lambda work: httpx.post(shop.bank.url, trust_env=False))
    sync(job_types())
    shop.enqueue("1")
    assert shop.run(answering) == ends


@pytest.mark.parametrize(
    ("answering", "ends"),
    [
        (DECLINED, ("failed_terminal", "refused_declined")),
        (answer(202), ("queued", "pending")),
        (answer(400, {"error": {"type": "idempotency_error"}}), ("unknown", "ambiguous:key_was_used")),
        (answer(200, {"status": "booked_by_us"}), ("succeeded", "paid")),
    ],
)
def test_the_long_form_does_not_succeed_against_its_reply(shop, answering, ends):
    def pay(work):
        with http(base_url=shop.bank.url) as client:
            idempotent_call(work, client=client, url="/payments", data={"amount": "5"})
        return "paid"

    made = define_and_sync(Target.C, pay, reconcile=None, no_reconciler_because="it has none")
    shop.bank.answers = [answering]
    enqueue(shop.tenant, job=made)
    run_once(made)
    assert state_and_outcome(shop.tenant) == ends


@pytest.mark.parametrize(
    ("options", "says"),
    [
        ({"classify": "stripe"}, "classify must be a function"),
        ({"pending_for": 3}, "pending_for must be a timedelta"),
        ({"pending_for": timedelta(days=-1)}, "pending_for must be a timedelta"),
        ({"max_reply_bytes": 0}, "max_reply_bytes must be"),
    ],
)
def test_a_wrong_option_of_an_api_is_refused_at_once(options, says):
    with pytest.raises(BadJobType, match=says):
        Api("https://payments.example", **options)


@pytest.mark.parametrize(
    "body",
    [{"status": "success", "data": None}, {"status": "ok", "found": False}, {"status": "failure", "message": "Busy"}],
)
def test_the_status_of_a_look_up_that_names_no_operation_decides_nothing(shop, body):
    shop.define(look_up=BY_KEY)
    assert shop.run(hang_up, answer(200, body))[0] == "unknown"


def test_a_failure_that_names_no_operation_does_not_rule_out_an_earlier_call(shop):
    shop.define(remembers_keys=DAY)
    shop.run(act_and_hang_up)
    assert shop.run(answer(200, {"status": "failure", "message": "Busy"}))[0] == "unknown"


@pytest.mark.parametrize(
    "body",
    [
        {"status": "success", "data": {"refund": {"id": "r", "status": "failed"}}},
        {"id": "request", "status": "ok", "data": {"id": "r", "status": "failed"}},
        {"id": "r", "refunds": [{"status": "failed"}]},
        *({"id": "r", name: "Declined"} for name in ("State", "result_code", "payment_state", "errorMessage")),
    ],
)
def test_a_refusal_in_an_unusual_place_is_no_success(shop, body):
    shop.define()
    assert shop.run(answer(200, body))[0] in ("unknown", "failed_terminal")


@pytest.mark.parametrize(
    ("status", "ends"), [("booked", "succeeded"), ("approved", "succeeded"), ("pending", "queued")]
)
def test_a_job_that_checks_for_a_status_of_its_provider_succeeds_with_it(shop, status, ends):
    def checks(work):
        if work.post("/payments", json={}).json()["status"] not in ("booked", "approved", "pending"):
            raise Terminal("declined")

    shop.define(checks)
    assert shop.run(answer(201, {"id": "1", "status": status}))[0] == ends


def test_a_job_that_does_not_take_its_reply_stops_at_a_refusal(shop):
    booked = []

    def books(work):
        work.post("/payments", json={})
        booked.append(1)
        raise Terminal("invoice_gone")

    shop.define(books)
    assert (shop.run(DECLINED), booked) == (("failed_terminal", "refused_declined"), [])


@pytest.mark.parametrize("first", [hang_up, answer(202)])
def test_a_repeat_that_returns_before_its_call_is_no_success(shop, first):
    done = []
    shop.define(lambda work: done or (done.append(1), work.post("/payments", json={})), remembers_keys=DAY)
    shop.run(first)
    assert shop.run()[0] == "queued"


def test_a_token_with_a_line_end_is_neither_sent_nor_logged(shop, caplog):
    shop.define(headers={"Authorization": "Bearer SECRET\n"})
    assert shop.run() == ("queued", None)
    assert "strip its value" in caplog.text
    assert "SECRET" not in caplog.text


def test_a_look_up_that_is_down_for_long_ends_with_a_person(shop):
    shop.define(look_up=BY_KEY, options={"max_attempts": 2})
    down = answer(503, headers={"Retry-After": "5"})
    shop.run(hang_up, down)
    assert shop.run(down) == ("unknown", "attempts_used_up")
