"""A tenant in each of the three databases, and what the databases hold."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from fencewatch.workitems.jobs import routes
from tests.fixtures.several import Three

TENANT_IN = {"main": "tenant-north", "east": "tenant-east", "west": "tenant-west"}
NORTH, EAST, WEST = TENANT_IN.values()


def spread(three: Three) -> None:
    routes.last_seen.clear()
    for name in ("east", "west"):
        three.add_tenant(TENANT_IN[name], label=name, to=name)


def values(three: Three, name: str, query: str = "SELECT operation_id FROM work_item") -> list[Any]:
    return sorted(value for (value,) in three.superusers[name].execute(query.encode()))


@contextmanager
def hand_over(three: Three, tenant: str, *, of: str, to: str) -> Iterator[None]:
    """A hand-over that begins, and is given up at the end of the block."""
    home = three.superusers[of]
    home.execute("UPDATE tenant SET leaves_for = %s WHERE tenant_id = %s", [to, tenant])
    home.execute("SELECT pg_advisory_lock(gate_of(tenant_digest)) FROM tenant WHERE tenant_id = %s", [tenant])
    try:
        yield
    finally:
        home.execute("UPDATE tenant SET leaves_for = NULL; SELECT pg_advisory_unlock_all()")
