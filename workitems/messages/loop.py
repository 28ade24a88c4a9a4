"""The loop of an intake process: receive messages, store them, commit, and only then acknowledge them.

When the broker or the database is away, the loop waits with pauses that grow to half a minute, and acknowledges
nothing. Messages that were delivered before are stored one at a time: if a message kills this process, only that
message is counted.

A queue is opened only when a database answers and is not suspended. A copy of production may have production's queues
in its settings, and what it acknowledged would never reach production.
"""

import logging
import random
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from threading import Event

from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems.db import shards
from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.messages.batching import AT_ONCE, batches, received_from
from fencewatch.workitems.messages.configuration import Source
from fencewatch.workitems.messages.intake import Unavailable, store_messages
from fencewatch.workitems.messages.shard_router import ShardRouter
from fencewatch.workitems.messages.sources import Delivery, Queue, SourceUnreachable, open_queue

log = logging.getLogger(__name__)

FIRST_PAUSE_SECONDS, LONGEST_PAUSE_SECONDS = 0.5, 30.0
KEEP_ALIVE_SECONDS = 5.0
RECEIVE_SECONDS = 1.0
ASK_AGAIN_SECONDS = 1.0

_random = random.SystemRandom()


class Backoff:
    """The pause before the next try. It doubles up to half a minute; up to half of it is left out at random."""

    def __init__(self) -> None:
        self._tries = 0

    def next(self) -> float:
        """Seconds until the next try."""
        longest = min(FIRST_PAUSE_SECONDS * 2.0 ** min(self._tries, 10), LONGEST_PAUSE_SECONDS)
        self._tries += 1
        return longest * _random.uniform(0.5, 1.0)

    def reset(self) -> None:
        """A try succeeded: the next pause is short again."""
        self._tries = 0


def take_messages(source: Source, *, stop: Event, using: str = "intake") -> None:
    """Store the messages of a source until `stop` is set. Messages in hand are then finished, or left to the broker."""
    pause = Backoff()
    while _wait_for_database(source, stop=stop, using=using):
        try:
            with closing(open_queue(source)) as queue:
                log.info("taking in from %s", source.name)
                consume(queue, source, stop=stop, using=using, pause=pause, suspension=partial(_suspension, using))
        except SourceUnreachable as error:
            seconds = pause.next()
            log.warning("%s is away (%s); the next try is in %.1f s", source.name, error, seconds)
            stop.wait(seconds)


def _suspension(using: str) -> str | None:
    """Why the database is suspended; None: it is not. Raises: Unavailable."""
    try:
        return marks.check_in(using=using)
    except (DatabaseError, InterfaceError):
        connections[using].close()
        raise Unavailable from None


def _wait_for_database(source: Source, *, stop: Event, using: str) -> bool:
    """Wait until a database answers that is not suspended; False when `stop` was set before that."""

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
            log.warning("nothing is taken in from %s: the database %s", source.name, why)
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
    """Store the messages of an open queue, and acknowledge them after their commit.

    It ends when `stop` is set, or when `suspension` gives a reason in every database.
    """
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
    """Store a portion, however long the database is away; False if it is suspended, or `stop` was set before that."""
    received = [received_from(source, delivery) for delivery in batch]
    pause = Backoff()
    while True:
        try:
            if suspension():
                return False
            store_messages(received, source=source.label, using=using)
        except Unavailable:
            left = pause.next()
            while left > 0 and not stop.is_set():
                stop.wait(min(left, KEEP_ALIVE_SECONDS))
                left -= KEEP_ALIVE_SECONDS
                queue.keep_alive()
            if stop.is_set():
                return False
        else:
            return True
