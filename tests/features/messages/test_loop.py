"""The intake's loop: which messages are committed together, and how long it waits for a broker or database."""

from collections.abc import Sequence
from threading import Event
from typing import Any

import pytest

from fencewatch.workitems.features.messages import loop
from fencewatch.workitems.features.messages.batching import AT_ONCE_BYTES, batches
from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.intake import Unavailable
from fencewatch.workitems.features.messages.loop import LONGEST_PAUSE_SECONDS, Backoff, take_messages
from fencewatch.workitems.features.messages.sources import Delivery, SourceUnreachable
from tests.factories.messages import items, message, register_job_type

SOURCE = Source(name="test", url="redis://nobody", queue="work")


def delivery(body: bytes = b"{}", *, again: bool = False) -> Delivery:
    return Delivery(body=body, redelivered=again, handle=body)


def test_each_redelivered_message_is_committed_alone() -> None:
    new, old = delivery(), delivery(again=True)

    found = [len(portion) for portion in batches([new, new, old, old, new, new])]

    assert found == [2, 1, 1, 2]


def test_a_batch_has_a_limited_size_and_no_message_is_left_out() -> None:
    large = delivery(b"x" * (AT_ONCE_BYTES // 3))
    found = list(batches([large] * 8))

    assert [len(portion) for portion in found] == [3, 3, 2]
    assert list(batches([])) == []


def test_random_pauses_grow_up_to_half_a_minute_and_can_be_reset() -> None:
    pause = Backoff()
    longest = [0.5 * 2**number for number in range(6)]
    for maximum in longest:
        assert maximum / 2 <= pause.next() <= maximum
    for _ in range(50):
        assert LONGEST_PAUSE_SECONDS / 2 <= pause.next() <= LONGEST_PAUSE_SECONDS
    pause.reset()
    assert pause.next() <= 0.5


class Scripted:
    """A queue that returns or raises the given steps, one for each call."""

    def __init__(self, *steps: Any) -> None:
        self.steps = list(steps)
        self.acknowledged: list[bytes] = []
        self.kept_alive = 0

    def receive(self, *, limit: int, seconds: float) -> list[Delivery]:
        step = self.steps.pop(0)
        if isinstance(step, Exception):
            raise step
        return step() if callable(step) else step

    def acknowledge(self, deliveries: Sequence[Delivery]) -> None:
        self.acknowledged += [delivery.body for delivery in deliveries]

    def keep_alive(self) -> None:
        self.kept_alive += 1

    def close(self) -> None:
        pass


def test_the_loop_connects_again_to_a_lost_broker_and_waits_for_the_database(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    register_job_type()
    stop = Event()
    bodies = [message(tenants[0], f"op-{number}") for number in range(2)]

    def end() -> list[Delivery]:
        stop.set()
        return []

    queues = [
        Scripted([delivery(bodies[0])], SourceUnreachable("gone")),
        Scripted([delivery(bodies[0], again=True), delivery(bodies[1])], end),
    ]
    connections: list[Any] = [queues[0], SourceUnreachable("away"), queues[1]]
    failures = [True, False, True, True, False]
    original = loop.store_messages

    def settle(*arguments: Any, **options: Any) -> Any:
        if failures and failures.pop(0):
            raise Unavailable
        return original(*arguments, **options)

    def open_queue(source: Source) -> Any:
        found = connections.pop(0)
        if isinstance(found, Exception):
            raise found
        return found

    monkeypatch.setattr(loop, "open_queue", open_queue)
    monkeypatch.setattr(loop, "store_messages", settle)
    monkeypatch.setattr(loop, "FIRST_PAUSE_SECONDS", 0.01)

    take_messages(SOURCE, stop=stop)

    assert len(items(superuser)) == 2
    assert [queue.acknowledged for queue in queues] == [bodies[:1], bodies]
    assert [queue.kept_alive for queue in queues] == [1, 2]


def test_a_loop_that_is_ended_while_the_database_is_down_acknowledges_nothing(
    database: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    stop, queue = Event(), Scripted([delivery()])

    def settle(*arguments: Any, **options: Any) -> Any:
        stop.set()
        raise Unavailable

    monkeypatch.setattr(loop, "open_queue", lambda source: queue)
    monkeypatch.setattr(loop, "store_messages", settle)

    take_messages(SOURCE, stop=stop)

    assert queue.acknowledged == []
