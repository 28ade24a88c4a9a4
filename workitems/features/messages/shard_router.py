"""The shard router, which stores each message from a broker queue on its tenant's shard.

A message waits in memory, unacknowledged, while its shard is unreachable or suspended or its tenant is moving between
shards. Other messages overtake it. If this process crashes, the broker redelivers it.
"""

import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import islice
from threading import Timer
from typing import Any

from django.db import OperationalError, connections

from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.cluster import availability, shards
from fencewatch.workitems.features.messages.batching import AT_ONCE, batches, received_from
from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.intake import Moved, Received, Unavailable, read_ahead, store_messages
from fencewatch.workitems.features.messages.sources import Delivery, Queue

MAX_WAITING, MAX_WAITING_BYTES = 20_000, 128 * 1_048_576  # beyond these, consumption pauses
AGAIN_SECONDS = 0.5
LONGEST_SKIP_SECONDS = 30.0
SLOW_SECONDS = 1.0  # a slower call triggers a check of whether the shard is reachable


@dataclass(frozen=True, slots=True)
class _Waiting:
    delivery: Delivery
    received: Received
    since: float


class ShardRouter:
    """A router that stores the messages of one broker queue on their tenants' shards.

    `among` limits it to those shards. Before each commit it calls `suspension`, which returns why the current shard
    is suspended, or None.
    """

    def __init__(
        self,
        queue: Queue,
        source: Source,
        *,
        using: str = "intake",
        among: Sequence[str] = (),
        suspension: Callable[[], str | None] = lambda: None,
    ) -> None:
        self._suspension, self._suspended = suspension, dict[str, str | None]()
        self._using, self._names = using, among or shards.names()
        self._queue, self._source = queue, source
        self._unread: deque[Delivery] = deque()
        self._waiting: dict[str | None, deque[_Waiting]] = defaultdict(deque)  # by tenant
        self._count = self._bytes = 0
        self._homes: dict[str | None, str] = {}
        self._not_found: set[str | None] = set()
        self._look_again_at = 0.0
        self._skipped_until: dict[str, float] = defaultdict(float)
        self._is_behind = False

    @property
    def are_all_suspended(self) -> bool:
        """True if every shard turned out to be suspended at the latest attempt to store messages on it."""
        return all(self._suspended.get(name) for name in self._names)

    def step(self) -> None:
        """Receive messages, store a batch on each shard, and acknowledge those stored. Raises SourceUnreachable."""
        seconds = 0.01 if self._is_behind else AGAIN_SECONDS
        if self._unread or self._count >= MAX_WAITING or self._bytes >= MAX_WAITING_BYTES:
            self._queue.keep_alive()
            time.sleep(seconds)
        else:
            self._queue.make_room(held=self._count)
            self._unread.extend(self._queue.receive(limit=AT_ONCE, seconds=seconds))
        self._leave_to_broker()
        self._read()
        self._look_up()
        self._is_behind = False
        for name in self._usable():
            self._store(name)
        for tenant in [tenant for tenant, messages in self._waiting.items() if not messages]:
            del self._waiting[tenant]

    def _usable(self) -> list[str]:
        now = time.monotonic()
        return [name for name in self._names if self._skipped_until[name] <= now and not availability.is_suspect(name)]

    def _read(self) -> None:
        for name in self._usable():
            if self._unread:
                with self._in(name):
                    while self._unread:
                        self._keep(self._unread[0])
                        self._unread.popleft()

    def _keep(self, delivery: Delivery) -> None:
        received = received_from(self._source, delivery)
        content = read_ahead(received, source=self._source.label, using=self._using)
        waiting = _Waiting(delivery, replace(received, content=content), time.monotonic())
        self._waiting[content.tenant_id].append(waiting)
        self._count, self._bytes = self._count + 1, self._bytes + len(delivery.body)

    def _drop_oldest(self, tenant: str | None) -> None:
        gone = self._waiting[tenant].popleft()
        self._count, self._bytes = self._count - 1, self._bytes - len(gone.delivery.body)

    def _leave_to_broker(self) -> None:
        """Drop the waiting messages whose visibility timeout has passed. Redis and SQS deliver them again anyway."""
        if not self._source.scheme.startswith("amqp"):
            before = time.monotonic() - self._source.redeliver_seconds
            for tenant, messages in self._waiting.items():
                while messages and messages[0].since < before:
                    self._drop_oldest(tenant)

    def _look_up(self) -> None:
        if time.monotonic() >= self._look_again_at:
            self._not_found, self._look_again_at = set(), time.monotonic() + AGAIN_SECONDS
        if len(self._homes) > MAX_WAITING:
            self._homes.clear()
        usable = self._usable()
        # Also look up the tenants of unusable shards: they may have moved away before the outage.
        asked = [one for one in self._waiting.keys() - self._not_found if one and self._homes.get(one) not in usable]
        if asked:
            self._homes.update(homes_of(asked, among=usable, using=self._using).items())
            self._not_found.update(asked)
        if usable:
            self._homes[None] = usable[0]  # any shard can store a message without a tenant

    def _store(self, name: str) -> None:
        tenants = [tenant for tenant in self._waiting if self._homes.get(tenant) == name]
        next_ones = [(tenant, one) for tenant in tenants for one in islice(self._waiting[tenant], AT_ONCE)]
        oldest = iter(due := sorted(next_ones, key=lambda pair: pair[1].since)[:AT_ONCE])
        if not due:
            return
        with self._in(name):
            self._suspended[name] = self._suspension()
            if self._suspended[name]:
                return
            for batch in batches([one.delivery for _, one in due]):
                stored = list(islice(oldest, len(batch)))
                try:
                    store_messages([one.received for _, one in stored], source=self._source.label, using=self._using)
                except Moved:
                    self._homes = {tenant: home for tenant, home in self._homes.items() if home != name}
                    return
                self._queue.acknowledge(batch)
                for tenant, _ in stored:
                    self._drop_oldest(tenant)
            self._is_behind |= len(due) == AT_ONCE

    @contextmanager
    def _in(self, name: str) -> Iterator[None]:
        """Run a `with` block on the shard `name`. If the block raises Unavailable, skip that shard for a while."""
        started = time.monotonic()
        alarm = Timer(SLOW_SECONDS, availability.start_probe, [name], {"lost_connection": False})
        alarm.start()
        try:
            with shards.watched(name), _no_reconnect_while_unreachable(name, connections[self._using]):
                yield
        except Unavailable:
            # The longer the failed attempt took, the longer the shard is skipped.
            lost = 0.0 if availability.is_unreachable(name) else time.monotonic() - started
            self._skipped_until[name] = time.monotonic() + min(AGAIN_SECONDS + 4 * lost, LONGEST_SKIP_SECONDS)
            availability.start_probe(name, lost_connection=True)
        finally:
            alarm.cancel()


