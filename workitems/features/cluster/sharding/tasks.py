"""The periodic task that syncs metadata between shards, so that one catches up after an outage.

Skipped or concurrent runs are harmless.
"""

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync


def carry() -> None:
    """Sync metadata between the shards, and send legal holds and erasures to tenants' former shards."""
    if shards.is_sharded() and not metadata_sync.state("keeper", with_news=False).is_suspended:
        _catch_up()
        metadata_sync.sync_erasures()


def _catch_up() -> None:
    """Sync metadata between all shards. A keeper outside `main` skips this if its shard is in sync with `main`."""
    if (here := shards.current_shard()) != shards.MAIN:
        states, faults = metadata_sync.survey(role="keeper", among=(shards.MAIN, here))
        if not faults and states[here].agrees_with(states[shards.MAIN]):
            return
    metadata_sync.sync(role="keeper")
