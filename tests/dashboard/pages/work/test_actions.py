"""Operator actions in the dashboard: the effect of each button, and the result that the page shows."""

import re
import threading
from contextlib import contextmanager
from itertools import product
from typing import Any
from urllib.parse import urlencode

import pytest
from django.db import OperationalError, connections, transaction
from django.test import Client
from django.urls import set_script_prefix

from fencewatch.dashboard.people import access
from fencewatch.dashboard.services import caller
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import ROLES
from fencewatch.workitems.operations.rotation import redigest, rotate_tenant_key
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ITEM_VERBS
from tests.factories.actions import CHANGE_NOTHING, RIGHTS, WHY, answer_waiting_run, audit_entries, reconcile_with
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, row
from tests.factories.page_forms import form_on, press, text
from tests.factories.people import add_person, digest_of, signed_in

OFFERED = {
    ("revoke", State.CLAIMED),
    *(("abandon", state) for state in (State.QUEUED, State.CLAIMED, State.FAILED_TERMINAL)),
    ("reconcile", State.UNKNOWN),
    *((verb, State.QUARANTINED) for verb in ("check", "replace", "reject")),
    ("replace", State.FAILED_TERMINAL),
}


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    return add_person("ada", tenants[0])


@pytest.fixture
def claim(tenants: tuple[str, str]) -> Claim:
    add_job_type(settle_seconds=0)
    enqueue(tenants[0])
    return claim_one()


def body(response: Any) -> str:
    """The answer's body without the CSRF token, which is different each time."""
    return re.sub(r'(csrfmiddlewaretoken" value=")[^"]+', r"\1", response.content.decode())


# -- each verb, state, role, own and foreign --------------------------------------------------------------------------


@pytest.mark.parametrize("role", [*ROLES, "stranger"])
def test_each_action_request_has_the_expected_answer(role: str, tenants: tuple[str, str]) -> None:
    """Every action is tried on an item in every state. After an action that was applied, the test makes a new item."""
    own, foreign = tenants
    person = add_person("ada", *([] if role == "stranger" else [own]), role="viewer" if role == "stranger" else role)
    other = signed_in(add_person("ben", foreign))
    client = signed_in(person)
    missing, hiding = body(client.get(f"/work/{'0' * 64}/")), 403 if role == "stranger" else 404
    for state, tenant in product(State, [foreign] if role == "stranger" else tenants):  # all are foreign to a stranger
        hidden = tenant == foreign
        used_up = True
        for verb in ITEM_VERBS:
            if used_up:
                operation = f"{state}-{verb}"
                job_type = add_job_type(f"t.{state}.{verb}.{tenant}", settle_seconds=0)
                make_item(state, tenant, operation, job_type=job_type)
                digest, before = digest_of(tenant, operation), row(tenant, operation)
                page = client.get(f"/work/{digest}/")
                if hidden:
                    assert (page.status_code, body(page)) == (hiding, missing)
                    page = other.get(f"/work/{digest}/")  # a form that was stolen, where there is one
            form = form_on(page.content.decode(), verb)
            permitted = not hidden and verb in RIGHTS.get(role, set())
            if not permitted and state is not State.UNKNOWN and (verb, state) not in OFFERED:
                assert hidden or form is None, (state, verb)
                used_up = False
                continue  # tests/operations/test_matrix.py has the database refuse it in every state
            answer = press(client, digest, verb, form or {"state": str(state), "fence": str(before["fence"])})
            unchanged = row(tenant, operation) == before
            if hidden:
                assert (answer.status_code, body(answer), unchanged) == (hiding, missing, True), (state, verb)
                used_up = False
                continue
            may = permitted and (verb == "reveal" or (verb, state) in OFFERED)
            assert (form is not None) == may, (state, verb)
            assert answer.status_code == ((200 if verb == "reveal" else 303) if may else 422 if permitted else 403), (
                *(state, verb),
                text(answer)[:400],
            )
            assert unchanged == (not may or verb in CHANGE_NOTHING), (state, verb)
            used_up = may


@pytest.mark.parametrize("verb", ITEM_VERBS)
def test_an_action_url_accepts_only_post(ada: Any, claim: Claim, verb: str) -> None:
    client = signed_in(ada)
    for method in ("put", "delete"):
        assert getattr(client, method)(f"/work/{claim.op_digest.hex()}/{verb}/").status_code == 405
    strict = Client(enforce_csrf_checks=True)
    strict.force_login(ada)
    assert strict.post(f"/work/{claim.op_digest.hex()}/{verb}/", {"reason": WHY}).status_code == 403
    assert row(claim.tenant_id)["fence"] == claim.fence