@contextmanager
def _no_reconnect_while_unreachable(name: str, connection: Any) -> Iterator[None]:
    """Stop Django from reconnecting to an unreachable shard, which would wait for the timeout a second time."""
    connect = connection.connect

    def unless_unreachable() -> None:
        if availability.is_unreachable(name):
            raise OperationalError(f"the database {name} is unreachable")
        connect()

    connection.connect = unless_unreachable
    try:
        yield
    finally:
        del connection.connect


def homes_of(tenants: Sequence[str], *, among: Sequence[str], using: str) -> dict[str, str]:
    """Return each tenant's shard, omitting the tenants whose shard is uncertain."""

    def ask() -> dict[str, str | None]:
        sql = "SELECT t, fencewatch.database_of(t) FROM unnest(%s::text[]) t"
        return dict(fetch_all(sql, [list(tenants)], using=using))

    answers = shards.query_each(ask, seconds=2 * SLOW_SECONDS, among=among).found
    homes = {}
    for tenant in tenants:
        reported = {name: answer[tenant] for name, answer in answers.items()}
        named = {home for home in reported.values() if home} or {shards.MAIN}
        if own := [name for name, home in reported.items() if home == name]:
            homes[tenant] = own[0]
        elif all(name in reported and reported[name] is None for name in named):
            homes[tenant] = min(named)  # unknown to the shard that should have it, which will reject the message
    return homes
