"""Ten operations of each provider, written from its specification and not from its preset's table.

None has a second effect, and none ends in a state that is not true, whether or not its first reply is lost.
"""

import runpy
from dataclasses import replace
from importlib.util import find_spec
from typing import Any

from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import make_due
from tests.factories.provider_stories import LOST, Story, Teller
from tests.factories.replies_server import Reply, serving

# The states in which a story may end, with spaces between them.
DONE, FAILED, OPEN = "succeeded", "failed_terminal", "queued unknown"
NOT_FAILED, NOT_DONE = f"{DONE} {OPEN}", f"{FAILED} {OPEN}"
EUROS = {"currency": "EUR", "value": 1200}


def told(provider: str, path: str, make: Any, ends: dict[str, str], at: str = "", code: int = 200, **more: Any) -> Any:
    """A story for each line of statuses in `ends`. The call's reply has the first status, and lookups the others."""
    stories = {}
    for statuses, end in ends.items():
        first, *later = map(make, statuses.split())
        story = Story(provider, f"POST {path}", [Reply(code, first)], (end, ""), at, later or [first], **more)
        stories[f"{provider} {path.replace('/', ' ').strip()}: {code} {statuses}"] = story
    return stories


def at_stripe(path: str, kind: str, own: str, ends: dict[str, str], fields: Any = None, **more: Any) -> Any:
    def make(status: str) -> dict[str, Any]:
        return {"id": own.rpartition("/")[2], "object": kind, **(fields(status) if fields else {"status": status})}

    return told("stripe", path, make, ends, own, **more)


def at_adyen(path: str, name: str, ends: dict[str, str], code: int = 200, **fields: Any) -> Any:
    takes_key = path != "/balanceTransfer"  # its specification lists none
    return told("adyen", path, lambda status: {**fields, name: status}, ends, code=code, takes_key=takes_key)


def link(path: str, relation: str = "self") -> dict[str, Any]:
    return {"links": [{"href": f"https://api-m.paypal.com{path}", "rel": relation, "method": "GET"}]}


def reader(status: str) -> dict[str, Any]:
    return {"status": "online", "action": {"type": "refund_payment", "status": status, "failure_code": None}}


def debit(step: str) -> dict[str, Any]:
    steps = dict.fromkeys(("queued", step))
    return {"amount": EUROS, "transfer_history": [{"id": one, "type": f"bank_debit_{one}"} for one in steps]}


def referenced(status: str) -> dict[str, Any]:
    return {"item_id": "R#", "reference_id": "C#", "processing_state": {"status": status}}


def referenced_batch(statuses: str) -> dict[str, Any]:
    items = [referenced(status) for status in statuses.split("+") if status != "accepted"]
    return {**({"referenced_payouts": items} if items else {}), **link("/v1/payments/referenced-payouts/B#")}


def unclaimed(status: str) -> dict[str, Any]:
    why = {"name": "RECEIVER_UNREGISTERED", "message": "Receiver is unregistered"}
    return {"payout_item_id": "I#", "payout_batch_id": "B#", "transaction_status": status, "errors": why}


def executed(state: str) -> dict[str, Any]:
    sale = {"sale": {"id": "S#", "state": state}}
    return {"id": "PAY#", "intent": "sale", "state": "approved", "transactions": [{"related_resources": [sale]}]}


def donation(statuses: str) -> dict[str, Any]:
    status, result = statuses.split("+")
    return {"id": "D#", "status": status, "payment": {"pspReference": "PSP#", "resultCode": result}}