def test_a_stranger_to_the_house_is_led_back_to_the_item_after_signing_in(claim: Claim) -> None:
    for verb in ITEM_VERBS:
        answer = Client().post(f"/work/{claim.op_digest.hex()}/{verb}/", {"reason": WHY})
        assert answer.status_code == 302
        assert answer["Location"] == f"/sign-in/?next=/work/{claim.op_digest.hex()}/"


# -- what is said -----------------------------------------------------------------------------------------------------


def test_applied_leads_to_the_item_and_says_what_came_back(ada: Any, claim: Claim) -> None:
    client = signed_in(ada)
    digest = claim.op_digest.hex()
    answer = press(client, digest, "revoke")
    assert answer.status_code == 303
    page = client.get(answer["Location"])
    assert "Taken from its worker. The item is now queued, fence" in text(page)
    assert f'hx-get="/work/{digest}/"' in page.content.decode()  # the region asks for itself, not for the answer again
    again = claim_one()
    assert "It has changed since: claimed" in text(client.get(answer["Location"]))
    assert again.fence == row(claim.tenant_id)["fence"]
    bob = signed_in(add_person("bob", claim.tenant_id))
    assert "Taken from its worker." not in text(
        bob.get(answer["Location"])
    )  # somebody else's answer says nothing to them


def test_changed_says_what_is_different_and_who_did_it(ada: Any, claim: Claim, tenants: tuple[str, str]) -> None:
    client, bob = signed_in(ada), signed_in(add_person("bob", tenants[0]))
    digest = claim.op_digest.hex()
    form = form_on(client.get(f"/work/{digest}/").content.decode(), "revoke")
    assert press(bob, digest, "revoke").status_code == 303
    answer = press(client, digest, "revoke", form, reason="my own words")
    assert answer.status_code == 409
    said = text(answer)
    assert "Take from worker: nothing was done." in said
    assert re.search(r"You saw Claimed, fence 1 Now Queued, fence 2", said)
    assert re.search(r"Take from worker, now queued, by bob", said)
    protocol.complete(claim_one(), outcome_code="done")
    said = text(press(client, digest, "revoke", form, reason="my own words"))
    assert "This form was sent before" in said


def test_changed_by_a_worker_names_the_worker(ada: Any, claim: Claim) -> None:
    client = signed_in(ada)
    form = form_on(client.get(f"/work/{claim.op_digest.hex()}/").content.decode(), "revoke")
    protocol.complete(claim, outcome_code="done")
    answer = press(client, claim.op_digest.hex(), "revoke", form)
    assert answer.status_code == 409
    assert f"Completed, now succeeded, by {claim.worker}" in text(answer)
    assert "Now Succeeded" in text(answer)


def test_refused_keeps_what_was_typed_and_says_why(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(target="D", max_attempts=1, settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0], "op-1-canary")
    client, digest = signed_in(ada), digest_of(tenants[0], "op-1-canary")
    typed = "the desk said: op-1-canary is <b>gone</b>"
    answer = press(client, digest, "verdict", evidence=typed, verdict="did_not_happen")
    page = answer.content.decode()
    assert answer.status_code == 422
    assert "contains an item&#x27;s real id" in page
    assert "the desk said: op-1-canary is &lt;b&gt;gone&lt;/b&gt;" in page
    assert re.search(r'value="did_not_happen" checked', page)
    assert '<details class="verb verb-verdict next-action" name="act" id="act-verdict" open>' in page
    again = form_on(page, "verdict")  # and the form can be corrected and sent
    assert press(client, digest, "verdict", again, verdict="did_not_happen").status_code == 303


def test_busy_says_so_and_the_same_form_may_be_sent_again(ada: Any, claim: Claim) -> None:
    client, digest = signed_in(ada), claim.op_digest.hex()
    form = form_on(client.get(f"/work/{digest}/").content.decode(), "revoke")
    with transaction.atomic(using="worker"):
        protocol.lock(claim)
        answer = press(client, digest, "revoke", form)
    assert (answer.status_code, answer["Retry-After"]) == (503, "2")
    assert "Another change still locks it" in text(answer)
    assert press(client, digest, "revoke", form).status_code == 303


def test_busy_names_the_worker_that_locks_an_item_of_the_same_database(ada: Any, claim: Claim) -> None:
    add_job_type(target="A")
    client, digest = signed_in(ada), claim.op_digest.hex()
    form = form_on(client.get(f"/work/{digest}/").content.decode(), "revoke")
    with transaction.atomic(using="worker"):
        protocol.lock(claim)
        answer = press(client, digest, "revoke", form)
    assert "Its worker locks it while it writes" in text(answer)


