"""
Producers that make operations at a steady rate, whatever fails. Each sends an operation again until it is accepted,
and never after that: what is lost then stays lost.
"""

import itertools
import json
import time
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from threading import Event

import amqp
import httpx

from tests.hosts.installation import BROKERS, DATABASES, QUEUE, TENANTS, Site
from tests.hosts.proxy import client_of
from tests.hosts.targets import Identity

# The targets of 40 operations. Most are for A, since calls by HTTP and their servers would not fit into two processors.
MIX = "cdbaaaaaaaaaacaaaaaadaaaaacaaaaaaaaaaaaa"
EVERY_SECONDS = 1.0


def target_of(identity: Identity) -> str:
    return identity[1][0]


def message(identity: Identity) -> bytes:
    tenant, operation = identity
    fields = {"tenant_id": tenant, "operation_id": operation, "job_type": f"shop.{target_of(identity)}"}
    return json.dumps({**fields, "payload": {"version": 1, "order": int(operation[2:])}}).encode()


class Producers:
    def __init__(self, site: Site, *, rate: int, stop: Event) -> None:
        self.made: list[Identity] = []
        self.confirmed: set[Identity] = set()  # by the broker
        self.posted: set[Identity] = set()
        self.enough = Event()
        self._site, self._rate, self._stop = site, rate, stop
        self._waiting: dict[str, deque[Identity]] = {way: deque() for way in (*DATABASES.values(), *site.senders)}

    def loops(self) -> list[Callable[[], None]]:
        return [
            self._make,
            *(partial(self._publish, way, first) for first, way in enumerate(DATABASES.values())),
            *(partial(self._post, tenant) for tenant in self._site.senders),
        ]

    def _make(self) -> None:
        """Each second, the tenants of one database make their operations. Single ones would need more processors."""

        def operations(database: str) -> Iterator[tuple[int, str]]:
            return (
                (number, tenant) for number in itertools.count() for tenant in TENANTS if TENANTS[tenant] == database
            )

        began, turns = time.monotonic(), itertools.cycle(map(operations, DATABASES.values()))
        while not self._stop.wait(EVERY_SECONDS) and not self.enough.is_set():
            due = int((time.monotonic() - began) * self._rate) - len(self.made)
            for number, tenant in itertools.islice(next(turns), due):
                identity = tenant, f"{MIX[number % len(MIX)]}-{number}"  # all tenants have the same ids
                is_posted = tenant in self._site.senders and number % len(MIX) == MIX.index("c")
                self.made.append(identity)
                self._waiting[tenant if is_posted else TENANTS[tenant]].append(identity)

    def _post(self, tenant: str) -> None:
        waiting, sender = self._waiting[tenant], self._site.senders[tenant]
        with client_of(self._site.hosts["proxy"]) as client:
            while not self._stop.wait(0.3):
                while waiting:
                    body = message(waiting[0])
                    try:
                        answer = client.post("/intake/", content=body, headers=sender.signed(body), timeout=5)
                    except httpx.TransportError:
                        break
                    if answer.is_server_error:
                        break
                    assert answer.status_code in (200, 201), answer.text
                    self.posted.add(waiting.popleft())

    def _publish(self, way: str, first: int) -> None:
        nodes = itertools.islice(itertools.cycle(BROKERS), first, None)
        while not self._stop.wait(0.1):
            connection, sent = self._site.broker(next(nodes)), {}
            try:
                self._publish_by(connection, way, sent)
            except OSError, amqp.AMQPError:
                self._waiting[way].extendleft(reversed(sent.values()))
            finally:
                connection.collect()

    def _publish_by(self, connection: amqp.Connection, way: str, sent: dict[int, Identity]) -> None:
        def confirmed(tag: int, multiple: bool) -> None:
            self.confirmed.update([sent.pop(each) for each in list(sent) if each == tag or (multiple and each < tag)])

        connection.connect()
        channel, tags, waiting = connection.channel(), itertools.count(1), self._waiting[way]
        channel.confirm_select()
        channel.events["basic_ack"].add(confirmed)
        while not self._stop.wait(0.05):
            while waiting and len(sent) < 200:
                sent[next(tags)] = identity = waiting.popleft()
                # A message that no queue takes comes back, which raises an error.
                channel.basic_publish(
                    amqp.Message(message(identity), delivery_mode=2), routing_key=QUEUE, mandatory=True
                )
            while sent:
                connection.drain_events(timeout=3)
