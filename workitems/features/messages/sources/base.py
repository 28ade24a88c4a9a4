"""The interface that each broker's client implements."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from fencewatch.workitems.errors import FencewatchError


class SourceUnreachable(FencewatchError):
    """The broker is unreachable or closed the connection. It will redeliver all unacknowledged messages."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Delivery:
    """An unacknowledged message from a broker, with its raw `traceparent` header. `handle` is private to the client."""

    body: bytes = field(repr=False)
    redelivered: bool
    traceparent: object = field(default=None, repr=False)
    handle: Any = field(repr=False)


class Queue(Protocol):
    """An open connection to a source queue. After a method raises SourceUnreachable, open a new connection."""

    def receive(self, *, limit: int, seconds: float) -> list[Delivery]:
        """Return up to `limit` available messages, waiting about `seconds` for the first."""

    def acknowledge(self, deliveries: Sequence[Delivery]) -> None:
        """Acknowledge committed messages, given in their order of arrival, so that the broker deletes them."""

    def make_room(self, *, held: int) -> None:
        """Raise the prefetch limit if needed, so that new messages arrive while `held` ones stay unacknowledged."""

    def keep_alive(self) -> None:
        """Keep the broker connection alive. Call it every few seconds while the database is unreachable."""

    def close(self) -> None:
        """Close the connection without raising. The broker redelivers unacknowledged messages."""