def test_what_is_not_offered_says_why(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0])
    said = text(signed_in(ada).get(f"/work/{digest_of(tenants[0])}/"))
    assert "Run again, Cancel Reconcile first. This needs a valid answer that the effect did not happen." in said
    assert "Record verdict If the system does not answer, you can record a verdict." in said
    assert "Take from worker No worker has claimed it." in said


def test_action_urls_keep_the_path_prefix(ada: Any, claim: Claim) -> None:
    client, digest = signed_in(ada), claim.op_digest.hex()
    set_script_prefix("/ops/")  # a server does so for each request, the test client does not
    try:
        page = client.get(f"/work/{digest}/").content.decode()
        assert f'action="/ops/work/{digest}/revoke/"' in page
        answer = press(client, digest, "revoke", form_on(page, "revoke"))
        assert answer["Location"].startswith(f"/ops/work/{digest}/?did=")
    finally:
        set_script_prefix("/")


def test_whoever_may_only_look_is_told_so_once(tenants: tuple[str, str]) -> None:
    add_job_type(settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0])
    page = signed_in(add_person("vera", tenants[0], role="viewer")).get(f"/work/{digest_of(tenants[0])}/")
    assert text(page).count("Your roles in this tenant do not allow") == 1
    assert not any(form_on(page.content.decode(), verb) for verb in ITEM_VERBS)


# -- each form acts once ----------------------------------------------------------------------------------------------


def test_double_click_back_and_reload_are_one_change(ada: Any, claim: Claim, superuser: Any) -> None:
    client, digest = signed_in(ada), claim.op_digest.hex()
    form = form_on(client.get(f"/work/{digest}/").content.decode(), "revoke")
    answers: list[tuple[int, str]] = []
    barrier = threading.Barrier(3)

    def click() -> None:
        mine = signed_in(ada)
        barrier.wait()
        answer = press(mine, digest, "revoke", form)
        answers.append((answer.status_code, answer["Location"]))
        connections.close_all()

    threads = [threading.Thread(target=click) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(set(answers)) == 1
    assert answers[0][0] == 303
    fence = row(claim.tenant_id)["fence"]
    claim_one()
    assert press(client, digest, "revoke", form).status_code == 303  # back, and sent again
    assert row(claim.tenant_id)["fence"] == fence + 1
    assert len(audit_entries(superuser, "revoke")) == 1


@pytest.mark.parametrize(
    "broken",
    [
        {"token": ""},
        {"token": "12345678-1234-1234-1234-123456789012.forged"},
        {"fence": "1"},
        {"fence": "'; --"},
        {"fence": "9" * 30},
        {"state": "unknown"},
        {"state": "x" * 10_000},
        {"state": "claimed\x00"},
    ],
)
def test_a_form_that_the_page_did_not_make_does_nothing_and_is_entered(
    ada: Any, claim: Claim, superuser: Any, broken: dict[str, str]
) -> None:
    answer = press(signed_in(ada), claim.op_digest.hex(), "revoke", **broken)
    assert answer.status_code == 422
    assert "This form is not valid for you" in text(answer)
    assert row(claim.tenant_id)["fence"] == claim.fence
    assert [entry[2:4] for entry in audit_entries(superuser, "revoke")] == [("refused", "token_missing")]


def test_a_form_of_another_person_or_item_does_nothing(ada: Any, claim: Claim, tenants: tuple[str, str]) -> None:
    client, digest = signed_in(ada), claim.op_digest.hex()
    form = form_on(client.get(f"/work/{digest}/").content.decode(), "revoke")
    assert press(signed_in(add_person("bob", tenants[0])), digest, "revoke", form).status_code == 422
    enqueue(tenants[0], "op-2")
    other = claim_one()
    assert press(client, other.op_digest.hex(), "revoke", form).status_code == 422
    assert row(tenants[0])["fence"] == claim.fence


@pytest.mark.parametrize(
    "reason",
    [
        "x" * 10_000,
        "\x00",
        "🚀" * 50,
        "'; DROP TABLE work_item; --",
        "=HYPERLINK('x')",
        "<script>alert(1)</script>",
        "\ud83d",
    ],
)
def test_a_hostile_reason_is_kept_as_text_or_refused_in_a_sentence(
    ada: Any, claim: Claim, superuser: Any, reason: str
) -> None:
    client = signed_in(ada)
    form = form_on(client.get(f"/work/{claim.op_digest.hex()}/").content.decode(), "revoke")
    body = urlencode({**(form or {}), "reason": reason.encode("utf-8", "surrogatepass")})
    answer = client.post(
        f"/work/{claim.op_digest.hex()}/revoke/", body, content_type="application/x-www-form-urlencoded"
    )
    if len(reason) > 2_000:
        assert answer.status_code == 422
        assert "Enter a reason of 1 to 2,000 characters." in text(answer)
        assert reason in answer.content.decode()
    else:
        assert answer.status_code == 303
        kept = audit_entries(superuser, "revoke")[0][6]
        assert kept == {"\x00": "\ufffd"}.get(reason, reason) or "\ufffd" in kept
        page = client.get(answer["Location"]).content.decode()
        assert "<script>alert" not in page


# -- the whole way ----------------------------------------------------------------------------------------------------


def test_reconcile_shows_that_it_runs_then_its_answer_with_the_evidence_and_how_long_it_counts(
    ada: Any, tenants: tuple[str, str], superuser: Any
) -> None:
    add_job_type(settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0])
    client, digest = signed_in(ada), digest_of(tenants[0])
    page = client.get(press(client, digest, "reconcile")["Location"])
    assert "Reconcile started. The answer will appear below" in text(page)
    assert "Waiting for a free process" in text(page)
    assert "A reconcile is running." in text(page)
    answer_waiting_run("did_not_happen", evidence={"asked": "by key", "status": "none"})
    page = client.get(f"/work/{digest}/")
    assert "It did not happen" in text(page)
    assert "The answer is valid until" in text(page)
    assert "&quot;status&quot;: &quot;none&quot;" in page.content.decode()
    answer = press(client, digest, "redrive")
    assert answer.status_code == 303
    assert "Will run again. The item is now queued" in text(client.get(answer["Location"]))


