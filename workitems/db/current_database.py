"""The name of the database that this thread works on. Most installations have only one, called `main`.

Rows that queries return carry this name. Only features/cluster/shards.py switches a thread to another database.
"""

import threading

from fencewatch.workitems.conf.databases import MAIN, NAME_KEY
from fencewatch.workitems.db.own_connections import handler

this_thread = threading.local()


def names() -> tuple[str, ...]:
    """Return the names of all shards, with `main` first."""
    return tuple(dict.fromkeys([MAIN, *sorted(one.get(NAME_KEY, MAIN) for one in handler().settings.values())]))


def is_sharded() -> bool:
    """Return whether any shard besides `main` is configured."""
    return len(names()) > 1


def current_shard() -> str:
    """Return the shard that Django aliases without an `@` suffix, such as `worker`, connect to in this thread."""
    return getattr(this_thread, "shard", "") or own_shard()


def shown_name() -> str:
    """Return the current shard's name for display in the dashboard, or "" if there is only one shard."""
    return current_shard() if is_sharded() else ""


def own_shard() -> str:
    """Return the shard that this process works on unless a thread switches to another."""
    return next((str(handler().settings[role].get(NAME_KEY, MAIN)) for role in switched_roles()), MAIN)


def switched_roles() -> list[str]:
    """Return the aliases, such as `worker`, that have a connection to each shard."""
    return sorted({key.partition("@")[0] for key, one in handler().settings.items() if "@" in key and NAME_KEY in one})
