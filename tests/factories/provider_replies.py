"""The documented replies of eight providers, what each one means, and where that is said.

The bodies are written for this table, with the fields that tell the outcome. `NUMBER` stands for the number of a test's
item, and `KEY` for its idempotency key.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

from tests.factories.replies_server import Reply


class Means(Enum):
    SUCCEEDED = auto()
    PENDING = auto()
    REFUSED = auto()
    RATE_LIMIT = auto()
    NOT_SIGNED_IN = auto()
    CREATED_BEFORE = auto()  # it names what an earlier request has made
    DOUBT = auto()  # it may have acted, and a lookup or a repeat under the key tells
    UNJUDGED = auto()  # a 2xx reply that says nothing certain: it is never repeated
    LASTING_DOUBT = auto()  # it may have acted, and a repeat would get the same reply


@dataclass(frozen=True)
class Row:
    name: str
    reply: Reply
    means: Means
    source: str
    by_default: Means | None = None  # what the default classifier makes of it, if that differs
    is_of_call: bool = True  # False: the provider gives it to another call than that of the guide's job


@dataclass(frozen=True)
class Provider:
    """A provider, and the guide's job for it."""

    job: str
    arguments: Mapping[str, Any]
    call: str  # its path
    look_up: str | None
    key: str | None  # a pattern that finds the key in the headers or the body. None: it takes none
    succeeded: Reply
    pending: Reply
    rows: tuple[Row, ...]
    listed: Callable[[Any], Any] | None = None  # if its lookup gives a list: that list, with this element


def by_status(make: Callable[[str], Reply], source: str, what: str = "", **words: str) -> Iterator[Row]:
    """`what` names another kind of object than the guide's job makes."""
    for means, statuses in words.items():
        for status in statuses.split():
            yield Row(f"{what} {status}".strip(), make(status), Means[means.upper()], source, is_of_call=not what)


IN_HEADER = r"(?im)^Idempotency-Key: (\S+)"
OF_ANY_PROXY = (
    Row("a page", Reply(200, "<html>Sign in</html>", {"Content-Type": "text/html"}), Means.UNJUDGED, "RFC 6585, 6"),
    Row("502", Reply(502, "<html>Bad gateway</html>", {"Content-Type": "text/html"}), Means.DOUBT, "RFC 9110, 15.6.3"),
)


def stripe_object(kind: str, prefix: str, **more: Any) -> Callable[[str], Reply]:
    return lambda status: Reply(200, {"id": f"{prefix}_NUMBER", "object": kind, "status": status, **more})


def stripe_error(status: int, kind: str, code: str | None = None, **headers: str) -> Reply:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return Reply(status, {"error": {"type": kind, "code": code, "message": "See the code."}}, named)


