"""The question whether the current shard holds an item. While a tenant moves, two shards have its rows."""

import enum

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.queries.find import current
from fencewatch.workitems.queries.scope import Scope

_ITEM_IS_HERE = """
SELECT FROM fencewatch.item_key k JOIN fencewatch.tenant t USING (tenant_digest)
 WHERE t.lives_in IS NULL AND k.op_digest = %(digest)s
"""


class Holds(enum.IntEnum):
    """How much of an object a shard has."""

    NOTHING = 0
    COPY = 1  # the shard has a copy of an item whose tenant is moving
    OWNER = 2


def holds_item(scope: Scope, digest: bytes) -> Holds:
    """Return how much the current shard has of the item with this digest, which may date from before a key rotation."""
    now = current(scope, digest)
    if now is None:
        return Holds.NOTHING
    return Holds.OWNER if fetch_all(_ITEM_IS_HERE, {"digest": now}, using=DASHBOARD) else Holds.COPY
