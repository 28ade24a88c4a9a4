"""The consumer loop for a broker queue: receive messages, store them as items, commit, and only then acknowledge.

While the broker or database is unreachable, the loop backs off for up to 30 seconds and acknowledges nothing.
Redelivered messages are stored one at a time, so that a crash is counted only against the message that caused it.

A queue is opened only while a database is reachable and not suspended. Otherwise a restored copy with production's
settings would consume production's messages.
"""

import logging
import random
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from threading import Event

from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.messages.batching import AT_ONCE, batches, received_from
from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.intake import Unavailable, store_messages
from fencewatch.workitems.features.messages.shard_router import ShardRouter
from fencewatch.workitems.features.messages.sources import Delivery, Queue, SourceUnreachable, open_queue

log = logging.getLogger(__name__)

FIRST_PAUSE_SECONDS, LONGEST_PAUSE_SECONDS = 0.5, 30.0
KEEP_ALIVE_SECONDS = 5.0
RECEIVE_SECONDS = 1.0
ASK_AGAIN_SECONDS = 1.0

_random = random.SystemRandom()


class Backoff:
    """Exponential backoff up to 30 seconds, with random jitter that shortens each delay by up to half."""

    def __init__(self) -> None:
        self._tries = 0

    def next(self) -> float:
        """Return the delay in seconds before the next retry."""
        longest = min(FIRST_PAUSE_SECONDS * 2.0 ** min(self._tries, 10), LONGEST_PAUSE_SECONDS)
        self._tries += 1
        return longest * _random.uniform(0.5, 1.0)

    def reset(self) -> None:
        """Start again from the shortest delay, after a success."""
        self._tries = 0


def take_messages(source: Source, *, stop: Event, using: str = "intake") -> None:
    """Turn a broker queue's messages into items until `stop` is set. Any left unstored will be redelivered."""
    pause = Backoff()
    while _wait_for_database(source, stop=stop, using=using):
        try:
            with closing(open_queue(source)) as queue:
                log.info("taking in from %s", source.name)
                consume(queue, source, stop=stop, using=using, pause=pause, suspension=partial(_suspension, using))
        except SourceUnreachable as error:
            seconds = pause.next()
            log.warning("%s is unreachable (%s); retrying in %.1f s", source.name, error, seconds)
            stop.wait(seconds)


def _suspension(using: str) -> str | None:
    """Return the reason for the database's suspension, or None if it is not suspended. Raises Unavailable."""
    try:
        return marks.check_in(using=using)
    except DatabaseError, InterfaceError:
        connections[using].close()
        raise Unavailable from None


def _wait_for_database(source: Source, *, stop: Event, using: str) -> bool:
    """Wait until some database is reachable and not suspended. Return False if `stop` is set first."""

    def obstacle() -> str:
        try:
            return f"is suspended ({because})" if (because := _suspension(using)) else ""
        except Unavailable:
            return "does not answer"

    reported = None
    while not stop.is_set():
        if shards.is_sharded():
            found = shards.query_each(obstacle, seconds=KEEP_ALIVE_SECONDS, grace=0, suffices=lambda why: not why).found
        else:
            found = {shards.current_shard(): obstacle()}
        if "" in found.values():
            return True
        if found != reported:
            reported = found
            why = ", ".join(f"{name} {found.get(name, 'does not answer')}" for name in shards.names())
            log.warning("intake is paused for %s: the database %s", source.name, why)
        stop.wait(ASK_AGAIN_SECONDS)
    return False


def consume(
    queue: Queue,
    source: Source,
    *,
    stop: Event,
    using: str,
    pause: Backoff,
    among: Sequence[str] = (),
    suspension: Callable[[], str | None] = lambda: None,
) -> None:
    """Store and acknowledge an open queue's messages, until `stop` is set or every shard is suspended."""
    if shards.is_sharded():
        router = ShardRouter(queue, source, using=using, among=among, suspension=suspension)
        while not stop.is_set() and not router.are_all_suspended:
            router.step()
            pause.reset()
        return
    while not stop.is_set():
        deliveries = queue.receive(limit=AT_ONCE, seconds=RECEIVE_SECONDS)
        pause.reset()
        for batch in batches(deliveries):
            if stop.is_set() or not _store(batch, queue, source, stop=stop, using=using, suspension=suspension):
                return
            queue.acknowledge(batch)


def _store(
    batch: Sequence[Delivery],
    queue: Queue,
    source: Source,
    *,
    stop: Event,
    using: str,
    suspension: Callable[[], str | None],
) -> bool:
    """Store a batch as items and return True. Return False if `stop` is set or the database is suspended first."""
    received = [received_from(source, delivery) for delivery in batch]
    pause = Backoff()
    while True:
        try:
            if suspension():
                return False
            store_messages(received, source=source.label, using=using)
        except Unavailable:
            left = pause.next()  # retry until the outage ends
            while left > 0 and not stop.is_set():
                stop.wait(min(left, KEEP_ALIVE_SECONDS))
                left -= KEEP_ALIVE_SECONDS
                queue.keep_alive()
            if stop.is_set():
                return False
        else:
            return True
