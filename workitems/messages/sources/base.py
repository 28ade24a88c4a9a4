"""The interface that each broker's client implements."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from fencewatch.workitems.errors import FencewatchError


class SourceUnreachable(FencewatchError):
    """The broker is away, or closed the connection. It delivers again what was not acknowledged."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Delivery:
    """A message that the broker delivered and still keeps. `redelivered`: it was delivered before.

    `traceparent`: its header of this name, as it came. Only the source uses `handle`.
    """

    body: bytes = field(repr=False)
    redelivered: bool
    traceparent: object = field(default=None, repr=False)
    handle: Any = field(repr=False)


class Queue(Protocol):
    """An open connection to a source.

    Every method raises SourceUnreachable when the broker is gone; then open a new one.
    """

    def receive(self, *, limit: int, seconds: float) -> list[Delivery]:
        """The available messages, at most `limit`. Waits about `seconds` for the first."""

    def acknowledge(self, deliveries: Sequence[Delivery]) -> None:
        """Tell the broker that these messages are committed, in the order in which they arrived.

        The broker then forgets them.
        """

    def make_room(self, *, held: int) -> None:
        """Let more messages come, although so many are not acknowledged."""

    def keep_alive(self) -> None:
        """Tell the broker that this process is alive. Call it every few seconds while the database is away."""

    def close(self) -> None:
        """Close the connection; never raises. What was not acknowledged is delivered again."""