_refund, _intent = stripe_object("refund", "re"), stripe_object("payment_intent", "pi", last_payment_error=None)
_ERRORS = "stripe 17.2, _api_requestor.py"
_RETRIES = "stripe 17.2, _http_client.py"
_KEYS = "docs.stripe.com/api/idempotent_requests"
STRIPE = Provider(
    job="pay_back",
    arguments={"charge": "ch_NUMBER", "amount": 250},
    call="/v1/refunds",
    look_up="/v1/refunds/re_NUMBER",
    key=IN_HEADER,
    succeeded=_refund("succeeded"),
    pending=_refund("pending"),
    rows=(
        *by_status(
            _refund,
            "stripe 17.2, _refund.py",
            succeeded="succeeded",
            pending="pending requires_action",
            refused="failed canceled",
        ),
        *by_status(
            _intent,
            "stripe 17.2, _payment_intent.py",
            "payment",
            succeeded="requires_capture",
            pending="processing requires_confirmation requires_payment_method",
        ),
        *by_status(
            stripe_object("payout", "po"), "stripe 17.2, _payout.py", "payout", succeeded="paid", pending="in_transit"
        ),
        Row(
            "payment declined later",
            stripe_object("payment_intent", "pi", last_payment_error={"type": "card_error"})("requires_payment_method"),
            Means.PENDING,
            "stripe 17.2, _payment_intent.py",
            is_of_call=False,
        ),
        Row("400", stripe_error(400, "invalid_request_error", "charge_already_refunded"), Means.REFUSED, _ERRORS),
        Row("400 key", stripe_error(400, "idempotency_error"), Means.LASTING_DOUBT, _ERRORS),
        Row("400 limit", stripe_error(400, "invalid_request_error", "rate_limit"), Means.RATE_LIMIT, _ERRORS),
        Row("401", stripe_error(401, "invalid_request_error"), Means.NOT_SIGNED_IN, _ERRORS),
        Row("402", stripe_error(402, "card_error", "card_declined"), Means.REFUSED, _ERRORS),
        Row("403", stripe_error(403, "invalid_request_error"), Means.NOT_SIGNED_IN, _ERRORS),
        Row("404", stripe_error(404, "invalid_request_error", "resource_missing"), Means.REFUSED, _ERRORS),
        Row("409", stripe_error(409, "idempotency_error", "idempotency_key_in_use"), Means.DOUBT, _RETRIES),
        Row("429", stripe_error(429, "invalid_request_error", "rate_limit"), Means.RATE_LIMIT, _ERRORS),
        Row("500 saved", stripe_error(500, "api_error", Stripe_Should_Retry="false"), Means.LASTING_DOUBT, _KEYS),
        Row("503", stripe_error(503, "api_error"), Means.DOUBT, _RETRIES),
        *OF_ANY_PROXY,
    ),
)


def adyen_payment(code: str) -> Reply:
    return Reply(200, {"pspReference": "PSPNUMBER", "resultCode": code, "merchantReference": "KEY"})


def adyen_error(status: int, code: str, message: str, *, transient: bool = False) -> Reply:
    body = {"status": status, "errorCode": code, "message": message, "errorType": "validation"}
    return Reply(status, body, {"transient-error": "true"} if transient else {})


_RECEIVED = Reply(201, {"pspReference": "PSPNUMBER", "paymentPspReference": "PAYMENT", "status": "received"})
_ERRORS = "Adyen 16.0, client.py"
_KEYS = "docs.adyen.com/development-resources/api-idempotency"
_UNDER_WAY = "request already processed or in progress"
ADYEN = Provider(
    job="refund_at_adyen",
    arguments={"payment": "PAYNUMBER", "cents": 250},
    call="/payments/PAYNUMBER/refunds",
    look_up=None,
    key=IN_HEADER,
    succeeded=Reply(201, {"pspReference": "PSPNUMBER", "status": "succeeded"}),  # Adyen itself says so by webhook
    pending=_RECEIVED,
    rows=(
        *by_status(
            adyen_payment,
            "docs.adyen.com/online-payments/build-your-integration/payment-result-codes",
            "payment",
            succeeded="Authorised",
            pending="Pending Received RedirectShopper ChallengeShopper IdentifyShopper PresentToShopper",
            refused="Refused Cancelled Error",
            unjudged="PartiallyAuthorised",
        ),
        Row("refund received", _RECEIVED, Means.PENDING, "Checkout API, PaymentRefundResponse"),
        Row(
            "classic refund",
            Reply(200, {"pspReference": "PSPNUMBER", "response": "[refund-received]"}),
            Means.PENDING,
            "docs.adyen.com/online-payments/classic-integrations/modify-payments/refund",
            is_of_call=False,
        ),
        Row("400", adyen_error(400, "702", "The JSON is malformed"), Means.REFUSED, _ERRORS),
        Row("401", adyen_error(401, "000", "Unauthorized"), Means.NOT_SIGNED_IN, _ERRORS),
        Row("403", adyen_error(403, "010", "Not allowed"), Means.NOT_SIGNED_IN, _ERRORS),
        Row("422", adyen_error(422, "137", "The amount is invalid"), Means.REFUSED, _ERRORS),
        Row("409 704", adyen_error(409, "704", _UNDER_WAY, transient=True), Means.DOUBT, _KEYS),
        Row("422 704", adyen_error(422, "704", _UNDER_WAY, transient=True), Means.DOUBT, _KEYS),
        Row("429", adyen_error(429, "705", "Too many requests"), Means.RATE_LIMIT, "RFC 6585, 4"),
        Row("500", adyen_error(500, "905", "Not configured"), Means.LASTING_DOUBT, _KEYS, Means.DOUBT),
        Row("503 703", adyen_error(503, "703", "A resource is unavailable", transient=True), Means.DOUBT, _KEYS),
    ),
)


