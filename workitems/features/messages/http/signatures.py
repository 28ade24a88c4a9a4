"""Request signatures according to Standard Webhooks 1.0.0: HMAC-SHA256 over `id.timestamp.body`.

See www.standardwebhooks.com, "Signature scheme".
"""

import base64
import hmac
import re

ID_HEADER, TIMESTAMP_HEADER, SIGNATURE_HEADER = "webhook-id", "webhook-timestamp", "webhook-signature"
TOLERANCE_SECONDS = 300
"""The largest difference between a request's timestamp and this server's clock."""

MAX_SIGNATURES = 16
_SCHEME = "v1,"
# A full stop separates the signed parts, so allowing one in the id would let two requests share a signature.
_ID = re.compile(r"[!-\-/-~]{1,200}")
_TIMESTAMP = re.compile(r"[0-9]{1,12}")


def is_message_id(value: str) -> bool:
    """Return True for a valid message id: 1 to 200 visible ASCII characters, without a full stop."""
    return _ID.fullmatch(value) is not None


def seconds_of(timestamp: str) -> int | None:
    """Parse a timestamp header into Unix seconds. Return None if it is not a whole number."""
    return int(timestamp) if _TIMESTAMP.fullmatch(timestamp) else None


def sign(*, key: bytes, message_id: str, timestamp: str, body: bytes) -> str:
    """Return a request's signature, in the format of the `webhook-signature` header."""
    made = hmac.digest(key, f"{message_id}.{timestamp}.".encode() + body, "sha256")
    return _SCHEME + base64.b64encode(made).decode()


def is_signed(*, key: bytes, message_id: str, timestamp: str, body: bytes, signatures: str) -> bool:
    """Return True if any of the space-separated `signatures` is valid for this key, comparing in constant time.

    A producer sends two signatures while it rotates its key.
    """
    expected = sign(key=key, message_id=message_id, timestamp=timestamp, body=body).encode()
    given = [signature.encode(errors="replace") for signature in signatures.split(" ")[:MAX_SIGNATURES]]
    return any(hmac.compare_digest(expected, signature) for signature in given)