STRIPE = {
    **at_stripe(
        *("/v1/topups", "topup", "/v1/topups/tu_#"),
        {"pending": OPEN, "pending succeeded": DONE, "pending failed": FAILED, "pending reversed": NOT_DONE},
    ),
    **at_stripe(
        *("/v1/payouts/po_first#/reverse", "payout", "/v1/payouts/po_#"),
        {"pending in_transit": OPEN, "pending in_transit paid": DONE, "pending failed": FAILED},
        account={"Stripe-Account": "acct_seller"},
    ),
    **at_stripe(
        *("/v1/payment_intents/pi_#/increment_authorization", "payment_intent", "/v1/payment_intents/pi_#"),
        {"requires_capture": DONE},
    ),
    **at_stripe(
        *("/v1/terminal/readers/tmr_#/refund_payment", "terminal.reader", "/v1/terminal/readers/tmr_#"),
        {"in_progress": OPEN, "in_progress failed": NOT_DONE, "in_progress succeeded": NOT_FAILED},
        reader,
    ),
    **at_stripe(
        *("/v1/treasury/outbound_payments", "treasury.outbound_payment", "/v1/treasury/outbound_payments/obp_#"),
        {"processing": OPEN, "processing posted": DONE, "processing failed": FAILED, "processing returned": FAILED},
    ),
    **at_stripe(
        "/v2/money_management/inbound_transfers",
        *("v2.money_management.inbound_transfer", "/v2/money_management/inbound_transfers/ibt_#"),
        {"queued processing": OPEN, "queued succeeded": DONE, "queued failed": FAILED, "queued returned": FAILED},
        debit,
    ),
    **at_stripe(
        "/v2/money_management/outbound_payments/obp_#/cancel",
        *("v2.money_management.outbound_payment", "/v2/money_management/outbound_payments/obp_#"),
        {"canceled": DONE},
    ),
    **at_stripe("/v1/disputes/du_#/close", "dispute", "/v1/disputes/du_#", {"lost": DONE, "warning_closed": DONE}),
    **at_stripe("/v1/credit_notes", "credit_note", "/v1/credit_notes/cn_#", {"issued": DONE}),
    **at_stripe(
        *("/v1/climate/orders", "climate.order", "/v1/climate/orders/climorder_#"),
        {"confirmed": DONE, "awaiting_funds": OPEN, "awaiting_funds confirmed": DONE, "open canceled": FAILED},
    ),
}

HOLD, PLAN, REFERENCED = "/v2/payments/authorizations/A#", "/v1/billing/subscriptions/I-#", "/v1/payments/referenced"
PAYPAL = {
    **told(
        *("paypal", f"{REFERENCED}-payouts-items", referenced),
        {"SUCCESS": DONE, "PENDING": OPEN, "PROCESSING SUCCESS": DONE, "PENDING FAILED": FAILED, "FAILED": FAILED},
        f"{REFERENCED}-payouts-items/R#",
    ),
    **told(
        *("paypal", f"{REFERENCED}-payouts", referenced_batch),
        {"SUCCESS+SUCCESS": DONE, "SUCCESS+FAILED": OPEN, "SUCCESS+PENDING": OPEN, "FAILED+FAILED": NOT_DONE},
        f"{REFERENCED}-payouts/B#",
    ),
    **told(
        *("paypal", f"{REFERENCED}-payouts", referenced_batch),
        {"accepted SUCCESS": NOT_FAILED, "accepted FAILED": NOT_DONE},
        *(f"{REFERENCED}-payouts/B#", 202),
    ),
    **told("paypal", "/v1/payments/payouts-item/I#/cancel", unclaimed, {"RETURNED": DONE}, takes_key=False),
    **told(
        *("paypal", "/v1/payments/payment/PAY#/execute", executed),
        {"completed": DONE, "pending": OPEN, "pending completed": DONE, "pending denied": FAILED},
        "/v1/payments/payment/PAY#",
    ),
    **told(
        *("paypal", "/v1/payments/sale/S#/refund", lambda state: {"id": "F#", "sale_id": "S#", "state": state}),
        {"completed": DONE, "pending": OPEN, "pending completed": DONE, "pending failed": FAILED},
        *("/v1/payments/refund/F#", 201),
    ),
    **told(
        *("paypal", f"{HOLD}/reauthorize", lambda status: {"id": "N#", "status": status}),
        {"CREATED": DONE, "PENDING": OPEN, "PENDING CREATED": DONE, "PENDING DENIED": FAILED, "DENIED": FAILED},
        *("/v2/payments/authorizations/N#", 201),
    ),
    **told("paypal", f"{HOLD}/void", lambda status: {"id": "A#", "status": status}, {"VOIDED": DONE}, HOLD),
    **told("paypal", f"{HOLD}/void", lambda _: "", {"empty": DONE}, code=204),
    **told("paypal", f"{PLAN}/capture", lambda _: "", {"empty": OPEN}, code=202),
    **told(
        *("paypal", f"{PLAN}/capture", lambda status: {"id": "T#", "status": status}),
        {"COMPLETED": DONE, "PENDING": OPEN, "DECLINED": FAILED},
    ),
    **told(
        *("paypal", f"{PLAN}/revise", lambda relation: {"plan_id": "P#", "quantity": "2", **link(PLAN, relation)}),
        {"approve": OPEN, "self": DONE},
        takes_key=False,
    ),
    **told(
        *("paypal", "/v1/customer/disputes/D#/accept-claim", lambda rel: link("/v1/customer/disputes/D#", rel)),
        {"self": DONE},
        takes_key=False,
    ),
}

