"""Webhook tokens, with which a program settles the items of some job types and tenants over HTTP.

A token is shown once, and only its SHA-256 is stored. The database checks it (webhook_tokens.sql).
"""

import datetime
import hashlib
import secrets
from collections.abc import Collection
from dataclasses import dataclass, field

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.identifiers import check_tenant_id, is_storable
from fencewatch.workitems.jobs.http.webhooks import Settled, checked_report
from fencewatch.workitems.jobs.producer import ask
from fencewatch.workitems.states import State

PREFIX = "fwh_"
LONGEST_DAYS = 366
LABEL_CHARS = 100
MOST_JOB_TYPES = 100
MOST_TENANTS = 1_000

_LISTED = """
SELECT token_id, label, job_types, tenants, created_at, expires_at,
       CASE WHEN revoked_at IS NOT NULL THEN 'revoked' WHEN expires_at <= clock_timestamp() THEN 'expired' ELSE 'good' END
  FROM fencewatch.webhook_token ORDER BY token_id
"""
_SETTLE = (
    "SELECT outcome, because, state"
    " FROM fencewatch.settle_by_token(%b::text, %b::text, %b::text, %b::text, %b::text, %b::text, %b::text)"
)


@dataclass(frozen=True, kw_only=True, slots=True)
class NewToken:
    """A new webhook token's id and secret. The secret cannot be shown again."""

    token_id: int
    secret: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class StoredToken:
    """A webhook token without its secret. `tenants` holds digests, and `status` is good, expired or revoked."""

    token_id: int
    label: str
    job_types: list[str]
    tenants: list[bytes]
    created_at: datetime.datetime
    expires_at: datetime.datetime
    status: str


def add(
    *, tenant_ids: Collection[str], job_types: Collection[str], label: str, days: int, reason: str = ""
) -> NewToken:
    """Create a token for these tenants and job types, with an audit entry for each tenant.

    Raises: BadIdentifier; ValueError if a tenant or job type does not exist, or an argument is out of range.
    """
    tenant_ids, job_types = sorted(set(tenant_ids)), sorted(set(job_types))
    for tenant_id in tenant_ids:
        check_tenant_id(tenant_id)
    if not 1 <= days <= LONGEST_DAYS:
        raise ValueError(f"a webhook token lasts 1 to {LONGEST_DAYS} days.")
    if not 1 <= len(label) <= LABEL_CHARS or not label.isprintable():
        raise ValueError(f"a label is one line of 1 to {LABEL_CHARS} characters: a name for this token.")
    if not (1 <= len(tenant_ids) <= MOST_TENANTS and 1 <= len(job_types) <= MOST_JOB_TYPES):
        raise ValueError(f"a webhook token is for 1 to {MOST_TENANTS:,} tenants and 1 to {MOST_JOB_TYPES} job types.")
    secret = PREFIX + secrets.token_urlsafe(32)
    with audit_context(reason=reason):
        sql = (
            "SELECT tenant_digest FROM fencewatch.tenant WHERE tenant_id = ANY (%s) AND erased_since IS NULL ORDER BY 1"
        )
        tenants = [digest for (digest,) in fetch_all(sql, [tenant_ids], using="owner")]
        if len(tenants) < len(tenant_ids):
            raise ValueError("one of these tenants does not exist. `fencewatch tenant list` shows all.")
        values = [tenants, job_types, label, hashlib.sha256(secret.encode()).digest(), days]
        sql = "SELECT fencewatch.add_webhook_token(%s::bytea[], %s::text[], %s, %s, %s)"
        token_id = fetch_value(sql, values, using="owner") if all(map(is_storable, job_types)) else None
    if token_id is None:
        raise ValueError("one of these job types does not exist. `fencewatch sync_job_types` registers them.")
    return NewToken(token_id=token_id, secret=secret)


def revoke(token_id: int, *, reason: str = "") -> bool | None:
    """Revoke a token, with audit entries. Return False if it was already revoked, None if it does not exist."""
    if not 1 <= token_id < 2**63:
        return None
    with audit_context(reason=reason):
        ended: bool | None = fetch_value(
            "SELECT fencewatch.revoke_webhook_token(%s::bigint)", [token_id], using="owner"
        )
    return ended


def stored() -> list[StoredToken]:
    """Return all webhook tokens, oldest first."""
    return [StoredToken(*row) for row in fetch_all(_LISTED, using="owner")]


def id_of(secret: str) -> int | None:
    """Return the id of the webhook token with this secret, or None if it is not valid."""
    if not (secret.startswith(PREFIX) and is_storable(secret)):
        return None
    token_id: int | None = ask("SELECT fencewatch.webhook_token_of(%b::text)", [secret], using=DASHBOARD)[0][0]
    return token_id


def settle(
    secret: str,
    job_type: str,
    result: str,
    *,
    key: str | None,
    reference: str | None,
    tenant: str | None,
    code: str | None,
) -> Settled:
    """Settle an item as `Job.settle` does, if the token allows it. webhook_tokens.sql lists the further refusals.

    Raises: BadItem or BadIdentifier for invalid arguments; LivesElsewhere if the tenant is on another shard.
    """
    report = checked_report(result, key=key, reference=reference, code=code)
    if tenant is not None:
        check_tenant_id(tenant)
    ((outcome, because, state),) = ask(_SETTLE, [secret, tenant, job_type, *report], using=DASHBOARD)
    return Settled(outcome=outcome, because=because, state=state and State(state))
