"""Jobs: the short form of a job type, from `enqueue` to the outcome."""

from collections.abc import Iterator
from contextlib import suppress
from contextvars import ContextVar
from datetime import datetime, timedelta
from decimal import Decimal
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
from asgiref.sync import async_to_sync
from django.db import connections, transaction
from django.http import HttpRequest, HttpResponse
from django.test import RequestFactory, override_settings
from django.utils import translation

from fencewatch import Api, AsyncWork, Conflict, Work, happened, job
from fencewatch.middleware import request_of_jobs
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadIdentifier, BadItem, BadJobType, TenantNeeded, UnknownTenant
from fencewatch.workitems.jobs import Job
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated, job_types
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.items import guard_off, let_leases_run_out
from tests.factories.jobs import make_due, state_and_outcome
from tests.factories.payment_provider import Provider, act_and_hang_up, answer, provider


@pytest.fixture(autouse=True)
def alone() -> Iterator[None]:
    with isolated():
        yield


def ready(made: Job) -> Job:
    sync(job_types())
    return made


def test_a_job_runs_once_for_each_key_and_gets_its_arguments(tenants: tuple[str, str]) -> None:
    ran: list[Any] = []

    @job(same_database=True, owner="billing")
    def refund(work: Work, invoice_id: int, reason: str = "none") -> None:
        ran.append((work.key, work.tenant_id, invoice_id, reason))

    ready(refund)
    answers = [refund.enqueue(tenant=tenants[0], key="refund-7", invoice_id=7).outcome for _ in range(2)]
    assert answers == ["enqueued", "replay"]

    ended = run_one(refund.definition)

    assert ended is not None
    assert ended.ended == ClaimOutcome.COMPLETED
    assert ran == [("refund-7", tenants[0], 7, "none")]
    again = refund.enqueue(tenant=tenants[0], key="refund-7", invoice_id=7)
    assert (again.outcome, again.state, again.outcome_code) == ("replay", "succeeded", "done")


def test_the_same_key_with_other_arguments_is_refused_aloud(tenants: tuple[str, str]) -> None:
    @job(harmless=True, owner="billing")
    def remind(work: Work, day: str) -> None: ...

    ready(remind).enqueue(tenant=tenants[0], key="1", day="monday")
    with pytest.raises(Conflict, match="used with other arguments"):
        remind.enqueue(tenant=tenants[0], key="1", day="friday")


def test_nothing_is_enqueued_if_the_callers_transaction_rolls_back(tenants: tuple[str, str]) -> None:
    @job(harmless=True, owner="billing")
    def remind(work: Work) -> None: ...

    ready(remind)
    with transaction.atomic(using="worker"):
        remind.enqueue(tenant=tenants[0], key="1")
        transaction.set_rollback(True, using="worker")
    assert run_one(remind.definition) is None


def test_jobs_that_follow_use_the_same_key_and_tenant(tenants: tuple[str, str]) -> None:
    @job(harmless=True, owner="billing")
    def second(work: Work) -> None: ...

    @job(same_database=True, owner="billing")
    def first(work: Work) -> None:
        assert second.enqueue(key=work.key).outcome == "enqueued"

    ready(first).enqueue(tenant=tenants[1], key="7")
    assert getattr(run_one(first.definition), "ended", None) == ClaimOutcome.COMPLETED
    ran = run_one(second.definition)
    assert ran is not None
    assert (ran.claim.tenant_id, ran.ended) == (tenants[1], ClaimOutcome.COMPLETED)


def test_without_a_tenant_the_call_is_refused_once_there_are_two(tenants: tuple[str, str], superuser: Any) -> None:
    @job(harmless=True, owner="billing")
    def remind(work: Work) -> None: ...

    ready(remind)
    with pytest.raises(TenantNeeded, match=r"enqueue\(tenant="):
        remind.enqueue(key="1")
    with pytest.raises(UnknownTenant, match="fencewatch tenant add"):
        remind.enqueue(key="1", tenant="nobody")


current_tenant: ContextVar[str] = ContextVar("current_tenant")


def test_an_option_can_name_the_tenant_of_the_caller(tenants: tuple[str, str]) -> None:
    @job(harmless=True, owner="billing")
    def remind(work: Work) -> None: ...

    ready(remind)
    with override_settings(TENANT=f"{__name__}.current_tenant"):
        with pytest.raises(TenantNeeded):
            remind.enqueue(key="1")
        for tenant in tenants:
            current_tenant.set(tenant)
            assert remind.enqueue(key="1").outcome == "enqueued"


def tenant_of_request(request: HttpRequest) -> str:
    return request.headers["X-Customer"]


