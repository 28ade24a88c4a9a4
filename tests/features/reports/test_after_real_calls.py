"""A worker loses replies, and a report of what the mock really did settles those items on the pages."""

import datetime
import json
import runpy
from uuid import UUID

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs.registration import job_type_table
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker import reconciler
from fencewatch.workitems.worker.runner import run_one
from tests.factories import batches
from tests.factories.api_jobs import Shop, acts_and_answers
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import make_due
from tests.factories.lossy_proxy import Fate
from tests.factories.page_forms import text
from tests.factories.payment_provider import act_and_hang_up, provider
from tests.factories.people import add_person, signed_in
from tests.factories.provider_files import findings_by_operation
from tests.factories.report_formats import entry, own_code, statement, transaction
from tests.factories.report_pages import compare, report_of, send
from tests.fixtures.stripe_mock import SECRET_KEY

PAID = acts_and_answers(201, {"status": "succeeded"})


def pays_out(work):
    work.post("/payments", json={"reference": work.identity_key.replace("-", "")})


class Operator:
    """Somebody who sends a report, and changes in the form only what a test names."""

    def __init__(self, superuser, tenant):
        self.superuser, self.tenant = superuser, tenant
        self.person = add_person("ada", tenant)
        self.client, self.page = signed_in(self.person), None

    def findings(self, job, file, **changed):
        """The finding for each unknown item, by its enqueue key."""
        self.page = compare(self.client, send(self.client, file, type=job.definition.name), **changed)
        assert "What the file proves" in text(self.page), text(self.page)
        found = findings_by_operation(self.superuser, report_of(self.page))
        return {operation.rpartition("/")[2]: finding for operation, finding in found.items()}

    def record(self):
        """Record the last report's verdicts. Returns the state of each item, by its enqueue key."""
        self.superuser.execute("UPDATE job_type SET settle_seconds = 0")
        address = self.client.post(f"/reports/{report_of(self.page)}/verdicts/")["Location"]
        batches.start(self.person, batch := UUID(address.split("/")[-2]))
        assert batches.decide(add_person("bo", self.tenant), "agree_to_batch", batch).outcome == "applied"
        for _ in range(3):  # a job type with a lookup is asked before a verdict is recorded
            batches.run(2, superuser=self.superuser)
            reconciler.reconcile_waiting(job_types(), seconds=60)
        states = self.superuser.execute("SELECT operation_id, state FROM work_item")
        return {operation.rpartition("/")[2]: state for operation, state in states}


@pytest.fixture
def ada(superuser, tenants):
    return Operator(superuser, tenants[0])


@pytest.fixture
def shop(superuser, tenants, own_job_types):
    with provider() as bank:
        yield Shop(bank, superuser, tenants[0])


def pay_out(shop, *answers):
    """Run the items 1, 2 … while the bank answers so. Returns the reference that the bank got for each."""
    shop.define(pays_out)
    for number, answering in enumerate(answers, start=1):
        shop.enqueue(str(number))
        state, _ = shop.run(answering, key=str(number))
        assert state == ("succeeded" if answering is PAID else "unknown")
    return [json.loads(body)["reference"] for body in shop.bank.effects.values()]


def today():
    return datetime.datetime.now(datetime.UTC).date().isoformat()


def test_a_payout_that_came_back_under_a_banks_own_code_has_not_happened(ada, shop):
    (reference,) = pay_out(shop, act_and_hang_up)
    back = entry(transaction(reference), direction="CRDT", day=today(), more=own_code("NRTI+159"))
    assert ada.findings(shop.job, statement(back)) == {"1": "no_meaning"}
    assert "Not known: NRTI+159" in text(ada.page)
    assert "Prepare" not in text(ada.page)
    assert (shop.stands()[0], shop.methods, len(shop.bank.effects)) == ("unknown", ["POST"], 1)


def test_a_key_without_hyphens_is_found_in_whichever_reference_holds_it(ada, shop):
    one, two, three, four = pay_out(shop, PAID, act_and_hang_up, act_and_hang_up, PAID)
    references = (
        f"<EndToEndId>{one}</EndToEndId>",
        f"<PmtInfId>{two.upper()}</PmtInfId><EndToEndId>NOTPROVIDED</EndToEndId>",
        f"<Prtry><Tp>Run</Tp><Ref>7</Ref></Prtry><Prtry><Tp>Own</Tp><Ref>{three}</Ref></Prtry>",
        f"<InstrId>{four}</InstrId>",
    )
    entries = [
        entry(f"<TxDtls><Refs>{each}</Refs></TxDtls>", day=today(), more=own_code("NTRF+116")) for each in references
    ]
    assert ada.findings(shop.job, statement(*entries)) == {"2": "happened", "3": "happened"}
    assert ada.record() == dict.fromkeys("1234", "succeeded")
    assert (shop.methods, len(shop.bank.effects)) == (["POST"] * 4, 4)


def test_a_booked_line_of_an_open_banking_list_has_happened_and_a_pending_one_has_not_yet(ada, shop):
    *booked, pending = (
        {"endToEndId": reference, "valueDate": today(), "transactionAmount": {"amount": "-5.00", "currency": "EUR"}}
        for reference in pay_out(shop, PAID, PAID, act_and_hang_up, act_and_hang_up)
    )
    file = json.dumps({"balances": [], "transactions": {"booked": booked, "pending": [pending]}}).encode()
    assert ada.findings(shop.job, file) == {"3": "happened", "4": "no_meaning"}
    assert ada.record() == {"1": "succeeded", "2": "succeeded", "3": "succeeded", "4": "unknown"}
    assert (shop.methods, len(shop.bank.effects)) == (["POST"] * 4, 4)


def test_stripes_list_of_refunds_settles_a_refund_whose_replies_were_lost(
    ada, stripe_mock, stripe_proxy, superuser, own_job_types, monkeypatch
):
    monkeypatch.setenv("STRIPE_URL", stripe_proxy.url)
    monkeypatch.setenv("STRIPE_SECRET_KEY", SECRET_KEY)
    defined = runpy.run_module("tests.jobs.providers.stripe_jobs")

    @defined["at_stripe"]
    def pay_back(work, charge, cents):
        work.post("/v1/refunds", data={"charge": charge, "amount": cents, "metadata": {"key": work.identity_key}})

    job_type_table.sync(job_types())
    charge = stripe_mock.charge()  # it is in the keys, because tests share the mock
    for name, fates in (("answered", []), ("lost", [Fate.REPLY_LOST] * 20)):
        stripe_proxy.plan += fates
        pay_back.enqueue(tenant=ada.tenant, key=f"{name}-{charge}", charge=charge, cents=100)
        while run_one(pay_back.definition) is not None:
            let_leases_run_out(superuser)
            protocol.sweep(limit=1, using="keeper")
            make_due(superuser)
    listed = stripe_mock.client.get("/v1/refunds", params={"charge": charge}).content
    assert ada.findings(pay_back, listed) == {f"lost-{charge}": "happened"}
    assert set(ada.record().values()) == {"succeeded"}
    assert len(stripe_mock.refunds(charge)) == 2
