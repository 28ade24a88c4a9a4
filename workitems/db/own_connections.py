"""Access to Fencewatch's database connections, which a mounted dashboard keeps out of the host's DATABASES.

The host's migrations, tests and transactions thus never see them. Within `using`, this thread reaches them by their
usual aliases, as in `connections["accounts"]`.
"""

import contextlib
from collections.abc import Callable, Iterator

from django.db import connections
from django.db.utils import ConnectionHandler

from fencewatch.workitems.conf import mount


def handler() -> ConnectionHandler:
    """Return the handler that lists Fencewatch's aliases: Django's, unless the dashboard is mounted."""
    found = mount.current.get()
    return connections if found is None or found.connections is None else found.connections


@contextlib.contextmanager
def using(mounted: mount.Mount | None) -> Iterator[None]:
    """Within the block, apply a mounted dashboard's options and aliases in this thread. Release its connections after."""
    if mounted is None or mounted.connections is None:
        yield
        return
    own = {alias: mounted.connections[alias] for alias in mounted.connections}
    hidden = {alias: connections[alias] for alias in own if alias in connections.settings}  # the host's, of that name
    token = mount.current.set(mounted)
    for alias, connection in own.items():
        connections[alias] = connection
    try:
        yield
    finally:
        mount.current.reset(token)
        for alias in own:
            if alias in hidden:
                connections[alias] = hidden[alias]
            else:
                del connections[alias]
        for connection in own.values():
            if not connection.in_atomic_block:
                connection.close()  # under ASGI the thread ends with the request


def for_thread[**P](function: Callable[P, None]) -> Callable[P, None]:
    """Wrap the target of a new thread, so that it has the same aliases as this thread."""
    mounted = mount.current.get()

    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        with using(mounted):
            function(*args, **kwargs)

    return run
