"""Tenants, their keys, people's roles, and which database role reads which model."""

import secrets
from typing import Any

from django.db import connections, models, transaction

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.identifiers import check_tenant_id, pads, tenant_digest

ROLES = ("viewer", "operator", "approver", "auditor")
_ACCOUNT_APPS = frozenset({"auth", "sessions", "contenttypes"})
_KEY_BYTES = 32


class Router:
    """A separate database role reads and writes users and sessions. Only the owner migrates."""

    def db_for_read(self, model: type[models.Model], **hints: Any) -> str:
        return "accounts" if model._meta.app_label in _ACCOUNT_APPS else DASHBOARD

    def db_for_write(self, model: type[models.Model], **hints: Any) -> str:
        return self.db_for_read(model)

    def allow_relation(self, obj1: models.Model, obj2: models.Model, **hints: Any) -> bool:
        return (obj1._meta.app_label in _ACCOUNT_APPS) == (obj2._meta.app_label in _ACCOUNT_APPS)

    def allow_migrate(self, db: str, app_label: str, **hints: Any) -> bool:
        return db.partition("@")[0] == "owner"


def add_tenant(*, tenant_id: str, label: str = "", using: str = "owner") -> bytes:
    """Add a tenant with a random key, and return its digest. Pages call the tenant by its `label`, never by its id.

    Raises: BadIdentifier; django.db.IntegrityError if the tenant exists.
    """
    check_tenant_id(tenant_id)
    key = secrets.token_bytes(_KEY_BYTES)
    inner, outer = pads(key)
    execute("SELECT fencewatch.add_tenant(%s, %s, %s, %s)", [tenant_id, label, inner, outer], using=using)
    return tenant_digest(key, tenant_id=tenant_id)


def label_tenant(*, tenant_id: str, label: str, using: str = "owner") -> bool:
    """Change what pages call a tenant; '' shows its digest. False: there is no such tenant.

    Raises: BadIdentifier; django.db.IntegrityError for a label that is the id or is longer than 60 characters.
    """
    check_tenant_id(tenant_id)
    return execute("UPDATE fencewatch.tenant SET label = %s WHERE tenant_id = %s", [label, tenant_id], using=using) > 0


def add_membership(*, user_id: int, tenant_id: str | None, role: str, reason: str = "", using: str = "owner") -> bool:
    """Give a person a role in one tenant, or in all of them (None). False: the person has it already.

    The change and its audit entry are one statement. Raises: ValueError for an unknown role.
    """
    if role not in ROLES:
        raise ValueError(f"role must be one of {', '.join(ROLES)}.")
    return bool(_administer("add_membership", [user_id, tenant_id, role], reason=reason, using=using))


def remove_membership(
    *, user_id: int, tenant_id: str | None, role: str, reason: str = "", using: str = "owner"
) -> bool:
    """Take a role away, with an audit entry. False: the person did not have it."""
    return bool(_administer("remove_membership", [user_id, tenant_id, role], reason=reason, using=using))


def add_to_team(*, user_id: int, team: str, reason: str = "", using: str = "owner") -> bool:
    """Add a person to a producer team, with an audit entry. False: the person is a member already.

    As soon as any team has a member, only its team decides about a job type's payloads, in the tenants of the members'
    roles.
    """
    return bool(_administer("add_to_team", [user_id, team], reason=reason, using=using))


def remove_from_team(*, user_id: int, team: str, reason: str = "", using: str = "owner") -> bool:
    """Remove a person from a producer team, with an audit entry. False: the person was no member."""
    return bool(_administer("remove_from_team", [user_id, team], reason=reason, using=using))


def give_right(*, role: str, verb: str, reason: str = "", using: str = "owner") -> bool:
    """Let a role use a verb, with an audit entry. False: it may already. Raises: ValueError for an unknown role."""
    if role not in ROLES:
        raise ValueError(f"role must be one of {', '.join(ROLES)}.")
    return bool(_administer("give_right", [role, verb], reason=reason, using=using))


def take_right(*, role: str, verb: str, reason: str = "", using: str = "owner") -> bool:
    """Take a verb from a role, with an audit entry. False: the role did not have it."""
    return bool(_administer("take_right", [role, verb], reason=reason, using=using))


def allow_worker(*, role: str, tenant_id: str | None, reason: str = "", using: str = "owner") -> bool | None:
    """Let a role of workers see one tenant, or all of them (None), with an audit entry. False: it does already.

    The role has to be a member of fencewatch_worker, which itself sees all tenants. None: the database has no such
    role.
    Raises: django.db.IntegrityError for an unknown tenant.
    """
    return _administer("allow_worker", [role, tenant_id], reason=reason, using=using)


def withdraw_worker(*, role: str, tenant_id: str | None, reason: str = "", using: str = "owner") -> bool:
    """Take one tenant, or all of them (None), from a role of workers, with an audit entry.

    False: it did not have that.
    """
    return bool(_administer("withdraw_worker", [role, tenant_id], reason=reason, using=using))


def _administer(function: str, arguments: list[Any], *, reason: str, using: str) -> bool | None:
    marks = ", ".join(["%s"] * len(arguments))
    with audit_context(reason=reason, using=using):
        changed = fetch_value(f"SELECT fencewatch.{function}({marks})", arguments, using=using)
    return None if changed is None else bool(changed)


def install_context_key(*, key: bytes, using: str = "owner") -> None:
    """Let the database accept signed contexts of this key, and of no earlier one."""
    inner, outer = pads(key)
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        cursor.execute("SELECT inner_pad FROM fencewatch.context_key WHERE retired_at IS NULL FOR UPDATE")
        if [bytes(row[0]) for row in cursor.fetchall()] == [inner]:
            return
        cursor.execute("UPDATE fencewatch.context_key SET retired_at = clock_timestamp() WHERE retired_at IS NULL")
        cursor.execute(
            "INSERT INTO fencewatch.context_key (version, inner_pad, outer_pad)"
            " SELECT coalesce(max(version), 0) + 1, %s, %s FROM fencewatch.context_key",
            [inner, outer],
        )