@pytest.mark.parametrize("is_async", [False, True])
def test_an_option_can_name_the_tenant_by_the_request(tenants: tuple[str, str], is_async: bool) -> None:
    @job(harmless=True, owner="billing")
    def remind(work: Work) -> None: ...

    def view(request: HttpRequest) -> HttpResponse:
        return HttpResponse(remind.enqueue(key="1").outcome)

    async def view_later(request: HttpRequest) -> HttpResponse:
        return HttpResponse((await remind.aenqueue(key="1")).outcome)

    ready(remind)
    answer_to: Any = request_of_jobs(view_later if is_async else view)
    with override_settings(TENANT=f"{__name__}.tenant_of_request"):
        for tenant in tenants:
            request = RequestFactory(headers={"X-Customer": tenant}).get("/")
            answered = (async_to_sync(answer_to) if is_async else answer_to)(request)
            assert answered.content == b"enqueued"
        with pytest.raises(TenantNeeded):
            remind.enqueue(key="2")


@pytest.fixture
def bank() -> Iterator[Provider]:
    with provider() as there:
        yield there


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        ({}, "missing a required argument: 'amount'"),
        ({"amount": "1", "more": 1}, "unexpected keyword argument 'more'"),
        ({"amount": Decimal("1.20")}, r"the argument amount of \w+\.remind \(Decimal\) cannot be sent"),
    ],
)
def test_wrong_arguments_are_refused_before_anything_is_sent(
    tenants: tuple[str, str], arguments: dict[str, Any], sentence: str
) -> None:
    @job(harmless=True, owner="billing")
    def remind(work: Work, amount: str) -> None: ...

    with pytest.raises(BadItem, match=sentence):
        remind.enqueue(tenant=tenants[0], key="1", **arguments)


@pytest.mark.parametrize(
    "call",
    [{"key": ""}, {"key": None}, {"key": "\0"}, {"key": "x" * 1_001}, {"key": "1", "at": datetime(2030, 1, 1)}],  # noqa: DTZ001
)
def test_a_key_or_time_that_cannot_be_stored_is_refused_before_anything_is_sent(call: dict[str, Any]) -> None:
    @job(harmless=True, owner="billing")
    def remind(work: Work) -> None: ...

    with pytest.raises((BadItem, BadIdentifier)):
        remind.enqueue(**call)


