"""Identities at the OpenID provider, and the accounts that they belong to (workitems/features/accounts/oidc.sql)."""

import datetime
import hmac
import json
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from django.conf import settings
from django.db import transaction

from fencewatch.version import __version__
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_row

SIGNATURE_SECONDS = 30


@dataclass(frozen=True, slots=True)
class Identity:
    """An account's identity. Its tokens and its rights from groups work until `valid_until`."""

    issuer: str
    subject: str
    groups: list[str]  # only those that were mapped at the latest sign-in
    linked_at: datetime.datetime
    valid_until: datetime.datetime


def identity_of(user_id: int) -> Identity | None:
    """Return the identity that this account is linked to, or None."""
    sql = (
        "SELECT issuer, subject, groups, linked_at, valid_until FROM fencewatch.oidc_identity"
        " WHERE user_id = %s AND unlinked_at IS NULL"
    )
    found = fetch_row(sql, [user_id], using="accounts")
    return Identity(*found) if found else None


def is_linked(user_id: int) -> bool:
    """Return whether this account signs in by single sign-on, and so never by password."""
    return identity_of(user_id) is not None


def account_section(user_id: int) -> dict[str, Any]:
    """Return the account page's context. A link to a former issuer counts as none, so that it can be replaced."""
    if settings.OIDC is None:
        return {}
    own = identity_of(user_id)
    is_current = own is not None and own.issuer.rstrip("/") == settings.OIDC.issuer.rstrip("/")
    return {"provider_name": urlsplit(settings.OIDC.issuer).hostname, "identity": own if is_current else None}


def record_sign_in(**request: Any) -> tuple[int | None, str | None]:
    """Call `fencewatch.oidc_sign_in` with these fields, on main. Return the account, and the reason for a refusal."""
    with transaction.atomic(using="accounts"):
        transaction_id, expires_at, _ = fetch_row(
            "SELECT pg_current_xact_id()::text, floor(extract(epoch FROM clock_timestamp()))::bigint + %s,"
            " set_config('fencewatch.software_version', %s, true)",
            [SIGNATURE_SECONDS, __version__],
            using="accounts",
        )
        text = json.dumps({"expires_at": expires_at, **request})
        signature = hmac.digest(options.CONTEXT_KEY or b"", f"oidc|{transaction_id}|{text}".encode(), "sha256")
        sql = "SELECT person, fault FROM fencewatch.oidc_sign_in(%s, %s)"
        user_id, fault = fetch_row(sql, [text, signature], using="accounts")
    return user_id, fault