def paypal_payment(status: str) -> Reply:
    return Reply(201, {"id": "RNUMBER", "status": status, "links": [{"rel": "self", "method": "GET"}]})


def paypal_order(parts: str) -> Callable[[str], Reply]:
    def make(status: str) -> Reply:
        unit = {"payments": {parts: [{"id": "C1", "status": status}]}}
        return Reply(201, {"id": "RNUMBER", "status": "COMPLETED", "purchase_units": [unit]})

    return make


def paypal_error(status: int, name: str, issue: str = "") -> Reply:
    return Reply(status, {"name": name, "debug_id": "d1", "details": [{"issue": issue}]})


_MODELS = "paypal-server-sdk 2.4, models/"
_ERRORS = "paypal-server-sdk 2.4, controllers/payments_controller.py"
_REPORTED = "as others quote PayPal"
PAYPAL = Provider(
    job="refund_at_paypal",
    arguments={"capture": "CNUMBER", "euros": "2.50"},
    call="/v2/payments/captures/CNUMBER/refund",
    look_up="/v2/payments/refunds/RNUMBER",
    key=r"(?im)^PayPal-Request-Id: (\S+)",
    succeeded=paypal_payment("COMPLETED"),
    pending=paypal_payment("PENDING"),
    rows=(
        *by_status(
            paypal_payment,
            f"{_MODELS}refund_status.py",
            succeeded="COMPLETED",
            pending="PENDING",
            refused="FAILED CANCELLED",
        ),
        *by_status(
            paypal_payment,
            f"{_MODELS}capture_status.py",
            "capture",
            succeeded="PARTIALLY_REFUNDED REFUNDED",
            refused="DECLINED",
        ),
        *by_status(
            paypal_payment,
            f"{_MODELS}order_status.py",
            "order",
            pending="CREATED SAVED APPROVED PAYER_ACTION_REQUIRED",
            refused="VOIDED",
        ),
        *by_status(
            paypal_order("captures"),
            f"{_MODELS}order_status.py",
            "order with capture",
            succeeded="COMPLETED",
            pending="PENDING",
            refused="DECLINED",
        ),
        *by_status(
            paypal_order("authorizations"),
            f"{_MODELS}authorization_status.py",
            "order with authorization",
            succeeded="CREATED",
            refused="DENIED",
        ),
        Row("400", paypal_error(400, "INVALID_REQUEST", "INVALID_PARAMETER_SYNTAX"), Means.REFUSED, _ERRORS),
        Row(
            "400 batch",
            paypal_error(400, "USER_BUSINESS_ERROR", "A batch with this sender_batch_id already exists"),
            Means.LASTING_DOUBT,
            _REPORTED,
        ),
        Row("401", Reply(401, {"error": "invalid_token"}), Means.NOT_SIGNED_IN, _ERRORS),
        Row("403", paypal_error(403, "NOT_AUTHORIZED", "PERMISSION_DENIED"), Means.NOT_SIGNED_IN, _ERRORS),
        Row("404", paypal_error(404, "RESOURCE_NOT_FOUND", "INVALID_RESOURCE_ID"), Means.REFUSED, _ERRORS),
        Row("409", paypal_error(409, "RESOURCE_CONFLICT", "PREVIOUS_REQUEST_IN_PROGRESS"), Means.DOUBT, _ERRORS),
        Row("422", paypal_error(422, "UNPROCESSABLE_ENTITY", "REFUND_AMOUNT_EXCEEDED"), Means.REFUSED, _ERRORS),
        Row(
            "422 key", paypal_error(422, "UNPROCESSABLE_ENTITY", "DUPLICATE_REQUEST_ID"), Means.LASTING_DOUBT, _REPORTED
        ),
        Row("429", paypal_error(429, "RATE_LIMIT_REACHED"), Means.RATE_LIMIT, "RFC 6585, 4"),
        Row("500", paypal_error(500, "INTERNAL_SERVER_ERROR"), Means.DOUBT, _ERRORS),
    ),
)


