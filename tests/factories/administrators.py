"""Requests of administrators, and a clock for end dates."""

import datetime
from typing import Any

from fencewatch.dashboard.people import directory
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.statements import fetch_value
from tests.factories.people import add_person

NORTH, SOUTH = "tenant-north", "tenant-south"
LATER = datetime.datetime(2999, 1, 1, tzinfo=datetime.UTC)
SOONER = datetime.datetime(2998, 1, 1, tzinfo=datetime.UTC)


def add_administrator(name: str, *tenants: str | None) -> Any:
    return add_person(name, *tenants, role="administrator")


def tenant_digest(tenant_id: str | None) -> bytes | None:
    """The digest of a tenant. None stands for all tenants, and an unknown id gets a digest that no tenant has."""
    sql = "SELECT tenant_digest FROM fencewatch.tenant WHERE tenant_id = %s"
    return None if tenant_id is None else fetch_value(sql, [tenant_id], using="owner") or b"\7" * 32


def administer(by: Any, change: Any, user: Any, *roles: tuple[str, str | None], **more: Any) -> str:
    """Send a request about a user, a name or an id. Returns "applied", or the reason code."""
    named = [(role, tenant_digest(tenant)) for role, tenant in roles]
    with operator_context(by.pk, writes=True) as person:
        result = directory.administer(
            person, change, getattr(user, "pk", user), roles=named, **{"reason": "why"} | more
        )
    return result.because or result.outcome


def roles_of(superuser: Any, user: Any) -> set[tuple[str, str | None]]:
    return set(superuser.execute("SELECT role, tenant_id FROM membership WHERE user_id = %s", [user.pk]).fetchall())


def let_end(superuser: Any, user: Any, table: str = "membership") -> datetime.datetime:
    """End the user's roles, or teams, by the database's clock. The rows stay. Returns that moment."""
    (moment,) = superuser.execute("SELECT clock_timestamp()").fetchone()
    superuser.execute(f"UPDATE {table} SET ends_at = %s WHERE user_id = %s", [moment, user.pk])
    return moment
