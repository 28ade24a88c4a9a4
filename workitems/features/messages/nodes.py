"""Connections to broker clusters. A RabbitMQ URL lists its nodes, separated by `;`. Redis names them in redirects."""

import re
from collections.abc import Callable
from contextlib import suppress
from urllib.parse import urlsplit

_answered: dict[str, str] = {}


def nodes_of(url: str) -> list[str]:
    """Split a cluster URL into one URL per node."""
    return re.split(r";(?=amqps?://)", url)


def at_host(url: str, host: str, port: int) -> str:
    """Return `url` with another host and port. An empty `host` keeps the current one."""
    parts = urlsplit(url)
    user, at, _ = parts.netloc.rpartition("@")
    host = host or parts.hostname or ""
    return parts._replace(netloc=f"{user}{at}{f'[{host}]' if ':' in host else host}:{port}").geturl()


def at_any_node[Opened](url: str, connect: Callable[[str], Opened]) -> Opened:
    """Connect to the first node that responds, starting with the last one used. If all fail, raise the last error."""
    nodes = nodes_of(url)
    first = nodes.index(_answered.get(url, nodes[0]))
    *others, last = nodes[first:] + nodes[:first]
    for node in others:
        _answered[url] = node
        with suppress(Exception):  # drivers raise many types
            return connect(node)
    _answered[url] = last
    return connect(last)