def square_object(kind: str) -> Callable[[str], Reply]:
    return lambda status: Reply(200, {kind: {"id": "SNUMBER", "status": status, "amount_money": {"amount": 250}}})


def square_error(status: int, code: str, **more: str) -> Reply:
    return Reply(status, {"errors": [{"category": "INVALID_REQUEST_ERROR", "code": code, **more}]})


_ERRORS = "squareup 46.1, types/error_code.py"
SQUARE = Provider(
    job="refund_at_square",
    arguments={"payment": "PNUMBER", "cents": 250},
    call="/v2/refunds",
    look_up="/v2/refunds/SNUMBER",
    key=r'"idempotency_key": ?"([^"]{1,45})"',
    succeeded=square_object("refund")("COMPLETED"),
    pending=square_object("refund")("PENDING"),
    rows=(
        *by_status(
            square_object("refund"),
            "squareup 46.1, types/payment_refund.py",
            succeeded="COMPLETED",
            pending="PENDING",
            refused="REJECTED FAILED",
        ),
        *by_status(
            square_object("payment"),
            "squareup 46.1, types/payment.py",
            "payment",
            pending="APPROVED",
            refused="CANCELED",
        ),
        Row("400", square_error(400, "REFUND_AMOUNT_INVALID"), Means.REFUSED, _ERRORS),
        Row("400 long key", square_error(400, "VALUE_TOO_LONG", field="idempotency_key"), Means.REFUSED, _ERRORS),
        Row("400 key", square_error(400, "IDEMPOTENCY_KEY_REUSED"), Means.LASTING_DOUBT, _ERRORS),
        Row("401", square_error(401, "ACCESS_TOKEN_EXPIRED"), Means.NOT_SIGNED_IN, _ERRORS),
        Row("402", square_error(402, "GENERIC_DECLINE"), Means.REFUSED, _ERRORS),
        Row("404", square_error(404, "NOT_FOUND"), Means.REFUSED, _ERRORS),
        Row("429", square_error(429, "RATE_LIMITED"), Means.RATE_LIMIT, _ERRORS),
        Row("503", square_error(503, "SERVICE_UNAVAILABLE"), Means.DOUBT, _ERRORS),
    ),
)


def mollie_object(status: str) -> Reply:
    return Reply(201, {"resource": "refund", "id": "re_NUMBER", "status": status, "metadata": {"key": "KEY"}})


def mollie_error(status: int, detail: str) -> Reply:
    body = {"status": status, "title": "Error", "detail": detail, "_links": {}}
    return Reply(status, body, {"Content-Type": "application/hal+json"})


def mollie_list(refund: Any) -> Any:
    of_another = {"resource": "refund", "id": "re_other", "status": "refunded", "metadata": None}
    return {"count": 2, "_embedded": {"refunds": [of_another, refund]}, "_links": {"next": None}}


