"""Error texts of several languages become kinds that quote nothing of their messages."""

import json
import random
import traceback
import urllib.error

import pytest

from fencewatch.workitems.text.error_kinds import CUT, OTHER, shown_code, without_text


class CardDeclined(Exception):
    pass


def traceback_of(error: Exception, cause: Exception | None = None) -> str:
    try:
        raise error from cause
    except Exception:  # noqa: BLE001
        return traceback.format_exc()


AXIOS = {"name": "AxiosError", "config": {"timeout": 0, "name": "Jane"}, "message": "Request failed", "status": 502}
KINDS = {
    "bad currency in order 502": "invalid input",
    "order 404 not found": "not found",
    "could not mail jane@example.com": OTHER,
    "JaneDoe: moved away": OTHER,
    "jane_doe": OTHER,
    "Request failed with status code 502": "HTTP 502",
    "502 Server Error: Bad Gateway for url: https://pay.example/jane": "HTTP 502",
    "upstream returned 5021 rows": OTHER,
    "SMTP error 550 for jane@example.com": "SMTP 550",
    'Post "https://pay.example/jane": context deadline exceeded': "timeout",
    "Error: connect ECONNREFUSED 127.0.0.1:443\n    at Timeout._onTimeout": "connection refused",
    "Net::ReadTimeout: jane": "ReadTimeout",
    "java.sql.SQLException: jane\n\tat Pay.timeout(Pay.java:502)": "SQLException",
    "** (RuntimeError) no such user jane": "RuntimeError",
    "KeyError('jane')": "KeyError",
    traceback_of(CardDeclined("Jane\nDoe: moved")): "CardDeclined",
    traceback_of(Exception("timed out for jane")): "timeout",
    traceback_of(urllib.error.URLError("timed out")): "URLError, timeout",
    json.dumps(AXIOS): "AxiosError, HTTP 502",
    json.dumps(AXIOS)[:-20]: "AxiosError",
    json.dumps([{"error": "timeout"}, {"traceback": traceback_of(ValueError("jane"))}]): "ValueError",
    traceback_of(RuntimeError("jane"), TimeoutError()): "RuntimeError, timeout",
    traceback_of(ExceptionGroup("jane", [OSError("HTTP 502")])): "HTTP 502",
    traceback_of(ValueError("rows")).partition("    raise")[0] + f"{CUT}ved\nJane: moved": OTHER,
    f'[{{"error": "connection refused{CUT}"}}, {{"error": "timed out"}}]': "timeout",
    r'{"{\"error\": \"HTTP 502\"}","{\"error\": \"timed out\"}"}': "timeout",
    json.dumps({"$metadata": {"httpStatusCode": 503}}, indent=2): "HTTP 503",
    "timeout after 30s (earlier: connection refused)": "timeout",
    "query returned 412 rows": OTHER,
    "Refund of 500 from jane": OTHER,
    "HTTP 502 from https://mail.example/smtp/jane": "HTTP 502",
    "FileNotFoundError: jane": "FileNotFoundError",
    "SMTP connect to port 587 timed out": "timeout",
    "status 503 retries exhausted": "HTTP 503",
    traceback_of(ConnectionResetError(), OSError("connection refused")): "ConnectionResetError, connection lost",
    '{"traceback": "' + CUT + json.dumps(traceback_of(KeyError("jane")))[1:] + "}": "KeyError",
    "[" * 4000: OTHER,
    "null": None,
    " ": None,
}


def node_error(message: str, **more) -> str:
    return json.dumps(
        {"name": "TypeError", "stack": f"TypeError: {message}\n    at pay (a.js:1)", "message": message, **more}
    )


def raised(name: str, message: str) -> Exception:
    return type(name, (Exception,), {})(message)


