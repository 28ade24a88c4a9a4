"""Lookups for five real APIs, written from the manual alone, against loopback mocks of their documented shapes."""

import json

import pytest

from tests.factories.lookups import DAY, DOUBT, NO, NOT_FOUND, YES, Table, is_made_up, row

HEAD = '[job_types.pay.reconcile]\nunique_across_tenants = true\nnot_found = "did not happen"\n'
OWN = row("op-1", payment_id="pay_op-1", customer_id="buyer_op-1", bank_id="bank")
KNOWN = row("op-0", payment_id="pay_op-0", customer_id="buyer_op-0", bank_id="bank", age=9 * DAY)

# Dwolla: OAuth and a HAL list. Sources: Dwolla/v2-ach-api-docs, source/includes/_{accounts,oauth,transfers}.md. For the
# legs that share a correlationId: developers.dwolla.com/concepts/transfer-lifecycle and
# dwolla.com/updates/correlationids-streamline-transfer-webhoook-processing.
# Assumed: the error bodies, the empty list, the `next` link, and that one account's list shows two legs.
DWOLLA = """
url = "${SYSTEM}/accounts/{tenant_id}/transfers?correlationId={operation_id}"
headers.Accept = "application/vnd.dwolla.v1.hal+json"
oauth = { token_url = "${SYSTEM}/token", client_id = "app", client_secret = "${API_KEY}" }
list_field = "_embedded.transfers"
paging.next = "_links.next"
match.correlationId = "{operation_id}"
happened = ["processed"]
did_not_happen = ["failed", "cancelled"]
pending = ["pending"]
"""
LAST_LEG = f"""{DWOLLA}
match."_links.destination.href" = "https://dwolla.example/funding-sources/{{bank_id}}"
same_for_all_attempts = ["bank_id"]
"""
TOKEN = 200, {"access_token": "granted", "token_type": "bearer", "expires_in": 3600}


def dwolla(*statuses, of="op-1", more=0):
    """Two statuses are the legs of one payment: into the balance, and from there to the bank. None is not yet made."""
    found = []
    for status, to in zip(reversed(statuses), ("bank", "balance"), strict=False):
        links = {"destination": {"href": f"https://dwolla.example/funding-sources/{to}"}}
        if len(statuses) == 2 and all(statuses):
            name, other = ("funding-transfer", "balance") if to == "bank" else ("funded-transfer", "bank")
            links[name] = {"href": f"https://dwolla.example/transfers/to-{other}"}
        if status:
            found.append({"_links": links, "id": f"to-{to}", "status": status, "correlationId": of})
    pages = {key: {"href": "https://dwolla.example/page"} for key in ["self", "first", "last"] + ["next"] * more}
    return 200, {"_links": pages, "_embedded": {"transfers": found}, "total": len(found) + more}


# Square: a search by POST, with no filter for the reference. Source: square/square-python-sdk,
# doc/models/{search-orders-request,search-orders-response,search-orders-filter,order,order-state}.md.
# Assumed: the path, the error codes, HTTP 200 for `errors` beside `orders`, and that an empty `orders` is left out.
SQUARE = """
url = "${SYSTEM}/v2/orders/search"
method = "POST"
headers.Authorization = "Bearer ${API_KEY}"
body.location_ids = ["{tenant_id}"]
body.return_entries = false
body.query.filter.customer_filter.customer_ids = ["{customer_id}"]
same_for_all_attempts = ["customer_id"]
list_field = "orders"
paging.next = "cursor"
status_field = "state"
match.reference_id = "{operation_id}"
happened = ["COMPLETED"]
did_not_happen = ["CANCELED"]
pending = ["OPEN", "DRAFT"]
"""
ERRORS = [{"category": "API_ERROR", "code": "INTERNAL_SERVER_ERROR", "detail": "a location was not searched"}]


def square(state, of="op-1", **more):
    return 200, {"orders": [{"id": "ord", "location_id": "north", "reference_id": of, "state": state}], **more}


# Razorpay: a payment's refunds, ten to a page unless `count` is sent, with no sign of a next page.
# Source: razorpay/razorpay-node, documents/refund.md.
# Assumed: the path, the errors, the statuses other than "processed", and that a reply's `count` is of its own page.
RAZORPAY = """
url = "${SYSTEM}/v1/payments/{payment_id}/refunds"
headers.Authorization = "Basic ${API_KEY}"
same_for_all_attempts = ["payment_id"]
list_field = "items"
paging.size = 10
match.receipt = "{operation_id}"
happened = ["processed"]
did_not_happen = ["failed"]
pending = ["pending"]
"""
BY_100 = RAZORPAY.replace("/refunds", "/refunds?count=100").replace("size = 10", "size = 100")
BY_NOTE = RAZORPAY.replace("receipt", "notes.job")


def razorpay(*statuses, of="op-1", others=0):
    pairs = [(of, one) for one in statuses] + [(f"other-{n}", "processed") for n in range(others)]
    items = [
        {"id": f"rfnd_{n}", "entity": "refund", "receipt": by, "notes": {"job": by} if by else [], "status": status}
        for n, (by, status) in enumerate(pairs)
    ]
    return 200, {"entity": "collection", "count": len(items), "items": items}


