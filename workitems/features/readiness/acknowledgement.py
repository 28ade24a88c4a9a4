"""The readiness check that `fencewatch intake` acknowledges a queue message only after committing its work item."""

from collections.abc import Sequence
from contextlib import suppress
from threading import Event

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.loop import Backoff, consume
from fencewatch.workitems.features.messages.sources import Delivery
from fencewatch.workitems.features.readiness.database_rules import rolled_back
from fencewatch.workitems.features.readiness.result import Result, fails, holds


class _Queue:
    """A fake queue that delivers one message and records whether it was acknowledged."""

    def __init__(self, stop: Event) -> None:
        self.acknowledged = False
        self._stop = stop

    def receive(self, *, limit: int, seconds: float) -> list[Delivery]:
        return [Delivery(body=b"{}", redelivered=False, handle=None)]

    def acknowledge(self, deliveries: Sequence[Delivery]) -> None:
        self.acknowledged = True
        self._stop.set()

    def make_room(self, *, held: int) -> None:
        pass

    def keep_alive(self) -> None:
        self._stop.set()  # the message was not stored, and the loop would retry forever

    def close(self) -> None:
        pass


def acknowledged_late(using: str) -> Result:
    """Check that the intake does not acknowledge a broker message that it failed to commit, using a fake queue."""
    stop = Event()
    queue = _Queue(stop)
    with rolled_back(using), suppress(RuntimeError):  # `store_messages` raises this inside a transaction
        consume(
            queue,
            Source(name="probe", url="", queue="probe"),
            stop=stop,
            using=using,
            pause=Backoff(),
            among=[shards.current_shard()],
        )
    if queue.acknowledged:
        return fails("The intake acknowledged a message that was not committed.")
    return holds("The intake did not acknowledge a message whose commit failed. `enqueue` commits with its caller.")
