"""Signatures of requests by Standard Webhooks 1.0.0: HMAC-SHA256 over `id.timestamp.body`.

Producers sign with a library for their language or with a few lines of code. Source: www.standardwebhooks.com,
"Signature scheme".
"""

import base64
import hmac
import re

ID_HEADER, TIMESTAMP_HEADER, SIGNATURE_HEADER = "webhook-id", "webhook-timestamp", "webhook-signature"
TOLERANCE_SECONDS = 300
"""The largest difference between a request's timestamp and this server's clock."""

MAX_SIGNATURES = 16
_SCHEME = "v1,"
# Full stops separate the signed parts. With a full stop inside a part, two different requests could have the same
# signature.
_ID = re.compile(r"[!-\-/-~]{1,200}")
_TIMESTAMP = re.compile(r"[0-9]{1,12}")


def is_message_id(value: str) -> bool:
    """Whether this is a valid message id: 1 to 200 visible ASCII characters without a full stop."""
    return _ID.fullmatch(value) is not None


def seconds_of(timestamp: str) -> int | None:
    """The Unix seconds of a timestamp; None when it is no whole number."""
    return int(timestamp) if _TIMESTAMP.fullmatch(timestamp) else None


def sign(*, key: bytes, message_id: str, timestamp: str, body: bytes) -> str:
    """The signature of a request, as its header carries it."""
    made = hmac.digest(key, f"{message_id}.{timestamp}.".encode() + body, "sha256")
    return _SCHEME + base64.b64encode(made).decode()


def is_signed(*, key: bytes, message_id: str, timestamp: str, body: bytes, signatures: str) -> bool:
    """Whether this key made one of the signatures, which are separated by spaces.

    A producer sends two signatures while it changes keys. The time of a comparison does not tell where two signatures
    differ.
    """
    expected = sign(key=key, message_id=message_id, timestamp=timestamp, body=body).encode()
    given = [signature.encode(errors="replace") for signature in signatures.split(" ")[:MAX_SIGNATURES]]
    return any(hmac.compare_digest(expected, signature) for signature in given)
