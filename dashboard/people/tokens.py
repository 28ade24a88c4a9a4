"""Personal access tokens for the command line and the HTTP API. A token is shown once, and only its hash is stored.

The database revokes a token when the password changes, the account is closed or a role is removed
(operations/administration.sql). It also enforces a token's scope (db/guards/rights.sql).
"""

import datetime
import hashlib
import secrets
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from django.db import DatabaseError, transaction
from django.views.decorators.debug import sensitive_variables

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row
from fencewatch.workitems.features.accounts import host_users
from fencewatch.workitems.text.invisible import hidden_in

PREFIX = "fwt_"
LONGEST_DAYS = 366
LABEL_LENGTH = 100
MOST_TOKENS = 50  # valid ones, per user
SCOPES = {"read": "Read only", "act": "Read and act"}
# An earlier release knows no scopes, so it must not find a narrowed token. No text encodes to this byte.
_NARROWED = b"\xffnarrowed"

# A shard that got a narrowed token before it had the columns holds it with the defaults. Neither hash matches then.
_FIND = """
SELECT t.token_id, t.user_id, u.username, t.scope, t.tenant_digests,
       coalesce(t.last_login < clock_timestamp() - interval '10 minutes', true)
  FROM fencewatch.personal_token t JOIN fencewatch.auth_user u ON u.id = t.user_id
 WHERE t.token_hash IN (%(full)s, %(narrowed)s)
   AND (t.token_hash = %(full)s) = (t.scope = 'act' AND t.tenant_digests IS NULL)
   AND t.revoked_at IS NULL AND t.expires_at > (SELECT clock_timestamp()) AND u.is_active
"""
_NOTE_USE = """
UPDATE fencewatch.personal_token SET last_login = clock_timestamp()
 WHERE token_id IN (SELECT token_id FROM fencewatch.personal_token WHERE token_id = %s FOR UPDATE SKIP LOCKED)
"""
# The lock blocks a concurrent password change, and a second request for a token.
_LOCK_USER = "SELECT FROM fencewatch.auth_user WHERE id = %s AND password = %s AND is_active FOR NO KEY UPDATE"
_COUNT = """
SELECT count(*) FILTER (WHERE revoked_at IS NULL AND expires_at > clock_timestamp()), bool_or(form_id = %s)
  FROM fencewatch.personal_token WHERE user_id = %s
"""
_ADD = """
INSERT INTO fencewatch.personal_token (user_id, token_hash, label, expires_at, scope, tenant_digests, form_id)
VALUES (%s, %s, %s, clock_timestamp() + %s * interval '24 hours', %s, %s, %s)
"""
_LIST = """
SELECT token_id, label, created_at, expires_at, s.status, scope, tenant_digests, last_login
  FROM fencewatch.personal_token,
       LATERAL (SELECT CASE WHEN revoked_at IS NOT NULL THEN ended_as
                            WHEN expires_at <= (SELECT clock_timestamp()) THEN 'expired' ELSE 'good' END) s (status)
 WHERE user_id = %s ORDER BY s.status = 'good' DESC, token_id DESC LIMIT 200
"""


class AlreadyMade(ValueError):
    """The same form has already created a token."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Token:
    """A valid token's user and scope. Pass it to `operator_context`, which enforces the scope."""

    token_id: int
    user_id: int
    username: str
    scope: str  # a key of SCOPES
    tenants: tuple[bytes, ...] | None  # digests; None for all of the user's tenants

    @property
    def may_act(self) -> bool:
        """True unless the token is read-only."""
        return self.scope == "act"


@dataclass(frozen=True, slots=True)
class StoredToken:
    """A token's metadata, without the secret."""

    token_id: int
    label: str
    created_at: datetime.datetime
    expires_at: datetime.datetime
    status: str  # good, expired, revoked, password changed, account closed, role withdrawn
    scope: str
    tenants: list[bytes] | None
    used_at: datetime.datetime | None  # on this shard, and up to ten minutes too early