ADYEN = {
    **told(
        *("adyen", "/donations", donation),
        {"completed+Authorised": DONE, "pending+Received": OPEN, "refused+Refused": FAILED},
    ),
    **at_adyen(
        *("/payments/P#/amountUpdates", "status", {"authorised": DONE, "received": OPEN, "refused": FAILED}),
        pspReference="PSP#",
        paymentPspReference="P#",
    ),
    **at_adyen("/payments/P#/reversals", "status", {"received": OPEN}, pspReference="PSP#", paymentPspReference="P#"),
    **at_adyen(
        "/adjustAuthorisation",
        "response",
        {"[adjustAuthorisation-received]": OPEN, "Authorised": DONE, "Refused": NOT_DONE, "Error": NOT_DONE},
        pspReference="PSP#",
    ),
    # An authorised transfer has only reserved its funds. The bank can still reject it.
    **at_adyen(
        *("/transfers", "status"),
        {"received": OPEN, "authorised": OPEN, "booked": NOT_FAILED, "refused": FAILED, "failed": FAILED},
        202,
        id="T#",
        category="bank",
        amount=EUROS,
    ),
    **at_adyen("/transfers/T#/returns", "status", {"Authorised": DONE, "Declined": FAILED}, id="R#"),
    # The reply has no status. Webhooks tell what became of the transfer to the bank.
    **at_adyen(
        *("/cashouts", "instructingBalanceAccountId", {"BA1": OPEN}),
        id="C#",
        amount=EUROS,
        counterparty={"transferInstrumentId": "SE1"},
        transfers=[{"id": "T#", "type": "cashoutRepayment", "amount": EUROS}],
    ),
    # After an error, `response` is a message in free text.
    **at_adyen(
        "/confirmThirdParty", "response", {"[payout-confirm-received]": OPEN, "Invalid": NOT_DONE}, pspReference="PSP#"
    ),
    **at_adyen(
        *("/balanceTransfer", "status", {"transferred": NOT_FAILED, "notEnoughBalance": NOT_DONE, "failed": FAILED}),
        pspReference="PSP#",
    ),
    **at_adyen("/load", "resultCode", {"Success": DONE, "Refused": FAILED, "Error": FAILED}, pspReference="PSP#"),
}


def with_lost_reply(story: Story) -> Story:
    """Only a call that takes the key may be repeated, so any other stays open."""
    end = story.end[0] if story.takes_key else OPEN
    return replace(story, replies=[LOST, *story.replies], end=(end, ""))


STORIES = STRIPE | PAYPAL | ADYEN
STORIES |= {f"{name} (lost)": with_lost_reply(story) for name, story in STORIES.items()}


def test_no_operation_doubles_and_none_ends_falsely(own_job_types, tenants, superuser, monkeypatch):
    teller = Teller(STORIES)
    with serving() as server:
        server.answer = teller.answer
        monkeypatch.setenv("PROVIDER_URL", server.url)
        jobs = runpy.run_path(find_spec("tests.factories.preset_jobs").origin)["JOBS"]
        sync(job_types())
        for name, story in STORIES.items():
            jobs[story.provider].enqueue(tenant=tenants[0], key=name, **teller.arguments(name))
        for _ in range(5):
            let_leases_run_out(superuser)
            make_due(superuser)
            for made in jobs.values():
                while run_one(made.definition):
                    pass
    results = teller.results(superuser)
    assert results.keys() == STORIES.keys()
    wrong = [
        f"{name}: {state}, {code}, {effects} effects"
        for name, ((state, code), _, effects, _) in results.items()
        if effects != 1 or state not in STORIES[name].end[0].split()
    ]
    assert not wrong, "\n".join(sorted(wrong))