_ERRORS = "mollie-api-python 4.0, api/error.py"
_KEYS = "docs.mollie.com/reference/api-idempotency"
MOLLIE = Provider(
    job="refund_at_mollie",
    arguments={"payment": "tr_NUMBER", "euros": "2.50"},
    call="/v2/payments/tr_NUMBER/refunds",
    look_up="/v2/payments/tr_NUMBER/refunds?limit=250",
    key=IN_HEADER,
    succeeded=mollie_object("refunded"),
    pending=mollie_object("pending"),
    listed=mollie_list,
    rows=(
        *by_status(
            mollie_object,
            "mollie-api-py 1.10, models/list_refund_response.py",
            succeeded="refunded",
            pending="queued pending processing",
            refused="failed canceled",
        ),
        *by_status(
            mollie_object,
            "mollie-api-python 4.0, api/objects/payment.py",
            "payment",
            succeeded="paid authorized",
            pending="open",
            refused="expired",
        ),
        Row(
            "400 key",
            mollie_error(400, "This idempotency key had other parameters"),
            Means.DOUBT,
            _KEYS,
            Means.LASTING_DOUBT,
        ),
        Row("401", mollie_error(401, "The API key is wrong"), Means.NOT_SIGNED_IN, _ERRORS),
        Row("404", mollie_error(404, "There is no such payment"), Means.REFUSED, _ERRORS),
        Row("409", mollie_error(409, "The first request has not ended"), Means.DOUBT, _KEYS),
        Row("422", mollie_error(422, "The amount is too high"), Means.REFUSED, _ERRORS),
        Row("429", mollie_error(429, "Too many requests"), Means.RATE_LIMIT, "mollie-api-py 1.10, refunds_sdk.py"),
        Row("503", mollie_error(503, "Try again"), Means.DOUBT, "mollie-api-py 1.10, refunds_sdk.py"),
    ),
)


def gocardless_object(status: str) -> Reply:
    return Reply(201, {"payments": {"id": "PMNUMBER", "status": status, "links": {"mandate": "MD1"}}})


def gocardless_error(status: int, kind: str, reason: str, **links: str) -> Reply:
    errors = [{"reason": reason, "message": "See the reason.", "links": links}]
    return Reply(status, {"error": {"code": status, "type": kind, "message": "See the errors.", "errors": errors}})


_ERRORS = "gocardless-pro 3.22, errors.py"
CONFLICT = gocardless_error(409, "invalid_state", "idempotent_creation_conflict", conflicting_resource_id="PMNUMBER")
GOCARDLESS = Provider(
    job="collect",
    arguments={"mandate": "MDNUMBER", "pence": 250},
    call="/payments",
    look_up="/payments/PMNUMBER",
    key=IN_HEADER,
    succeeded=gocardless_object("confirmed"),
    pending=gocardless_object("pending_submission"),
    rows=(
        *by_status(
            gocardless_object,
            "gocardless-dotnet, Resources/Payment.cs",
            succeeded="confirmed paid_out",
            pending="pending_customer_approval pending_submission submitted",
            refused="cancelled customer_approval_denied failed",
            unjudged="charged_back",
        ),
        *by_status(
            gocardless_object,
            "gocardless-dotnet, Resources/Refund.cs",
            "refund",
            succeeded="paid",
            pending="created",
            refused="bounced funds_returned",
        ),
        Row("400", gocardless_error(400, "invalid_api_usage", "invalid_document_structure"), Means.REFUSED, _ERRORS),
        Row("401", gocardless_error(401, "invalid_api_usage", "unauthorized"), Means.NOT_SIGNED_IN, _ERRORS),
        Row("409", CONFLICT, Means.CREATED_BEFORE, "gocardless.com/blog/idempotency-keys"),
        Row("422", gocardless_error(422, "invalid_state", "mandate_is_inactive"), Means.REFUSED, _ERRORS),
        Row("429", gocardless_error(429, "invalid_api_usage", "rate_limit_exceeded"), Means.RATE_LIMIT, _ERRORS),
        Row("500", gocardless_error(500, "gocardless", "internal_server_error"), Means.DOUBT, _ERRORS),
    ),
)


