"""A filter that names the server that a page was read from."""

import math
from collections.abc import Mapping

from django import template

from fencewatch.dashboard.people.sources import Source
from fencewatch.workitems.features.cluster import shards

register = template.Library()


@register.filter
def read_from(sources: Mapping[str, Source]) -> str:
    """Return a sentence such as `Read from the replica, 3 s behind.` for each database that has a replica."""
    return " ".join(
        f"{name}: read from {_server(source)}." if shards.is_sharded() else f"Read from {_server(source)}."
        for name, source in sorted(sources.items())
    )


def _server(source: Source) -> str:
    if not source.is_replica:
        return f"the primary, because the replica {source.unfit}" if source.unfit else "the primary"
    if source.lag >= 1:
        return f"the replica, {math.ceil(source.lag)} s behind"
    return "the replica, less than 1 s behind" if source.lag else "the replica, up to date"