OBAN = "** (Oban.PerformError) Shop.Pay failed with {{:error, {}}}"
GUZZLE = (
    "GuzzleHttp\\Exception\\ConnectException: cURL error {} for https://pay.example/jane in /app/CurlFactory.php:210"
)
REFUNDED, UNKNOWN = "Charge ch_jane has already been refunded.", "No such charge: 'ch_jane'"
REFUSED, LATE = raised("ConnectionError", "[Errno 111] Connection refused"), raised("ReadTimeout", "Read timed out.")
NO_ROUTE = raised("ConnectTimeout", "Connection to pay.example timed out. (connect timeout=5)")
LOST = (
    *("Invalid response body while trying to fetch https://pay.example: Premature close", "aborted"),
    *("stream has been aborted", "Connection terminated unexpectedly", "Connection prematurely closed BEFORE response"),
    *(
        "use of closed network connection",
        "stream error: stream ID 3; INTERNAL_ERROR",
        "Lost connection to MySQL server",
    ),
    "attempt 1: status 429; attempt 2: connection reset by peer",
)
# Failures whose calls may have acted, and failures of the same programs whose calls cannot have.
MAY_HAVE_ACTED = {
    node_error(
        "fetch failed", cause={"name": "SocketError", "message": "other side closed"}
    ): "TypeError, connection lost",
    node_error("terminated"): "TypeError, connection lost",
    "fetch failed": "network error",
    "An unknown error occurred": "server error",
    REFUNDED: "already done",
    json.dumps({"type": "StripeInvalidRequestError", "message": REFUNDED, "statusCode": 400}): (
        "StripeInvalidRequestError, already done"
    ),
    traceback_of(REFUSED, LATE): "ConnectionError, timeout",
    traceback_of(LATE) + CUT + traceback_of(REFUSED): "ConnectionError, timeout",
    traceback_of(NO_ROUTE, LATE): "ConnectTimeout, timeout",
    traceback_of(raised("HTTPError", "429 Client Error"), OSError("HTTP 502")): "HTTPError, HTTP 502",
    traceback_of(raised("InvalidRequestError", REFUNDED)): "InvalidRequestError, already done",
    OBAN.format("%Mint.TransportError{reason: :closed}"): "PerformError, connection lost",
    'Post "https://pay.example/jane": EOF': "connection lost",
    "Stuck job rescued by JobRescuer": "worker lost",
    **dict.fromkeys(LOST, "connection lost"),
    "java.io.IOException: stream was reset: CANCEL": "IOException, connection lost",
    "context deadline exceeded\ndial tcp 10.0.0.1:443: i/o timeout": "timeout",
    "Request timed out (connect_timeout=5, timeout=30)": "timeout",
    "java.net.SocketTimeoutException: Read timed out": "SocketTimeoutException",
    GUZZLE.format("52: Empty reply from server"): "ConnectException, connection lost",
    json.dumps({"exception_class": "EOFError", "message": "end of file reached"}): "EOFError, connection lost",
}
CANNOT_HAVE_ACTED = {
    node_error("Cannot read properties of undefined (reading 'id')"): "TypeError",
    node_error("fetch failed", cause={"code": "ECONNREFUSED"}): "TypeError, connection refused",
    node_error("bad jane", code="ERR_INVALID_URL", input={"code": "JANE_DOE"}): "TypeError, ERR_INVALID_URL",
    node_error("bad jane", input={"code": "JANE_DOE"}): "TypeError",
    "Cannot read properties of undefined (reading 'id')": "null pointer",
    UNKNOWN: "not found",
    node_error("unknown coupon", code="jane_doe"): "TypeError",
    "dial tcp 10.0.0.1:443: i/o timeout": "connect timeout",
    traceback_of(REFUSED): "ConnectionError, connection refused",
    traceback_of(NO_ROUTE, TimeoutError("timed out")): "ConnectTimeout",
    traceback_of(raised("InvalidRequestError", UNKNOWN)): "InvalidRequestError",
    OBAN.format(":card_declined"): "PerformError, card_declined",
    OBAN.format("%Mint.TransportError{reason: :nxdomain}"): "PerformError, host not found",
    'Post "https://pay.example": tls: failed to verify certificate: x509: unknown authority': "certificate error",
    'ERROR: duplicate key value violates unique constraint "jane"': "duplicate key",
    "runtime error: invalid memory address or nil pointer dereference\n\t/go/src/timeout.go:12 +0x1d": "null pointer",
    "java.net.SocketTimeoutException: Connect timed out": "SocketTimeoutException, connect timeout",
    GUZZLE.format("6: Could not resolve host: pay.example"): "ConnectException, host not found",
    "Client error: `POST https://pay.example/jane` resulted in a `422 Unprocessable Entity` response": "HTTP 422",
    "undefined method 'id' for nil\n/usr/lib/ruby/timeout.rb:186:in 'block in timeout'": "null pointer",
    "TypeError: bad jane in /app/Pay.php:9\nStack trace:\n#0 /app/ThrottlesExceptions.php(115): pay()": "TypeError",
    json.dumps({"exception_class": "NoMethodError", "message": "jane", "backtrace": ["timeout.rb:1"]}): "NoMethodError",
}


def test_a_call_that_may_have_acted_shares_no_kind_with_a_bug_or_a_refusal() -> None:
    for kinds in (MAY_HAVE_ACTED, CANNOT_HAVE_ACTED):
        assert {error: shown_code(None, error) for error in kinds} == kinds
    assert set(MAY_HAVE_ACTED.values()) & {*CANNOT_HAVE_ACTED.values(), OTHER} == set()


def test_an_error_has_its_class_or_its_status_as_its_kind() -> None:
    assert {error: shown_code(None, error) for error in KINDS} == KINDS


@pytest.mark.parametrize(
    "code",
    [
        "card_declined",
        "http_502",
        "40001",
        "ORA-00060",
        "twilio_21211",
        "sha256_mismatch",
        "ungültig",
        "stripe:card_declined",
        "AC04",
        "urllib3.S3Error",
        "gave_up:timeout",
    ],
)
def test_a_code_that_rows_share_is_shown_as_it_is(code: str) -> None:
    assert shown_code(code) == code


@pytest.mark.parametrize("code", ["jane@example.com", "no stock", "山田のカード", "4111111111111111"])
def test_a_code_with_an_id_or_a_sentence_is_not(code: str) -> None:
    assert (shown_code(code), shown_code(f"gave_up:{code}")) == (OTHER, f"gave_up:{OTHER}")


def test_a_code_loses_its_id() -> None:
    codes = ["INV-10234", "order_B4711", "bad_currency_17", "ch_3Nq8x2Lk", "unknown_user:jane.doe", "call:timeout"]
    assert list(map(shown_code, codes)) == ["INV", "order", "bad_currency", "ch", "unknown_user", "call, timeout"]


def test_the_error_divides_a_code_without_repeating_it() -> None:
    assert shown_code("urllib.error.HTTPError", "HTTPError: HTTP Error 502") == "urllib.error.HTTPError, HTTP 502"


def test_notifications_keep_the_codes_of_handlers_but_no_sentence() -> None:
    assert [without_text(code) for code in ("refused_7", "timed out for jane", "")] == ["refused_7", "timeout", ""]


def test_no_mixture_of_errors_gives_a_kind_that_quotes_a_name() -> None:
    dice = random.Random(1)
    texts = [
        dice.choice([" ", "\n", ": "]).join(dice.sample([*KINDS, *MAY_HAVE_ACTED, *CANNOT_HAVE_ACTED], 3))
        for _ in range(500)
    ]
    kinds = {shown_code(text[:100], text) for text in texts}
    assert (len(kinds) > 10, [kind for kind in kinds if "jane" in kind.lower()]) == (True, [])
