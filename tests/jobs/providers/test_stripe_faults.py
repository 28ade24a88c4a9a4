"""Single faults at a Stripe that others wrote, by Stripe's own SDK and by `work.post`."""

import runpy
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from django.core.management import call_command
from django.db import connections
from psycopg import sql

from fencewatch.workitems import protocol
from fencewatch.workitems.db.guards.role_script import script
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.jobs import Job
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import make_due
from tests.factories.lossy_proxy import Fate, LossyProxy
from tests.fixtures.cluster import PASSWORDS, TEMPLATE, TENANTS, Cluster, point_aliases_at
from tests.fixtures.stripe_mock import SECRET_KEY, StripeMock

TENANT = next(iter(TENANTS))
REFUNDS = pytest.mark.parametrize("way", ["by_post", "by_sdk", "by_async_sdk"])
CHARGES = pytest.mark.parametrize("way", ["charge_by_post", "charge_by_sdk"])


@pytest.fixture
def jobs(stripe_proxy: LossyProxy, database: Any, own_job_types: None, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setenv("STRIPE_URL", stripe_proxy.url)
    monkeypatch.setenv("STRIPE_SECRET_KEY", SECRET_KEY)
    defined = runpy.run_module("tests.jobs.providers.stripe_jobs")
    job_type_table.sync(job_types())
    return defined


@pytest.fixture
def charge(stripe_mock: StripeMock) -> str:
    return stripe_mock.charge()


def enqueue(job: Job, **arguments: Any) -> None:
    """The key names the test's own charge. The tests share the mock, and their databases have the same namespace."""
    (body,) = arguments.values()
    job.enqueue(tenant=TENANT, key=body.get("charge") or body["description"], **arguments)


def run(job: Job, superuser: Any, **arguments: Any) -> tuple[str, str]:
    """Enqueue an item, and claim it for as long as a worker would. Returns its state and outcome code."""
    enqueue(job, **arguments)
    return run_on(job, superuser)


def run_on(job: Job, superuser: Any) -> tuple[str, str]:
    while run_one(job.definition) is not None:
        let_leases_run_out(superuser)
        protocol.sweep(limit=1, using="keeper")
        make_due(superuser)
    ((state, code),) = superuser.execute("SELECT state, outcome_code FROM work_item")
    return state, code


def charge_with(*tokens: str) -> dict[str, Any]:
    """A charge that takes the next token each time the mock acts on it. The mock knows a chain by its whole text."""
    mark = secrets.token_hex(8)
    return {"amount": 100, "currency": "eur", "source": "|".join([*tokens, mark]), "description": mark}


def charges_like(charge: dict[str, Any], stripe_mock: StripeMock) -> list[str]:
    return [one["status"] for one in stripe_mock.all_of("/v1/charges") if one["description"] == charge["description"]]


@REFUNDS
def test_a_lost_request_and_a_lost_reply_end_with_one_refund_and_its_id(
    way: str, jobs: Any, charge: str, stripe_mock: StripeMock, stripe_proxy: LossyProxy, superuser: Any
) -> None:
    stripe_proxy.plan += [Fate.REQUEST_LOST, Fate.REPLY_LOST]

    assert run(jobs[way], superuser, refund={"charge": charge, "amount": 100})[0] == "succeeded"

    (refund,) = stripe_mock.refunds(charge)
    assert [call.status for call in stripe_proxy.calls] == [None, 200, 200]
    assert superuser.execute("SELECT reference FROM provider_reference").fetchall() == [(refund["id"],)]


def test_a_bare_sdk_call_whose_reply_is_lost_is_unknown_and_not_made_again(
    jobs: Any, charge: str, stripe_mock: StripeMock, stripe_proxy: LossyProxy, superuser: Any
) -> None:
    stripe_proxy.plan += [Fate.REPLY_LOST] * 10

    assert run(jobs["by_bare_sdk"], superuser, refund={"charge": charge, "amount": 100})[0] == "unknown"

    assert (len(stripe_proxy.calls), len(stripe_mock.refunds(charge))) == (1, 1)


@REFUNDS
@pytest.mark.parametrize("lost", [[], [Fate.REPLY_LOST]], ids=["at once", "replayed"])
def test_a_refund_above_its_charge_fails(
    way: str, lost: list[Fate], jobs: Any, stripe_mock: StripeMock, stripe_proxy: LossyProxy, superuser: Any
) -> None:
    charge = stripe_mock.charge(cents=50)
    stripe_proxy.plan += lost

    assert run(jobs[way], superuser, refund={"charge": charge, "amount": 100})[0] == "failed_terminal"

    assert [call.status for call in stripe_proxy.calls] == [400] * (len(lost) + 1)
    assert stripe_mock.refunds(charge) == []


@CHARGES
def test_a_declined_card_fails(way: str, jobs: Any, stripe_mock: StripeMock, superuser: Any) -> None:
    charge = charge_with("tok_chargeDeclined")

    assert run(jobs[way], superuser, charge=charge)[0] == "failed_terminal"

    assert charges_like(charge, stripe_mock) == ["failed"]


@CHARGES
def test_a_500_that_stripe_keeps_under_the_key_is_unknown(
    way: str, jobs: Any, stripe_mock: StripeMock, stripe_proxy: LossyProxy, superuser: Any
) -> None:
    """Stripe may have acted before its error. Under another key this charge would succeed."""
    charge = charge_with("tok_500", "tok_visa")

    assert run(jobs[way], superuser, charge=charge)[0] == "unknown"

    assert len({(call.key, call.status) for call in stripe_proxy.calls}) == 1
    assert stripe_proxy.calls[0].status == 500
    assert charges_like(charge, stripe_mock) == []


@CHARGES
@pytest.mark.parametrize(("token", "state"), [("tok_visa", "succeeded"), ("tok_chargeDeclined", "failed_terminal")])
def test_a_429_pauses_the_job_type_and_costs_no_attempt_and_leaves_no_doubt(
    way: str, token: str, state: str, jobs: Any, stripe_proxy: LossyProxy, superuser: Any
) -> None:
    job = jobs[way]
    enqueue(job, charge=charge_with("tok_429", token))

    assert run_one(job.definition) is not None
    spent = superuser.execute("SELECT state, outcome_code, attempts - unspent_attempts FROM work_item")
    assert spent.fetchall() == [("queued", "away:rate_limited", 0)]
    superuser.execute("UPDATE rate_limit SET until = until + interval '10 minutes'")
    make_due(superuser)
    assert run_one(job.definition) is None

    superuser.execute("DELETE FROM rate_limit")
    assert run_on(job, superuser)[0] == state
    assert [call.status for call in stripe_proxy.calls] == [429, 200 if state == "succeeded" else 402]


@REFUNDS
def test_a_key_that_stripe_knows_with_other_parameters_is_unknown(
    way: str, jobs: Any, charge: str, stripe_mock: StripeMock, stripe_proxy: LossyProxy, superuser: Any
) -> None:
    """An earlier call under this key has refunded, and the database has lost its trace. The 400 is no refusal."""
    enqueue(jobs[way], refund={"charge": charge, "amount": 100})
    ((key,),) = superuser.execute("SELECT idempotency_key::text FROM work_item")
    stripe_mock.client.post("/v1/refunds", data={"charge": charge, "amount": 99}, headers={"Idempotency-Key": key})

    assert run_on(jobs[way], superuser)[0] == "unknown"

    (call,) = stripe_proxy.calls
    assert (call.key, call.status) == (key, 400)
    assert b"idempotency_error" in call.reply
    assert len(stripe_mock.refunds(charge)) == 1


@contextmanager
def another_installation(cluster: Cluster) -> Iterator[Any]:
    """A database that is set up from nothing, since a copy would be the same installation. Gives its superuser."""
    name = f"fencewatch_other_{secrets.token_hex(4)}"
    cluster.dba.execute(sql.SQL("CREATE DATABASE {} TEMPLATE template0 ENCODING 'UTF8'").format(sql.Identifier(name)))
    try:
        with cluster.connect(database=name) as superuser:
            superuser.execute(script(passwords=PASSWORDS, iterations=1).encode())
            point_aliases_at(name)
            call_command("migrate", verbosity=0, interactive=False)
            add_tenant(tenant_id=TENANT)
            job_type_table.forget()
            job_type_table.sync(job_types())
            yield superuser
    finally:
        connections.close_all()
        point_aliases_at(TEMPLATE)
        cluster.dba.execute(sql.SQL("DROP DATABASE {} WITH (FORCE)").format(sql.Identifier(name)))


def test_two_installations_with_one_account_do_not_share_keys(
    jobs: Any, charge: str, stripe_mock: StripeMock, superuser: Any, cluster: Cluster
) -> None:
    """Job, tenant, key and arguments are all the same."""
    refund = {"charge": charge, "amount": 100}

    assert run(jobs["by_sdk"], superuser, refund=refund)[0] == "succeeded"
    with another_installation(cluster) as other:
        assert run(jobs["by_sdk"], other, refund=refund)[0] == "succeeded"

    assert len(stripe_mock.refunds(charge)) == 2
