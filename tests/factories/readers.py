"""People who may see different tenants, and the signed contexts under which the database shows them rows."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.conf import settings
from django.utils import timezone

from fencewatch.dashboard.people.access import Person, operator_context, sign_context
from fencewatch.workitems.db.tenancy import add_membership

NORTH, SOUTH, EVERYBODY, NOBODY, BOTH = 11, 12, 13, 14, 15


def add_people() -> None:
    """Add a person for each tenant, one for both, and one who sees everything. NOBODY gets no membership."""
    add_membership(user_id=NORTH, tenant_id="tenant-north", role="operator")
    add_membership(user_id=SOUTH, tenant_id="tenant-south", role="viewer")
    add_membership(user_id=BOTH, tenant_id="tenant-north", role="viewer")
    add_membership(user_id=BOTH, tenant_id="tenant-south", role="viewer")
    add_membership(user_id=EVERYBODY, tenant_id=None, role="auditor")


@contextmanager
def reading_as(user_id: int) -> Iterator[Person]:
    """Open the context of this person."""
    with operator_context(user_id) as person:
        yield person


def now() -> int:
    return int(timezone.now().timestamp())


def context(pid: int, **overrides: Any) -> str:
    """A signed context for this server process, by default of a person who sees everything."""
    content: dict[str, Any] = {
        "key": settings.CONTEXT_KEY,
        "user_id": NORTH,
        "sees_all": True,
        "tenants": (),
        "expires_at": now() + 30,
        "backend_pid": pid,
    }
    return sign_context(**{**content, **overrides})