def longest_days(user_id: int) -> int:
    """Return the longest life of a new token of this user."""
    return LONGEST_DAYS


@sensitive_variables("token")
def make(
    *,
    user: Any,
    label: str,
    days: int,
    scope: str = "act",
    tenants: Iterable[bytes] | None = None,
    form_id: UUID | None = None,
) -> str:
    """Create and return a token for a user who has just authenticated. `user` has the `pk` and `password` of its row.

    Raises: ValueError if an argument is out of range, the user has too many tokens, or the password has changed in the
    meantime; AlreadyMade if `form_id` was used before.
    """
    longest, digests = longest_days(user.pk), None if tenants is None else sorted({bytes(one) for one in tenants})
    if not 1 <= days <= longest or len(label) > LABEL_LENGTH:
        raise ValueError(
            f"a token is valid for 1 to {longest} days, and its label has at most {LABEL_LENGTH} characters."
        )
    if not label.isprintable():
        raise ValueError(f"the label has {hidden_in(label) or 'a control character'}. Type it again.")
    if scope not in SCOPES or digests == []:
        raise ValueError(f"a token's scope is {' or '.join(SCOPES)}, in at least one tenant.")
    token = PREFIX + secrets.token_urlsafe(32)
    hashed = _hash(token, is_narrowed=scope != "act" or digests is not None)
    with transaction.atomic(using="accounts"):
        if not execute(_LOCK_USER, [user.pk, user.password], using="accounts"):
            raise ValueError("the password was changed or the account was closed. Try again.")
        valid, is_repeated = fetch_row(_COUNT, [form_id, user.pk], using="accounts")
        if is_repeated:
            raise AlreadyMade
        if valid >= MOST_TOKENS:
            raise ValueError(f"you have {MOST_TOKENS} valid tokens, which is the maximum. Revoke one first.")
        execute(_ADD, [user.pk, hashed, label, days, scope, digests, form_id], using="accounts")
    return token


@sensitive_variables("secret")
def authenticate(secret: str) -> Token | None:
    """Return the valid token with this secret, or None. Raises: PeopleUnreadable."""
    hashes = {"full": _hash(secret.strip(), is_narrowed=False), "narrowed": _hash(secret.strip(), is_narrowed=True)}
    found = fetch_row(_FIND, hashes, using="accounts")
    if found and options.PEOPLE_TABLE:
        # Look again after the refresh, which is what revokes the token after a change in the host's table.
        found = host_users.refresh(found[1]) and fetch_row(_FIND, hashes, using="accounts")
    if not found:
        return None
    token_id, user_id, username, scope, tenants, is_use_stale = found
    if is_use_stale:
        with suppress(DatabaseError):  # a shard that takes no writes still serves reads
            execute(_NOTE_USE, [token_id], using="accounts")
    digests = None if tenants is None else tuple(bytes(one) for one in tenants)
    return Token(token_id=token_id, user_id=user_id, username=username, scope=scope, tenants=digests)


def tokens_of(*, user_id: int) -> list[StoredToken]:
    """Return the user's tokens: valid ones first, then newest first."""
    return [StoredToken(*row) for row in fetch_all(_LIST, [user_id], using="accounts")]


def revoke(*, user_id: int, token_id: int) -> bool:
    """Revoke a token. Return False if the user has no such token or it is already revoked."""
    sql = (
        "UPDATE fencewatch.personal_token SET revoked_at = clock_timestamp()"
        " WHERE user_id = %s AND token_id = %s AND revoked_at IS NULL"
    )
    return bool(execute(sql, [user_id, token_id], using="accounts"))


@sensitive_variables("token")
def _hash(token: str, *, is_narrowed: bool) -> bytes:
    return hashlib.sha256((_NARROWED if is_narrowed else b"") + token.encode(errors="replace")).digest()
