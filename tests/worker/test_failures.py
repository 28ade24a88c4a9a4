"""Each item that needs a person is logged once at ERROR, with the job's own exception."""

import logging

import pytest

from fencewatch import InputRefused, Terminal, job
from fencewatch.workitems import protocol
from fencewatch.workitems.features.project.logs import ToProject
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker import tasks
from fencewatch.workitems.worker.runner import work_until_idle
from tests.factories.api_jobs import DAY, Shop
from tests.factories.items import claim_one, let_leases_run_out
from tests.factories.jobs import define_and_sync, enqueue
from tests.factories.payment_provider import act_and_hang_up, provider

pytestmark = pytest.mark.usefixtures("own_job_types")


def errors(caplog):
    found = [record for record in caplog.records if record.levelno >= logging.ERROR]
    return [(record.getMessage(), record.exc_info[0] if record.exc_info else None) for record in found]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("options", "raised", "ending"),
    [
        ({}, ZeroDivisionError(), "is unknown (ambiguous:ZeroDivisionError)"),
        ({}, Terminal("no_address"), "failed (no_address)"),
        ({"harmless": True, "max_attempts": 3, "backoff": 0}, KeyError(), "failed (attempts_used_up)"),
        ({"harmless": True}, InputRefused(path="/", rule="odd"), "is quarantined (handler_refused)"),
    ],
)
def test_a_bad_end_is_one_error_with_its_exception(tenants, caplog, is_async, options, raised, ending):
    def fails(work):
        raise raised

    async def fails_async(work):
        raise raised

    made = job(owner="billing", name="shop.mail", **options)(fails_async if is_async else fails)
    sync(job_types())
    item = show(made.enqueue(tenant=tenants[0], key="1").op_digest)
    for _ in range(3):
        work_until_idle([made.definition], seconds=60, concurrency=2)
    assert errors(caplog) == [(f"{item} of shop.mail {ending}", type(raised))]


def test_an_attempt_that_is_retried_is_no_error(tenants, caplog):
    made = job(owner="billing", name="shop.book", same_database=True, backoff=3600)(lambda work: 1 / 0)
    sync(job_types())
    made.enqueue(tenant=tenants[0], key="1")
    assert work_until_idle([made.definition], seconds=60) == {"released": 1}
    assert ("ZeroDivisionError" in caplog.text, errors(caplog)) == (True, [])


def test_an_async_handler_without_a_stamp_is_an_error(tenants, caplog):
    async def forgets(work):
        return "sent"

    enqueue(tenants[0], job=(made := define_and_sync(Target.D, forgets)))
    work_until_idle([made], seconds=60, concurrency=2)
    ((message, _),) = errors(caplog)
    assert message.endswith("is unknown (returned_without_begin)")


def test_of_attempts_in_doubt_only_the_last_is_an_error(tenants, superuser, caplog):
    with provider() as bank:
        shop = Shop(bank, superuser, tenants[0])
        shop.define(remembers_keys=DAY, options={"max_attempts": 2})
        assert (shop.run(act_and_hang_up)[0], errors(caplog)) == ("queued", [])
        assert shop.run(act_and_hang_up)[0] == "unknown"
    ((message, kind),) = errors(caplog)
    assert (message.endswith("(attempts_used_up)"), kind.__name__) == (True, "RemoteProtocolError")


def test_the_sweep_reports_the_item_of_a_dead_worker(tenants, superuser, caplog):
    enqueue(tenants[0], job=(made := define_and_sync(Target.D)))
    protocol.begin(claim := claim_one("dead", job_type=made.name))
    let_leases_run_out(superuser)
    tasks.sweep()
    ((message, _),) = errors(caplog)
    assert f"unknown: {show(claim.op_digest)}" in message


def test_a_repeated_error_reaches_the_project_once_even_after_a_broken_handler(monkeypatch):
    monkeypatch.setattr(logging, "raiseExceptions", False)
    got, broken, working = [], logging.Handler(), logging.Handler()  # `emit` raises NotImplementedError
    working.emit = lambda record: got.append(record.getMessage())
    handler = ToProject([broken, working])
    for message in ("one", "two", "one"):
        handler.handle(logging.makeLogRecord({"msg": message, "levelno": logging.ERROR}))
    assert got == ["one", "two"]