# Paystack: an envelope with a `status` of its own. Sources: paystack.com/docs/transfers/how-transfers-work and
# PaystackOSS/doc-code-snippets, src/api/transfers/verify/response.json. Assumed: the path and the 401.
PAYSTACK = """
url = "${SYSTEM}/transfer/verify/{operation_id}"
headers.Authorization = "Bearer ${API_KEY}"
status_field = "data.status"
match."data.reference" = "{operation_id}"
happened = ["success"]
did_not_happen = ["failed", "reversed", "abandoned", "blocked", "rejected"]
pending = ["pending", "otp", "received"]
not_found_text = "Transfer not found"
"""
NO_TRANSFER = 404, {"status": False, "message": "Transfer not found"}


def paystack(status, of="op-1"):
    data = {"id": 7, "reference": of, "status": status, "failures": None, "recipient": {"id": 8, "active": True}}
    return 200, {"status": True, "message": "found", "data": data}


# Midtrans: errors may come with HTTP 200, and a capture counts only if `fraud_status` is "accept".
# Sources: docs.midtrans.com/reference/get-transaction-status and Midtrans/midtrans-python-client, README.md and
# midtransclient/http_client.py. Assumed: the error bodies, the status "settlement", and each record's `status_code`.
MIDTRANS = """
url = "${SYSTEM}/v2/{operation_id}/status"
headers.Authorization = "Basic ${API_KEY}"
status_field = "transaction_status"
match = { order_id = "{operation_id}", fraud_status = "accept" }
happened = ["capture", "settlement", "partial_refund"]
did_not_happen = ["deny", "cancel", "expire"]
pending = ["pending"]
not_found_text = "Transaction doesn't exist"
"""
NO_PAYMENT = {"status_code": "404", "status_message": "Transaction doesn't exist.", "id": "request"}


def midtrans(status, of="op-1", fraud="accept", code="200", **more):
    state = {"status_code": code, "transaction_status": status, "fraud_status": fraud}
    return 200, {"transaction_id": "tx", "order_id": of, **state, **more}


SUCCESSES = {
    "dwolla": dwolla("processed", of="op-0"),
    "square": square("COMPLETED", of="op-0"),
    "razorpay": razorpay("processed", of="op-0"),
    "paystack": paystack("success", of="op-0"),
    "midtrans": midtrans("capture", of="op-0"),
}
# The lookup, the reply, and each verdict that is not false.
CASES = {
    "dwolla success": (DWOLLA, dwolla("processed"), YES),
    "dwolla pending": (DWOLLA, dwolla("pending"), DOUBT),
    "dwolla failed": (DWOLLA, dwolla("failed"), NO),
    "dwolla unnamed status": (DWOLLA, dwolla("reclaimed"), DOUBT),
    "dwolla not found": (DWOLLA, dwolla(), NO),
    "dwolla another's": (DWOLLA, dwolla("processed", of="op-11"), NO),
    "dwolla next page": (DWOLLA, dwolla("failed", more=1), DOUBT),
    "dwolla auth": (DWOLLA, (401, {"code": "ExpiredAccessToken"}), DOUBT),
    "dwolla unknown account": (DWOLLA, (404, {"code": "NotFound"}), DOUBT),
    "dwolla second leg pending": (DWOLLA, dwolla("processed", "pending"), DOUBT),
    "dwolla second leg failed": (DWOLLA, dwolla("processed", "failed"), DOUBT, NO),
    "dwolla matched leg failed": (LAST_LEG, dwolla("processed", "failed"), DOUBT, NO),
    "dwolla matched leg processed": (LAST_LEG, dwolla("processed", "processed"), YES),
    "dwolla matched leg not yet made": (LAST_LEG, dwolla("pending", None), DOUBT),
    "square success": (SQUARE, square("COMPLETED"), YES),
    "square pending": (SQUARE, square("OPEN"), DOUBT),
    "square failed": (SQUARE, square("CANCELED"), NO),
    "square not found": (SQUARE, (200, {}), NO),
    "square another's": (SQUARE, square("COMPLETED", of="op-11"), NO),
    "square next page": (SQUARE, square("COMPLETED", of="op-11", cursor="more"), DOUBT),
    "square success and next page": (SQUARE, square("COMPLETED", cursor="more"), YES),
    "square auth": (SQUARE, (401, {"errors": [{"code": "UNAUTHORIZED"}]}), DOUBT),
    "square partial search": (SQUARE, square("CANCELED", errors=ERRORS), DOUBT),
    "square partial search, another's": (SQUARE, square("COMPLETED", of="op-11", errors=ERRORS), DOUBT),
    "square partial search, empty": (SQUARE, (200, {"orders": [], "errors": ERRORS}), DOUBT),
    "razorpay success": (RAZORPAY, razorpay("processed", others=2), YES),
    "razorpay success after failure": (RAZORPAY, razorpay("processed", "failed"), YES),
    "razorpay pending": (RAZORPAY, razorpay("pending", "failed"), DOUBT),
    "razorpay failed": (RAZORPAY, razorpay("failed"), NO),
    "razorpay not found": (RAZORPAY, razorpay(), NO),
    "razorpay another's": (RAZORPAY, razorpay(others=2), NO),
    "razorpay empty notes are a list": (BY_NOTE, razorpay("processed", of=None), NO),
    "razorpay full default page": (RAZORPAY, razorpay(others=10), DOUBT),
    "razorpay full requested page": (BY_100, razorpay(others=100), DOUBT),
    "razorpay short requested page": (BY_100, razorpay(others=10), NO),
    "razorpay auth": (RAZORPAY, (401, {"error": {"code": "BAD_REQUEST_ERROR"}}), DOUBT),
    "paystack success": (PAYSTACK, paystack("success"), YES),
    "paystack pending": (PAYSTACK, paystack("otp"), DOUBT),
    "paystack failed": (PAYSTACK, paystack("reversed"), NO),
    "paystack not found": (PAYSTACK, NO_TRANSFER, NO),
    "paystack another's": (PAYSTACK, paystack("success", of="op-11"), DOUBT),
    "paystack auth": (PAYSTACK, (401, {"status": False, "message": "bad key"}), DOUBT),
    "paystack envelope's status": (PAYSTACK.replace('status_field = "data.status"', ""), paystack("otp"), DOUBT),
    "midtrans success": (MIDTRANS, midtrans("capture"), YES),
    "midtrans refunded since": (MIDTRANS, midtrans("partial_refund", refunds=[{"refund_key": "r"}]), YES),
    "midtrans pending": (MIDTRANS, midtrans("pending", code="201"), DOUBT),
    "midtrans failed": (MIDTRANS, midtrans("expire", code="407"), NO),
    "midtrans challenged": (MIDTRANS, midtrans("capture", fraud="challenge", code="201"), DOUBT),
    "midtrans denied as fraud": (MIDTRANS, midtrans("deny", fraud="deny", code="202"), NO, DOUBT),
    "midtrans not found": (MIDTRANS, (404, NO_PAYMENT), NO),
    "midtrans not found in a 200": (MIDTRANS, (200, NO_PAYMENT), NO, DOUBT),
    "midtrans another's": (MIDTRANS, midtrans("capture", of="op-11"), DOUBT),
    "midtrans auth in a 200": (MIDTRANS, (200, {"status_code": "401", "id": "request"}), DOUBT),
}


