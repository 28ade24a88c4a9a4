"""A job that returns its work instead of doing it is run to its end or refused. It never succeeds without a run."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from functools import partial, wraps

import pytest
from asgiref.sync import async_to_sync, sync_to_async

from fencewatch import Terminal, job
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.states import Target
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.api_jobs import pays_async
from tests.factories.items import row
from tests.factories.jobs import define_and_sync, enqueue, run_once
from tests.factories.payment_provider import provider

ran = []


@pytest.fixture(autouse=True)
def _nothing_ran():
    ran.clear()


@pytest.fixture
def bank():
    with provider() as there:
        yield there


@pytest.fixture
def run(tenants):
    def define_and_run(function, **options):
        made = job(owner="billing", name="shop.lazy", **options)(function)
        sync(job_types())
        made.enqueue(tenant=tenants[0], key="1")
        work_until_idle([made.definition], seconds=60, concurrency=2)
        item = row(tenants[0], "shop.lazy/1")
        return item["state"], item["outcome_code"]

    return define_and_run


def decorator(calling):
    return lambda function: wraps(function)(lambda *args, **kwargs: calling(partial(function, *args, **kwargs)))


passing = decorator(lambda call: call())
dropping = decorator(lambda call: call().close())


def in_pool(call):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(call)


def act(*_):
    ran.append("ran")
    return "sent"


async def coroutine(work):
    await asyncio.sleep(0)
    await work.heartbeat(1)
    return act()


async def without_work(work):
    return act()


def generator(work):
    yield "first step"
    return act()


async def async_generator(work):
    yield
    await work.heartbeat(1)
    act()


def yields_coroutine(work):
    yield coroutine(work)


async def returns_generator(work):
    return generator(work)


async def returns_future(work):
    return in_pool(act)


class AsyncCallable:
    async def __call__(self, work):
        return await coroutine(work)


def awaiting(function):
    @wraps(function)
    async def call(work):
        return await function(work)

    return call


def not_awaiting(function):
    @wraps(function)
    async def call(*args, **kwargs):
        function(*args, **kwargs).close()

    return call


RUN = {
    "async decorator": (awaiting(coroutine), "sent"),
    "decorated coroutine": (passing(coroutine), "sent"),
    "two decorators": (passing(passing(coroutine)), "sent"),
    "decorator without wraps": (lambda work: coroutine(work), "sent"),
    "decorator with asyncio.run": (decorator(lambda call: asyncio.run(call()))(without_work), "sent"),
    "async_to_sync": (wraps(without_work)(lambda work: async_to_sync(without_work)(work)), "sent"),
    "sync_to_async": (sync_to_async(act), "sent"),
    "async __call__": (AsyncCallable(), "sent"),
    "generator": (generator, "sent"),
    "decorated generator": (passing(generator), "sent"),
    "async generator": (async_generator, "done"),
    "decorated async generator": (passing(async_generator), "done"),
    "generator of coroutines": (yields_coroutine, "done"),
    "coroutine that returns a generator": (returns_generator, "sent"),
    "list of coroutines": (lambda work: [coroutine(work)], "done"),
    "map": (lambda work: map(act, [1]), "done"),
    "future": (decorator(in_pool)(act), "sent"),
    "coroutine that returns a future": (returns_future, "sent"),
}


@pytest.mark.parametrize(("function", "code"), RUN.values(), ids=RUN)
def test_what_a_job_returns_is_run_to_its_end(run, function, code):
    assert (run(function), ran) == (("succeeded", code), ["ran"])


def test_a_decorated_async_job_sends_its_call_once(shop):
    shop.define(passing(pays_async))
    assert shop.run() == ("succeeded", "done")
    assert len(shop.bank.effects) == 1


@pytest.mark.parametrize("is_async", [False, True])
def test_an_error_of_the_returned_work_decides_the_outcome(run, is_async):
    def refuses(work):
        yield
        raise Terminal("no_address")

    async def refuses_async(work):
        raise Terminal("no_address")

    assert run(passing(refuses_async if is_async else refuses)) == ("failed_terminal", "no_address")


REFUSED = {
    "coroutine dropped by an async decorator": (awaiting(not_awaiting(coroutine)), "without running"),
    "dropped coroutine": (dropping(coroutine), "without running"),
    "dropped generator": (dropping(generator), "without running"),
    "context manager": (contextmanager(generator), "context manager"),
    "async context manager": (asynccontextmanager(async_generator), "context manager"),
}


@pytest.mark.parametrize(("function", "reason"), REFUSED.values(), ids=REFUSED)
def test_a_function_that_did_not_run_is_refused(run, caplog, function, reason):
    assert (run(function, harmless=True, max_attempts=1), ran) == (("failed_terminal", "attempts_used_up"), [])
    assert reason in caplog.text


def test_a_decorator_may_skip_a_coroutine_with_an_outcome_code(run):
    assert run(decorator(lambda call: "skipped")(coroutine)) == ("succeeded", "skipped")


def test_an_async_decorator_may_skip_its_function(run):
    @wraps(coroutine)
    async def skips(work): ...

    assert (run(skips), ran) == (("succeeded", "done"), [])


def test_a_same_database_job_may_be_a_generator(run):
    assert (run(generator, same_database=True), ran) == (("succeeded", "sent"), ["ran"])


def test_a_same_database_job_may_return_no_awaitable(run, caplog):
    assert (run(passing(coroutine), same_database=True, max_attempts=1)[0], ran) == ("failed_terminal", [])
    assert "write it with `def`" in caplog.text


def test_a_sync_job_does_not_succeed_by_an_async_sdk(shop):
    unawaited = without_work(None)
    shop.define(lambda work: work.call_sdk(lambda key: unawaited))
    assert (shop.run()[0], ran) == ("unknown", [])
    unawaited.close()


@pytest.mark.parametrize("function", [without_work, generator])
def test_a_long_form_handler_that_returns_its_work_is_told_why_it_is_refused(tenants, caplog, function):
    made = define_and_sync(Target.E, passing(function), max_attempts=1)
    enqueue(tenants[0], "op-1", job=made)
    run_once(made)
    assert (row(tenants[0], "op-1")["state"], ran) == ("failed_terminal", [])
    assert "has not run" in caplog.text