def test_a_run_whose_process_died_is_offered_again(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(settle_seconds=0)
    make_item(State.UNKNOWN, tenants[0])
    client, digest = signed_in(ada), digest_of(tenants[0])
    press(client, digest, "reconcile")
    superuser.execute("UPDATE reconcile_run SET owner = 'host/1/x', asked_at = clock_timestamp()")
    assert "Asking the system of payments now" in text(client.get(f"/work/{digest}/"))
    superuser.execute("UPDATE reconcile_run SET expires_at = clock_timestamp()")
    page = client.get(f"/work/{digest}/")
    assert "No answer: the process that asked has stopped" in text(page)
    assert press(client, digest, "reconcile").status_code == 303


def test_an_action_request_whose_answer_got_lost_is_sent_again_and_answered(
    ada: Any, claim: Claim, monkeypatch: pytest.MonkeyPatch, superuser: Any
) -> None:
    """The action is committed but its answer is lost. If the person sends the form again, the answer says what happened."""
    client, digest = signed_in(ada), claim.op_digest.hex()
    form = form_on(client.get(f"/work/{digest}/").content.decode(), "revoke")
    real = access.operator_context

    @contextmanager
    def cut(*given: Any, **more: Any) -> Any:
        with real(*given, **more) as person:
            yield person
        raise OperationalError("server closed the connection unexpectedly")

    monkeypatch.setattr(caller, "operator_context", cut)
    client.raise_request_exception = False
    answer = press(client, digest, "revoke", form)
    assert answer.status_code == 503
    assert "Go back and send it again" in text(answer)
    monkeypatch.setattr(caller, "operator_context", real)
    answer = press(client, digest, "revoke", form)
    assert answer.status_code == 303
    assert "Taken from its worker. The item is now queued" in text(client.get(answer["Location"]))
    assert len(audit_entries(superuser, "revoke")) == 1


def test_a_page_from_before_a_rotation_of_the_digest_still_acts(ada: Any, claim: Claim) -> None:
    client, digest = signed_in(ada), claim.op_digest.hex()
    form = form_on(client.get(f"/work/{digest}/").content.decode(), "revoke")
    rotate_tenant_key(tenant_id=claim.tenant_id)
    assert list(redigest(tenant_id=claim.tenant_id))
    assert press(client, digest, "revoke", form).status_code == 303
    assert row(claim.tenant_id)["state"] == "queued"


def test_a_reveal_is_on_the_page_once_and_in_no_address(ada: Any, tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(tenants[0], "op-1-canary")
    client, digest = signed_in(ada), digest_of(tenants[0], "op-1-canary")
    form = form_on(client.get(f"/work/{digest}/").content.decode(), "reveal")
    answer = press(client, digest, "reveal", form)
    assert answer.status_code == 200
    assert "op-1-canary" in answer.content.decode()
    assert answer["Cache-Control"] == "no-store"
    assert "op-1-canary" not in client.get(f"/work/{digest}/").content.decode()
    superuser.execute("UPDATE action_token SET at = at - interval '61 seconds'")
    later = press(client, digest, "reveal", form)
    assert "op-1-canary" not in later.content.decode()
    assert "A reveal lasts one minute" in text(later)
    assert len(audit_entries(superuser, "reveal")) == 1


def test_the_providers_reference_shows_as_a_digest_until_it_is_revealed(ada: Any, claim: Claim, superuser: Any) -> None:
    client, digest = signed_in(ada), claim.op_digest.hex()
    before = client.get(f"/work/{digest}/").content.decode()
    assert "Reference at the provider" not in before
    protocol.refer(claim, reference="re_canary")
    page = client.get(f"/work/{digest}/").content.decode()
    assert re.search(r'Reference at the provider</dt><dd class="whole"><span class="digest">ref_[A-Z2-7-]{19}<', page)
    answer = press(client, digest, "reveal", form_on(page, "reveal"), field="provider_reference")
    assert "Reference at the provider re_canary" in text(answer)
    viewer = signed_in(add_person("vera", claim.tenant_id, role="viewer"))
    seen_by_others = [
        *(page, client.get(f"/work/{digest}/").content.decode(), viewer.get(f"/work/{digest}/").content.decode()),
        press(viewer, digest, "reveal", form_on(page, "reveal"), field="provider_reference").content.decode(),
    ]
    assert not any("re_canary" in body for body in seen_by_others)
    assert [entry[2] for entry in audit_entries(superuser, "reveal")] == ["applied", "refused"]
    assert "re_canary" not in str(
        superuser.execute("SELECT * FROM audit_entry LEFT JOIN audit_text USING (entry_id)").fetchall()
    )


def test_job_types_are_held_and_released_by_page(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(reasons=["The desk says so"])
    enqueue(tenants[0])
    client = signed_in(add_person("omar", None))

    def form(verb: str) -> dict[str, str]:
        page = client.get("/job-types/?type=test.job").content.decode()
        forms = re.findall(
            r'<form method="post" action="[^"]*/(hold|release-hold)/"[^>]*>(.*?)</form>', page, re.DOTALL
        )
        fields = [
            dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', body))
            for name, body in forms
            if name == verb
        ]
        return next(one for one in fields if one["job_type"] == "test.job")

    assert "The desk says so" in client.get("/job-types/?type=test.job").content.decode()
    stale = form("hold")
    assert client.post("/job-types/hold/", {**form("hold"), "hours": "4", "reason": "down"}).status_code == 303
    assert "Paused for all tenants until" in text(client.get("/job-types/?type=test.job"))
    assert protocol.claim(job_type="test.job", worker="w") == []
    assert client.post("/job-types/hold/", {**stale, "hours": "4", "reason": "down"}).status_code == 409
    assert client.post("/job-types/release-hold/", {**form("release-hold"), "reason": "back"}).status_code == 303
    assert claim_one()
    assert client.post("/job-types/hold/", {**form("hold"), "hours": "x", "reason": "down"}).status_code == 422
    ada = signed_in(add_person("ada", tenants[0]))
    page = ada.get("/job-types/?type=test.job")
    assert 'name="tenant" value="all"' not in page.text, "all tenants are not on offer"
    assert 'name="tenant"' in page.text
    assert ada.post("/job-types/hold/", {**form("hold"), "hours": "4", "reason": "down"}).status_code == 403


def test_an_items_page_asks_no_more_for_a_longer_history(ada: Any, tenants: tuple[str, str]) -> None:
    add_job_type(settle_seconds=0)
    claim = make_item(State.UNKNOWN, tenants[0])
    client, digest = signed_in(ada), digest_of(tenants[0])

    def asked() -> int:
        count = 0

        def counting(execute: Any, sql: str, params: Any, many: bool, context: Any) -> Any:
            nonlocal count
            count += 1
            return execute(sql, params, many, context)

        with connections["default"].execute_wrapper(counting), connections["accounts"].execute_wrapper(counting):
            assert client.get(f"/work/{digest}/").status_code == 200
        return count

    reconcile_with(ada, claim, "cannot_tell")
    asked()  # a session's first page is written down
    few = asked()
    for _ in range(4):
        reconcile_with(ada, claim, "cannot_tell")
    assert asked() == few
