"""The keeper's task that lets a database catch up after it was away.

The task has no arguments. If it is left out, the next one does its work; two at the same time do no harm.
"""

from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards


def carry() -> None:
    """Keep all databases the same, and let holds and erasures reach the databases that tenants have left."""
    if shards.is_sharded() and not metadata_sync.state("keeper", with_news=False).is_suspended:
        _catch_up()
        metadata_sync.sync_erasures()


def _catch_up() -> None:
    """The keepers of other databases than main only step in if theirs may be behind."""
    if (here := shards.current_shard()) != shards.MAIN:
        states, faults = metadata_sync.survey(role="keeper", among=(shards.MAIN, here))
        if not faults and states[here].agrees_with(states[shards.MAIN]):
            return
    metadata_sync.sync(role="keeper")