def wise_transfer(status: str) -> Reply:
    return Reply(200, f'{{"id": NUMBER, "status": "{status}", "customerTransactionId": "KEY", "details": {{}}}}')


_STATUSES = "api-docs.wise.com/guides/send-money/tracking"
_ERRORS = "docs.wise.com/api-docs/guides/bulk-settlement/funding"
WISE = Provider(
    job="create_transfer",
    arguments={"account": "NUMBER", "quote": "8fa9be20-0000-4000-8000-000000000000"},
    call="/v1/transfers",
    look_up="/v1/transfers/NUMBER",
    key=r'"customerTransactionId": ?"([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})"',
    succeeded=wise_transfer("outgoing_payment_sent"),
    pending=wise_transfer("processing"),
    rows=(
        Row("waiting", wise_transfer("incoming_payment_waiting"), Means.SUCCEEDED, _STATUSES, Means.PENDING),
        *by_status(
            wise_transfer,
            _STATUSES,
            succeeded="outgoing_payment_sent",
            pending="incoming_payment_initiated processing funds_converted bounced_back",
            refused="cancelled funds_refunded",
            unjudged="charged_back",
        ),
        Row(
            "403", Reply(403, {"errors": [{"code": "transfer.not-accessible-for-user"}]}), Means.NOT_SIGNED_IN, _ERRORS
        ),
        Row("404", Reply(404, {"errors": [{"code": "transfer.not-found"}]}), Means.REFUSED, _ERRORS),
        Row("422", Reply(422, {"errors": [{"code": "transfer.invalid-state"}]}), Means.REFUSED, _ERRORS),
        Row("429", Reply(429, "", {"Retry-After": "30"}), Means.RATE_LIMIT, "RFC 6585, 4"),
        Row("500", Reply(500, {}), Means.DOUBT, "RFC 9110, 15.6.1"),
    ),
)


def twilio_message(status: str) -> Reply:
    code = 30003 if status in ("failed", "undelivered") else None
    return Reply(201, {"sid": "SMNUMBER", "account_sid": "AC1", "status": status, "error_code": code})


def twilio_error(status: int, code: int) -> Reply:
    return Reply(status, {"code": code, "message": "See the code.", "status": status})


_ERRORS = "twilio 9.14, base/version.py"
TWILIO = Provider(
    job="send_text",
    arguments={"to": "+15005550009", "text": "Your parcel NUMBER is on its way."},
    call="/2010-04-01/Accounts/AC1/Messages.json",
    look_up="/2010-04-01/Accounts/AC1/Messages/SMNUMBER.json",
    key=None,
    succeeded=twilio_message("sent"),
    pending=twilio_message("queued"),
    rows=(
        *by_status(
            twilio_message,
            "twilio 9.14, rest/api/v2010/account/message",
            succeeded="sent delivered read",
            pending="accepted scheduled queued sending",
            refused="failed undelivered canceled",
            unjudged="partially_delivered",
        ),
        Row("400", twilio_error(400, 21211), Means.REFUSED, _ERRORS),
        Row("401", twilio_error(401, 20003), Means.NOT_SIGNED_IN, _ERRORS),
        Row("404", twilio_error(404, 20404), Means.REFUSED, _ERRORS),
        Row("429", twilio_error(429, 20429), Means.RATE_LIMIT, _ERRORS),
        Row("500", twilio_error(500, 20500), Means.DOUBT, _ERRORS),
        *OF_ANY_PROXY,
    ),
)

PROVIDERS = {
    "Stripe": STRIPE,
    "Adyen": ADYEN,
    "PayPal": PAYPAL,
    "Square": SQUARE,
    "Mollie": MOLLIE,
    "GoCardless": GOCARDLESS,
    "Wise": WISE,
    "Twilio": TWILIO,
}
