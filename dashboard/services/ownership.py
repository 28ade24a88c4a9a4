"""Tests of whether the current shard holds an object, for `Caller.on_shard_of`. During a move, two shards have rows."""

import enum
from collections.abc import Callable, Sequence
from uuid import UUID

from django.db.models import Model

from fencewatch.dashboard.people.access import Person
from fencewatch.workitems.models import ItemKey, Tenant
from fencewatch.workitems.queries.approvals import approval_requests
from fencewatch.workitems.queries.work import find


class Holds(enum.IntEnum):
    """How much of an object a shard has."""

    NOTHING = 0
    COPY = 1  # the shard has a copy of an item whose tenant is moving
    OWNER = 2


type Locator = Callable[[Person], Holds]


def of_item(digest: bytes) -> Locator:
    """Return the locator of an item. Its digest may date from before a key rotation."""

    def holds(person: Person) -> Holds:
        if owned_digests([digest]):
            return Holds.OWNER
        return Holds.COPY if find.current_digest(person.scope, digest) else Holds.NOTHING

    return holds


def of_request(request_id: UUID) -> Locator:
    """Return the locator of a request for a second approver."""
    return lambda _: owner_if(approval_requests.by_id(request_id) is not None)


def of_tenant(digest: bytes) -> Locator:
    """Return the locator of a tenant."""
    return lambda _: owner_if(Tenant.objects.for_tenants([digest]).filter(lives_in=None).exists())


def of_row(model: type[Model], key: object) -> Locator:
    """Return the locator of an object that stays on its shard, such as a batch."""
    return lambda _: owner_if(model._default_manager.filter(pk=key).exists())


def owner_if(is_here: bool) -> Holds:
    """Return OWNER or NOTHING."""
    return Holds.OWNER if is_here else Holds.NOTHING


def owned_digests(digests: Sequence[bytes]) -> dict[bytes, bytes]:
    """Map those digests whose item the user sees, and whose tenant lives on this shard, to the items' current digests."""
    current = find.current_digests(digests)
    tenants = Tenant.objects.for_all().filter(lives_in=None).values("tenant_digest")
    keys = ItemKey.objects.for_all().filter(op_digest__in=current.values(), tenant_digest__in=tenants)
    owned = set(map(bytes, keys.values_list("op_digest", flat=True)))
    return {given: digest for given, digest in current.items() if digest in owned}
