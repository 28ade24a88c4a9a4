"""Authenticator codes (TOTP, RFC 6238) and recovery codes, without the database.

A seed is encrypted with a key derived from Django's SECRET_KEY, which neither the database nor its backups contain.
Recovery codes are hashed without that key, so that they still work after it changes.
"""

import base64
import datetime
import hashlib
import hmac
import re
import secrets
import unicodedata
from urllib.parse import urlsplit

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP
from django.utils import timezone
from django.views.decorators.debug import sensitive_variables

from fencewatch.workitems.conf import options

STEP_SECONDS = 30
RECOVERY_CODES = 10
_ALPHABET = "abcdefghjkmnpqrstuvwxyz23456789"  # without look-alikes; 16 of them make 79 bits
_NONCE_BYTES = 12


@sensitive_variables()
def new_sealed_seed(user_id: int) -> bytes:
    """Create a seed, and return it encrypted for this user."""
    nonce = secrets.token_bytes(_NONCE_BYTES)
    return nonce + _cipher(user_id).encrypt(nonce, secrets.token_bytes(20), None)


@sensitive_variables()
def unseal(sealed: bytes, user_id: int) -> bytes | None:
    """Decrypt a seed. Return None if it is another user's, or SECRET_KEY has changed."""
    try:
        return _cipher(user_id).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], None)
    except InvalidTag:
        return None


def _cipher(user_id: int) -> AESGCM:
    return AESGCM(hmac.digest(options.SECRET_KEY.encode(), b"fencewatch/second factor/1/%d" % user_id, "sha256"))


def _generator(seed: bytes) -> TOTP:
    return TOTP(seed, 6, SHA1(), STEP_SECONDS)  # noqa: S303  # the only parameters that every app supports


def key_of(seed: bytes) -> str:
    """Return a seed as users type it into an app."""
    return _in_fours(base64.b32encode(seed).decode(), " ")


def uri_of(seed: bytes, *, username: str) -> str:
    """Return the `otpauth:` URI of a QR code. It names the dashboard's host, to tell installations apart."""
    host = urlsplit(options.URL).hostname
    name = username[:60].replace(":", " ")  # a colon ends the issuer
    return _generator(seed).get_provisioning_uri(f"{name} ({host})" if host else name, "Fencewatch")


@sensitive_variables()
def normalised(typed: str) -> str:
    """Return a code in lower case, without spaces, dashes and invisible characters, and with ASCII digits."""
    text = unicodedata.normalize("NFKC", typed[:200]).lower()
    return "".join(str(unicodedata.decimal(one, one)) for one in text if one.isalnum())


def is_app_code(code: str) -> bool:
    """Return whether a normalised code has the form of an authenticator app's."""
    return bool(re.fullmatch("[0-9]{6}", code))


@sensitive_variables()
def step_of(seed: bytes, code: str) -> datetime.datetime | None:
    """Return the start of the time step that has this code: the current step, the one before or the one after."""
    now = int(timezone.now().timestamp()) // STEP_SECONDS * STEP_SECONDS
    steps = (now - STEP_SECONDS, now, now + STEP_SECONDS)
    fitting = [at for at in steps if hmac.compare_digest(_generator(seed).generate(at), code.encode())]
    return datetime.datetime.fromtimestamp(max(fitting), datetime.UTC) if fitting else None


def new_recovery_codes() -> list[str]:
    """Create a set of recovery codes."""
    return [_in_fours("".join(secrets.choice(_ALPHABET) for _ in range(16)), "-") for _ in range(RECOVERY_CODES)]


@sensitive_variables()
def recovery_hash(code: str, user_id: int) -> bytes:
    """Return the stored form of a recovery code. The code is random and long, so a fast hash is enough."""
    return hashlib.sha256(f"fencewatch/recovery code/1/{user_id}/{normalised(code)}".encode()).digest()


def _in_fours(text: str, between: str) -> str:
    return between.join(text[at : at + 4] for at in range(0, len(text), 4))
