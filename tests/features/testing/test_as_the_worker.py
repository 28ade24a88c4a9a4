"""`run_jobs` and the stand-in queue give the answers that the real worker and the real schema give."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from datetime import timedelta
from unittest import mock

import httpx
import pytest
from asgiref.sync import sync_to_async
from django.db import connections, transaction
from django.db.utils import ConnectionHandler
from django.test import override_settings

from fencewatch import Api, InputRefused, Terminal, job
from fencewatch.testing import ScriptedProvider, assert_enqueued, run_jobs
from fencewatch.workitems import protocol
from fencewatch.workitems.conf import options as settings
from fencewatch.workitems.db import stand_in
from fencewatch.workitems.features.testing.queue import queue
from fencewatch.workitems.jobs.cancellation import cancel
from fencewatch.workitems.jobs.http.webhooks import settle
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories.api_jobs import pays, pays_async
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import make_due
from tests.factories.payment_provider import answer, hang_up

pytestmark = pytest.mark.usefixtures("own_job_types")

NO_NETWORK = "fencewatch.workitems.features.testing.running.no_network"
LOST = "lost"
PAID, PENDING = (200, {"id": "re_1", "status": "succeeded"}), (200, {"id": "re_1", "status": "pending"})
FAILED, REFUSED = (200, {"id": "re_1", "status": "failed"}), (422, {})
MISSING, LIMITED, BROKEN, NO_LOGIN = (404, {}), (429, {}), (500, {}), (401, {})
REMEMBERS = {"remembers_keys": timedelta(days=1)}
BY_KEY, BY_REFERENCE = {"look_up": "/payments/{key}", **REMEMBERS}, {"look_up": "/payments/{reference}", **REMEMBERS}
# The options of the Api, and for each attempt the provider's answers.
CALLS = {
    "paid": ({}, [[PAID]]),
    "refused": ({}, [[REFUSED]]),
    "lost, no promise": ({}, [[LOST]]),
    "lost, then paid": (REMEMBERS, [[LOST], [PAID]]),
    "lost, then refused": (REMEMBERS, [[LOST], [REFUSED]]),
    "always broken": (REMEMBERS, [[BROKEN], [BROKEN], [BROKEN], []]),
    "never signed in": ({}, [[NO_LOGIN], [NO_LOGIN], [NO_LOGIN]]),
    "lost, then never signed in": (REMEMBERS, [[LOST], [NO_LOGIN], [NO_LOGIN]]),
    "limited": ({}, [[LIMITED], [LIMITED], [LIMITED], [LIMITED], [PAID]]),
    "lost and found": (BY_KEY, [[LOST, PAID]]),
    "lost and missing": (BY_KEY, [[LOST, MISSING], [MISSING, PAID]]),
    "pending, then paid": (BY_REFERENCE, [[PENDING], [PENDING], [PAID]]),
    "pending, then failed": (BY_REFERENCE, [[PENDING], [FAILED]]),
    "pending, no lookup": ({}, [[PENDING], []]),
}


@contextmanager
def in_a_project_test() -> Iterator[None]:
    connections["shop"] = ConnectionHandler({"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})[
        "default"
    ]
    connections["shop"].alias = "shop"
    try:
        with override_settings(DATABASE="shop"), mock.patch.object(stand_in, "in_test_database", return_value=True):
            yield
    finally:
        connections["shop"].connection.close()
        del connections["shop"]


@pytest.fixture
def compare(bank, superuser, tenants):
    """Take a job through the same steps in both worlds, and return what both answered. A step may be a webhook or a call."""
    tenant = tenants[0]

    def really(made, answers):
        bank.answers += [hang_up if one == LOST else answer(*one) for one in answers]
        superuser.execute("UPDATE rate_limit SET until = clock_timestamp()")
        let_leases_run_out(superuser)
        protocol.sweep()
        make_due(superuser)
        run_one(made.definition)
        assert bank.answers == []
        found = row(tenant, "shop.pay/1")
        return found["state"], found["outcome_code"], found["attempts"]

    def inline(made, answers):
        with ScriptedProvider(made.definition.api) if answers else nullcontext() as provider:
            for one in answers:
                provider.raise_error(httpx.RemoteProtocolError("")) if one == LOST else provider.reply(
                    one[1], status=one[0]
                )
            run_jobs(scheduled=True, raises=False)
        found = queue.find(tenant, "shop.pay/1")
        return found.state, found.outcome_code, found.attempts

    def follow(made, steps, run):
        seen = [made.enqueue(key="1", tenant=tenant).outcome]
        for step in steps:
            if isinstance(step, dict):
                seen.append(made.settle(tenant=tenant, **step))
            else:
                seen.append(step(made, tenant) if callable(step) else run(made, step))
        again = made.enqueue(key="1", tenant=tenant)
        return [*seen, (again.outcome, again.state, again.outcome_code)]

    def both(function, steps, **options):
        made = job(name="shop.pay", owner="billing", **options)(function)
        sync(job_types())
        real = follow(made, steps, really)
        with in_a_project_test():
            assert follow(made, steps, inline) == real
        return real

    return both


@pytest.mark.parametrize("case", CALLS)
def test_a_call_to_a_provider(compare, bank, case):
    options, steps = CALLS[case]
    compare(pays, steps, api=Api(bank.url, **options), max_attempts=3)


@pytest.mark.parametrize("case", ["lost and found", "pending, then paid"])
def test_a_call_of_an_async_job(compare, bank, case):
    options, steps = CALLS[case]
    assert compare(pays_async, steps, api=Api(bank.url, **options))[-1] == ("replay", "succeeded", "done")


@pytest.mark.parametrize("options", [{}, {"same_database": True, "max_attempts": 2}], ids=["once", "same database"])
@pytest.mark.parametrize("error", [ValueError(), ImportError(), Terminal("no_stock"), InputRefused("odd")], ids=repr)
def test_a_job_that_raises(compare, options, error):
    def raises(work):
        raise error

    compare(raises, [[], [], []], **options)


def webhook(result, **names):
    return {"result": result, **names}


@pytest.mark.parametrize(
    "steps",
    [
        [
            *(webhook("succeeded", key="1"), webhook("succeeded", key="2"), [PENDING]),
            *(webhook("failed", key="1", reference="re_2"), webhook("succeeded", reference="re_1")),
            *(webhook("succeeded", key="1"), webhook("failed", key="1")),
        ],
        [webhook("failed", reference="re_1", code="declined"), [PENDING]],
        [webhook("failed", reference="re_1"), webhook("succeeded", reference="re_1"), [PENDING]],
        [[LOST], webhook("succeeded", key="1", reference="re_1"), webhook("succeeded", reference="re_1")],
    ],
    ids=["pending", "early", "early and contradicted", "unknown"],
)
def test_webhooks(compare, bank, steps):
    compare(pays, steps, api=Api(bank.url))


@pytest.mark.parametrize("is_async", [False, True], ids=["sync", "async"])
@pytest.mark.parametrize("status", ["succeeded", "pending", "failed"])
@pytest.mark.parametrize("result", ["succeeded", "failed"])
@pytest.mark.parametrize(("moment", "by"), [("call", "key"), ("call", "reference"), ("rest", "key")])
def test_a_webhook_during_the_job(compare, bank, tenants, moment, by, result, status, is_async):
    def reach(now):
        seen.append(now)
        if now == moment:
            names = {"key": "1"} if by == "key" else {"reference": "re_1"}
            seen.append(settle(["shop.pay"], result, **{"key": None, "reference": None, **names}, **given))

    def call(key):
        reach("call")
        return httpx.Response(200, json={"id": "re_1", "status": status}, request=httpx.Request("POST", bank.url))

    def pays(work):
        work.call_sdk(call)
        reach("rest")

    async def pays_async(work):
        await work.call_sdk(sync_to_async(call))
        await sync_to_async(reach)("rest")

    seen, given, api = [], {"tenant": tenants[0], "code": None}, Api(bank.url)
    with mock.patch("fencewatch.workitems.features.testing.claim.require_script"), mock.patch(NO_NETWORK, nullcontext):
        compare(pays_async if is_async else pays, [[]], api=api, only_through_work=True)
    assert seen[: len(seen) // 2] == seen[len(seen) // 2 :]
    assert seen[0] == "call"


def cancels(made, tenant):
    return [made.cancel(key=key, tenant=tenant) for key in ("1", "1", "2")]


def cancels_and_rolls_back(made, tenant):
    with transaction.atomic(using=settings.DATABASE):
        result = made.cancel(key="1", tenant=tenant)
        transaction.set_rollback(True, using=settings.DATABASE)
    return result


@pytest.mark.parametrize(
    ("before", "outcome"),
    [
        ([], "applied"),
        ([cancels_and_rolls_back], "applied"),
        ([[LIMITED]], "applied"),
        ([[NO_LOGIN]], "applied"),
        *(([[reply]], "too_late") for reply in (PAID, REFUSED, PENDING, LOST)),
    ],
    ids=["queued", "rolled back", "limited", "not signed in", "paid", "refused", "pending", "lost"],
)
def test_cancelling_a_call_to_a_provider(compare, bank, before, outcome):
    assert compare(pays, [*before, cancels], api=Api(bank.url))[-2][0].outcome == outcome


@pytest.mark.parametrize("options", [{}, {"same_database": True}, {"harmless": True}], ids=str)
@pytest.mark.parametrize("error", [ValueError(), ImportError(), Terminal("cancelled"), InputRefused("odd")], ids=repr)
def test_cancelling_a_job_that_has_raised(compare, options, error):
    def raises(work):
        raise error

    compare(raises, [[], cancels], **options)


def test_a_job_that_cancels_itself_comes_too_late(compare, tenants):
    def regrets(work):
        seen.append(cancel(["shop.pay"], key="1", tenant=tenants[0]))

    seen = []
    compare(regrets, [[]], same_database=True)
    assert [(one.outcome, one.state) for one in seen] == [("too_late", "claimed")] * 2


def test_the_stand_in_queue_keeps_priorities_and_runs_the_highest_first(database):
    @job(owner="shop", name="mail", harmless=True, priority=7)
    def mail(work):
        pass

    with in_a_project_test():
        mail.using(priority=-1).enqueue(key="low")
        mail.enqueue(key="usual")
        mail.using(priority=9).enqueue(key="high")
        assert mail.using(priority=100).enqueue(key="low").outcome == "replay"
        assert assert_enqueued(mail, priority=-1).key == "low"
        assert [(one.key, one.priority) for one in run_jobs()] == [("high", 9), ("usual", 7), ("low", -1)]
        protocol.enqueue(tenant_id="t", operation_id="named", payload_hash=bytes(32), payload_ref="r", job_type="mail")
        assert assert_enqueued(mail, key="named").priority == 7
