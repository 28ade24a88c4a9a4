"""Sources on the brokers of tests, and reading from them."""

from typing import Any
from uuid import uuid4

from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.sources import Delivery, Queue

TRACE = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"


def source_of(url: str, **other: Any) -> Source:
    return Source(**{"name": "test", "url": url, "queue": f"work-{uuid4().hex[:8]}", "redeliver_seconds": 1} | other)


def receive_until(queue: Queue, count: int) -> list[Delivery]:
    """Receive several times, because a broker may return fewer messages than it has."""
    found: list[Delivery] = []
    for _ in range(30):
        found += queue.receive(limit=100, seconds=1.0)
        if len(found) >= count:
            break
    return found
