"""Personal access tokens for the command line. A token is shown once, and only its hash is stored.

The database revokes a token when the password changes, the account is closed or a role is removed
(operations/administration.sql).
"""

import datetime
import hashlib
import secrets
from dataclasses import dataclass
from typing import Any

from django.contrib.auth import get_backends

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value

PREFIX = "fwt_"
LONGEST_DAYS = 366


@dataclass(frozen=True, slots=True)
class StoredToken:
    """A token's metadata, without the secret."""

    token_id: int
    label: str
    created_at: datetime.datetime
    expires_at: datetime.datetime
    status: str  # good, expired, revoked, password changed, account closed, role withdrawn


def make(*, user: Any, label: str, days: int) -> str:
    """Create and return a token for a user who has just authenticated with a password.

    Raises: ValueError if the label or lifetime is out of range, or if the password has changed in the meantime.
    """
    if not 1 <= days <= LONGEST_DAYS or len(label) > 100:
        raise ValueError(f"a token is valid for 1 to {LONGEST_DAYS} days, and its label has at most 100 characters.")
    token = PREFIX + secrets.token_urlsafe(32)
    sql = (
        "INSERT INTO fencewatch.personal_token (user_id, token_hash, label, expires_at) SELECT u.id, %s, %s,"
        " clock_timestamp() + %s * interval '24 hours' FROM fencewatch.auth_user u WHERE u.id = %s AND"
        " u.password = %s AND u.is_active FOR SHARE"  # blocks a concurrent password change
    )
    if not execute(sql, [_hash(token), label, days, user.pk, user.password], using="accounts"):
        raise ValueError("the password was changed or the account was closed. Try again.")
    return token


def user_of(token: str) -> Any | None:
    """Return the token's user, or None if the token is not valid."""
    holder = _holder(token)
    user = None if holder is None else get_backends()[0].get_user(holder)
    # Check again: loading the user is what revokes the token after a password change in the host's table.
    return user if user is not None and _holder(token) else None


def _holder(token: str) -> int | None:
    sql = (
        "SELECT user_id FROM fencewatch.personal_token WHERE token_hash = %s AND revoked_at IS NULL"
        " AND expires_at > (SELECT clock_timestamp())"
    )
    user_id: int | None = fetch_value(sql, [_hash(token.strip())], using="accounts")
    return user_id


def tokens_of(*, user_id: int) -> list[StoredToken]:
    """Return the user's tokens, newest first."""
    sql = (
        "SELECT token_id, label, created_at, expires_at, CASE WHEN revoked_at IS NOT NULL THEN ended_as"
        " WHEN expires_at <= (SELECT clock_timestamp()) THEN 'expired' ELSE 'good' END"
        " FROM fencewatch.personal_token WHERE user_id = %s ORDER BY token_id DESC LIMIT 200"
    )
    return [StoredToken(*row) for row in fetch_all(sql, [user_id], using="accounts")]


def revoke(*, user_id: int, token_id: int) -> bool:
    """Revoke a token. Return False if the user has no such token or it is already revoked."""
    sql = (
        "UPDATE fencewatch.personal_token SET revoked_at = clock_timestamp()"
        " WHERE user_id = %s AND token_id = %s AND revoked_at IS NULL"
    )
    return bool(execute(sql, [user_id, token_id], using="accounts"))


def _hash(token: str) -> bytes:
    return hashlib.sha256(token.encode(errors="replace")).digest()