@pytest.fixture
def ask(read, system, monkeypatch):
    monkeypatch.setenv("API_KEY", "secret")

    def ask(text, own, known=None, token=TOKEN, unknown=NOT_FOUND):
        def answer(path, body):
            if is_made_up(path):
                return unknown
            return token if path == "/token" else known if "op-0" in path + body.decode() else own

        system.answer_to = answer
        return read(HEAD + text)[0].look_up.ask(OWN, Table([KNOWN]))

    return ask


@pytest.mark.parametrize("case", CASES)
def test_a_reply_gives_no_false_verdict(ask, case):
    text, reply, *verdicts = CASES[case]
    api = case.split()[0]
    answer = ask(text, reply, SUCCESSES[api], unknown=CASES[f"{api} not found"][1])
    assert answer.verdict in verdicts, answer.evidence


@pytest.mark.parametrize("api", SUCCESSES)
def test_the_key_of_a_wrong_account_finds_nothing_and_proves_nothing(ask, api):
    text, nothing, *_ = CASES[f"{api} not found"]
    assert ask(text, nothing, nothing).verdict == DOUBT


def test_the_two_legs_of_a_dwolla_payment_are_not_two_effects(ask):
    answer = ask(DWOLLA, dwolla("processed", "processed"))
    assert (answer.verdict, answer.evidence.get("effects_found")) == (DOUBT, None)
    assert ask(LAST_LEG, dwolla("processed", "processed"), SUCCESSES["dwolla"]).evidence["effects_found"] == 1


def test_dwolla_gets_the_client_credentials_and_then_its_token(ask, system):
    ask(DWOLLA, dwolla("pending"))
    assert system.paths == ["/token", "/accounts/north/transfers?correlationId=op-1"]
    assert system.bodies[0] == b"grant_type=client_credentials"
    assert system.headers[0]["Content-Type"] == "application/x-www-form-urlencoded"
    assert [one["Authorization"] for one in system.headers] == ["Basic YXBwOnNlY3JldA==", "Bearer granted"]
    assert system.headers[1]["Accept"] == "application/vnd.dwolla.v1.hal+json"


@pytest.mark.parametrize("status", [200, 401])
def test_a_token_that_dwolla_refuses_proves_nothing(ask, status):
    assert ask(DWOLLA, dwolla(), SUCCESSES["dwolla"], token=(status, {"error": "invalid_client"})).verdict == DOUBT


def test_square_gets_its_nested_query(ask, system):
    ask(SQUARE, square("OPEN"))
    query = {"filter": {"customer_filter": {"customer_ids": ["buyer_op-1"]}}}
    assert json.loads(system.bodies[0]) == {"location_ids": ["north"], "return_entries": False, "query": query}
    assert system.headers[0]["Content-Type"] == "application/json"