def test_an_error_below_a_job_is_not_hidden_when_its_module_is_imported_again(tmp_path: Path) -> None:
    (tmp_path / "half_a_module.py").write_text(
        "from fencewatch import job\n\n\n@job(owner='billing')\ndef fine(work): ...\n\n\n1 / 0\n"
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(tmp_path)
        for _ in range(2):
            with pytest.raises(ZeroDivisionError):
                import_module("half_a_module")


def test_a_contradiction_is_refused_with_the_line_that_mends_it() -> None:
    with pytest.raises(BadJobType, match="same_database and harmless exclude each other"):

        @job(same_database=True, harmless=True, owner="billing")
        def both(work: Work) -> None: ...

    with pytest.raises(BadJobType, match="the argument key needs another name"):

        @job(owner="billing")
        def takes_key(work: Work, key: str) -> None: ...

    with pytest.raises(BadJobType, match="with brackets"):

        @job  # type: ignore[arg-type]
        def bare(work: Work) -> None: ...

    with pytest.raises(BadJobType, match="not a URL"):
        Api("payments.example")
    with pytest.raises(BadJobType, match=r"must contain \{key\}"):
        Api("https://payments.example", look_up="/refunds/")

    with pytest.raises(BadJobType, match="first argument for the Work"):

        @job(owner="billing")
        def takes_nothing() -> None: ...


def test_without_a_word_about_its_target_a_job_runs_at_most_once(tenants: tuple[str, str]) -> None:
    ran: list[int] = []

    @job(owner="billing")
    def send_letter(work: Work) -> None:
        ran.append(1)
        raise ConnectionError("nobody knows whether it was sent")

    ready(send_letter).enqueue(tenant=tenants[0], key="1")
    assert getattr(run_one(send_letter.definition), "ended", None) == ClaimOutcome.PARKED
    assert run_one(send_letter.definition) is None
    assert state_and_outcome(tenants[0], f"{send_letter.definition.name}/1") == ("unknown", "ambiguous:ConnectionError")
    assert ran == [1]


def test_a_lost_answer_of_an_api_is_looked_up_and_pays_once(
    tenants: tuple[str, str], bank: Provider, superuser: Any
) -> None:
    api = Api(bank.url, look_up="/payments/by-key/{key}", read=lambda found: happened("done"))

    @job(api=api, owner="billing")
    def pay_back(work: Work, amount: str) -> Any:
        return work.post("/payments", json={"amount": amount})

    bank.answers.append(act_and_hang_up)
    ready(pay_back).enqueue(tenant=tenants[0], key="7", amount="12.00")

    assert getattr(run_one(pay_back.definition), "ended", None) == ClaimOutcome.COMPLETED
    assert list(bank.effects.values()) == [b'{"amount":"12.00"}']
    assert bank.repeats == 0


def test_the_reference_in_an_answer_or_a_look_up_is_kept(tenants: tuple[str, str], bank: Provider) -> None:
    @job(api=Api(bank.url, look_up="/payments/{key}"), owner="billing")
    def pay_back(work: Work) -> Any:
        return work.post("/payments", json={})

    ready(pay_back)
    paid, found = answer(201, {"id": "re_1"}), answer(200, {"id": "re_2", "status": "paid"})
    for key, answers in {"paid": [paid], "lost": [act_and_hang_up, found]}.items():
        bank.answers += answers
        pay_back.enqueue(tenant=tenants[0], key=key)
        ran = run_one(pay_back.definition)
        assert ran is not None
        assert ran.ended == ClaimOutcome.COMPLETED
        assert protocol.references(ran.claim) == (f"re_{1 if key == 'paid' else 2}",)


def test_what_follows_a_call_runs_also_after_a_lost_answer_or_a_dead_worker(
    tenants: tuple[str, str], bank: Provider, superuser: Any
) -> None:
    after: list[str] = []
    dies = [True]

    @job(api=Api(bank.url, look_up="/payments/{key}"), owner="billing")
    def pay_back(work: Work) -> None:
        answer = work.post("/payments", json={})
        if work.key == "dead" and dies:
            dies.pop()
            raise SystemExit  # as if the process was killed here
        after.append(answer.json()["id"])

    ready(pay_back)
    paid, found = answer(201, {"id": "re_1"}), answer(200, {"id": "re_1", "status": "paid"})
    bank.answers += [act_and_hang_up, found]
    pay_back.enqueue(tenant=tenants[0], key="lost")
    assert getattr(run_one(pay_back.definition), "ended", None) == ClaimOutcome.COMPLETED
    assert after == ["re_1"]

    bank.answers += [paid, found]
    pay_back.enqueue(tenant=tenants[0], key="dead")
    with pytest.raises(SystemExit):
        run_one(pay_back.definition)
    let_leases_run_out(superuser)
    assert getattr(run_one(pay_back.definition), "ended", None) == ClaimOutcome.COMPLETED
    assert after == ["re_1", "re_1"]
    assert [method for method, _ in bank.requests] == ["POST", "GET", "POST", "GET"]


@pytest.mark.parametrize("is_async", [False, True])
def test_an_error_after_the_call_is_no_success_and_calls_nobody_again(
    tenants: tuple[str, str], bank: Provider, superuser: Any, is_async: bool
) -> None:
    def fail(answer: Any) -> None:
        raise ZeroDivisionError

    async def pay_back_later(work: AsyncWork) -> None:
        fail(await work.post("/payments", json={}))

    def pay_back_now(work: Work) -> None:
        fail(work.post("/payments", json={}))

    api = Api(bank.url, look_up="/payments/{key}")
    pay_back = ready(job(api=api, owner="billing", max_attempts=2)(pay_back_later if is_async else pay_back_now))
    bank.answers += [answer(201, {"id": "re_1"}), *[answer(200, {"id": "re_1", "status": "paid"})] * 2]
    pay_back.enqueue(tenant=tenants[0], key="1")

    assert getattr(run_one(pay_back.definition), "ended", None) == ClaimOutcome.RELEASED
    make_due(superuser)
    assert getattr(run_one(pay_back.definition), "ended", None) == ClaimOutcome.RELEASED
    assert state_and_outcome(tenants[0], f"{pay_back.definition.name}/1") == ("unknown", "attempts_used_up")
    assert [method for method, _ in bank.requests] == ["POST", "GET", "GET"]


def test_a_second_call_with_the_same_key_is_refused(tenants: tuple[str, str], bank: Provider) -> None:
    @job(api=Api(bank.url), owner="billing")
    def pay_back(work: Work) -> None:
        for _ in range(2):
            work.post("/payments", json={})

    ready(pay_back).enqueue(tenant=tenants[0], key="1")
    assert getattr(run_one(pay_back.definition), "ended", None) == ClaimOutcome.PARKED
    assert len(bank.requests) == 1


def ends(made: Job) -> ClaimOutcome | None:
    ran = run_one(made.definition)
    return None if ran is None else ran.ended


def test_without_a_look_up_a_lost_call_is_sent_again_under_its_key(
    tenants: tuple[str, str], bank: Provider, superuser: Any
) -> None:
    @job(api=Api(bank.url, remembers_keys=timedelta(hours=1)), owner="billing")
    def pay_back(work: Work) -> Any:
        return work.post("/payments", json={})

    bank.answers += [act_and_hang_up]
    ready(pay_back).enqueue(tenant=tenants[0], key="7")
    assert ends(pay_back) == ClaimOutcome.RELEASED
    make_due(superuser)
    assert ends(pay_back) == ClaimOutcome.COMPLETED
    assert (len(bank.effects), bank.repeats) == (1, 1)


def test_without_a_look_up_nothing_is_sent_again_once_the_key_may_be_forgotten(
    tenants: tuple[str, str], bank: Provider, superuser: Any
) -> None:
    @job(api=Api(bank.url, remembers_keys=timedelta(minutes=10)), owner="billing")
    def pay_back(work: Work) -> Any:
        return work.post("/payments", json={})

    bank.answers += [act_and_hang_up]
    ready(pay_back).enqueue(tenant=tenants[0], key="7")
    assert ends(pay_back) == ClaimOutcome.RELEASED
    make_due(superuser)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET first_effect_at = first_effect_at - interval '10 minutes'")
    assert ends(pay_back) == ClaimOutcome.PARKED
    assert bank.repeats == 0


def test_while_the_look_up_gets_no_answer_the_job_waits_and_then_runs_to_its_end(
    tenants: tuple[str, str], bank: Provider, superuser: Any
) -> None:
    after: list[int] = []

    @job(api=Api(bank.url, look_up="/payments/{key}"), owner="billing")
    def pay_back(work: Work) -> None:
        after.append(work.post("/payments", json={}).status_code)

    down = answer(500)
    bank.answers += [act_and_hang_up, down, down, answer(200, {"id": "re_1", "status": "paid"})]
    ready(pay_back).enqueue(tenant=tenants[0], key="7")
    assert ends(pay_back) == ClaimOutcome.RELEASED
    make_due(superuser)
    assert ends(pay_back) == ClaimOutcome.RELEASED
    make_due(superuser)
    assert ends(pay_back) == ClaimOutcome.COMPLETED
    assert (after, len(bank.effects), bank.repeats) == ([200], 1, 0)


def test_a_found_effect_whose_status_is_not_known_is_left_to_a_person(tenants: tuple[str, str], bank: Provider) -> None:
    @job(api=Api(bank.url, look_up="/payments/{key}"), owner="billing")
    def pay_back(work: Work) -> Any:
        return work.post("/payments", json={})

    bank.answers += [act_and_hang_up, answer(200, {"id": "re_1", "status": "reversed?"})]
    ready(pay_back).enqueue(tenant=tenants[0], key="7")
    assert ends(pay_back) == ClaimOutcome.PARKED


@pytest.mark.filterwarnings("ignore:.*never awaited")
def test_no_function_can_hide_that_its_call_failed(tenants: tuple[str, str], bank: Provider) -> None:
    @job(api=Api(bank.url, look_up="/payments/{key}", remembers_keys=timedelta(hours=1)), owner="billing")
    def hides(work: Work) -> None:
        with suppress(Exception):
            work.post("/payments", json={})

    @job(api=Api(bank.url, look_up="/payments/{key}"), owner="billing")
    async def forgets_to_wait(work: AsyncWork) -> None:
        _ = work.post("/payments", json={})

    ready(hides).enqueue(tenant=tenants[0], key="7")
    bank.answers += [answer(500), answer(404)]
    assert ends(hides) == ClaimOutcome.RELEASED, "the next claim asks again, and then sends it"

    forgets_to_wait.enqueue(tenant=tenants[0], key="7")
    assert ends(forgets_to_wait) == ClaimOutcome.RELEASED
    assert len(bank.requests) == 2


def test_an_argument_may_be_left_out_or_written_out(tenants: tuple[str, str]) -> None:
    @job(harmless=True, owner="billing")
    def remind(work: Work, day: str = "monday") -> None: ...

    ready(remind)
    answers = [remind.enqueue(tenant=tenants[0], key="1", **given).outcome for given in ({}, {"day": "monday"})]
    assert answers == ["enqueued", "replay"]


def test_a_job_cannot_change_the_session_or_the_language_of_the_next_one(tenants: tuple[str, str]) -> None:
    seen: list[tuple[str, str]] = []

    @job(same_database=True, owner="billing")
    def look(work: Work) -> None:
        with connections["worker"].cursor() as cursor:
            cursor.execute("SHOW timezone")
            seen.append((cursor.fetchone()[0], translation.get_language()))
            cursor.execute("SET timezone = 'Asia/Tokyo'")
        translation.activate("pt-br")

    ready(look)
    for key in "12":
        look.enqueue(tenant=tenants[0], key=key)
        assert ends(look) == ClaimOutcome.COMPLETED
    assert seen == [("UTC", "en-gb")] * 2
