"""The intake's Redis and Valkey client. Producers LPUSH onto a list, as kombu and most other libraries do.

Kombu is not used for reading, because it pops a message before recording it, so a crash in between loses the message
(tests/faults/test_kombu_on_redis.py). Here one Lua script does both atomically.
"""

import base64
import json
import logging
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.exceptions import ClusterCrossSlotError, MovedError, NoPermissionError
from redis.retry import Retry

from fencewatch.workitems.features.brokers import kind_of
from fencewatch.workitems.features.messages.configuration import BadConfiguration, Source
from fencewatch.workitems.features.messages.nodes import at_host
from fencewatch.workitems.features.messages.sources.base import Delivery, SourceUnreachable

log = logging.getLogger(__name__)

CONNECT_SECONDS, READ_SECONDS = 5.0, 10.0
POLL_SECONDS = 0.25
# kombu puts a message with a priority into a list with one of these suffixes. By default it uses only 3, 6 and 9.
_PRIORITIES = [f"\x06\x16{priority}" for priority in range(1, 10)]

# Take up to `maximum` messages: first those whose visibility timeout has passed, then new ones from the right end of each
# list. Each popped message is atomically recorded under a new id, with the server's time.
_TAKE = """
local lent, since, number = KEYS[1], KEYS[2], KEYS[3]
local most, seconds = tonumber(ARGV[1]), tonumber(ARGV[2])
local clock = redis.call('TIME')
local now = tonumber(clock[1]) + tonumber(clock[2]) / 1000000
local given = {}
for _, id in ipairs(redis.call('ZRANGEBYSCORE', since, '-inf', now - seconds, 'LIMIT', 0, most)) do
  local body = redis.call('HGET', lent, id)
  if body then
    redis.call('ZADD', since, now, id)
    given[#given + 1] = {id, 1, body}
  else
    redis.call('ZREM', since, id)
  end
end
for list = 4, #KEYS do
  while #given < most do
    local body = redis.call('RPOP', KEYS[list])
    if not body then break end
    local id = redis.call('INCR', number)
    redis.call('HSET', lent, id, body)
    redis.call('ZADD', since, now, id)
    given[#given + 1] = {id, 0, body}
  end
end
return given
"""


class RedisList:
    """A consumer of a Redis list. Unacknowledged messages are kept under keys prefixed with the list's name."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._notes = [f"{source.queue}:{part}" for part in ("lent", "since", "number")]
        self._lists = [source.queue + ending for ending in ("", *_PRIORITIES)]
        with self._translate_errors():
            try:
                self._connect(source.url)
            except MovedError as moved:  # another cluster node owns the key
                self._connect(at_host(source.url, moved.host, moved.port))

    def receive(self, *, limit: int, seconds: float) -> list[Delivery]:
        until = time.monotonic() + seconds
        while True:
            with self._translate_errors():
                given = self._take(limit)
            if given or time.monotonic() >= until:
                break
            time.sleep(min(POLL_SECONDS, max(until - time.monotonic(), 0)))
        unwrapped = [(number, again, *_unwrapped(bytes(body))) for number, again, body in given]
        return [
            Delivery(body=body, redelivered=bool(again), traceparent=trace, handle=number)
            for number, again, body, trace in unwrapped
        ]

    def acknowledge(self, deliveries: Sequence[Delivery]) -> None:
        numbers = [delivery.handle for delivery in deliveries]
        if numbers:
            with self._translate_errors(), self._client.pipeline(transaction=True) as steps:
                steps.hdel(self._notes[0], *numbers)
                steps.zrem(self._notes[1], *numbers)
                steps.execute()

    def make_room(self, *, held: int) -> None:
        """Do nothing: Redis has no prefetch limit."""

    def keep_alive(self) -> None:
        """Do nothing: Redis needs no heartbeat."""
        # A message that stays unacknowledged for too long is redelivered, and then counts as a replay.

    def close(self) -> None:
        with suppress(Exception):
            self._client.close()

    def _connect(self, url: str) -> None:
        """Connect to Redis, and test the Lua script that takes messages from the list, without taking any."""
        self._client = _client_of(url)
        self._script = self._client.register_script(_TAKE)
        try:
            try:
                self._take(0)
            except NoPermissionError:
                del self._lists[1:]
                self._take(0)
                log.warning(
                    "messages of %s with a priority are not read: give the Redis user access to the keys %s*",
                    self._source.name,
                    self._source.queue,
                )
        except BaseException:
            self.close()
            raise

    def _take(self, maximum: int) -> Any:
        return self._script(keys=self._notes + self._lists, args=[maximum, self._source.redeliver_seconds])

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except ClusterCrossSlotError:
            name = self._source.queue.replace("{", "").replace("}", "")
            raise BadConfiguration(
                f"The Redis of {self._source.name} is a cluster, where the queue needs a name of the form {{name}}."
                f' Write queue = "{{{name}}}", and let producers send to this name.'
            ) from None
        except redis.RedisError as error:
            raise SourceUnreachable(f"Redis: {kind_of(error)}") from None


def _client_of(url: str) -> redis.Redis:
    """Return a Redis client that never retries. redis-py verifies the TLS certificate and host name by default."""
    return redis.Redis.from_url(
        re.sub(r"(?<=[?&]ssl_cert_reqs=)CERT_(\w+)", lambda found: found[1].lower(), url),  # kombu's spelling
        socket_connect_timeout=CONNECT_SECONDS,
        socket_timeout=READ_SECONDS,
        retry=Retry(NoBackoff(), 0),
    )


def _unwrapped(raw: bytes) -> tuple[bytes, object]:
    """Return the body and `traceparent` header from a kombu envelope. Return any other message unchanged."""
    try:
        envelope = json.loads(raw)
        body, properties, headers = envelope["body"], envelope["properties"], envelope.get("headers")
        trace = headers.get("traceparent") if isinstance(headers, dict) else None
        if properties.get("body_encoding") == "base64":
            return base64.b64decode(body, validate=True), trace
        return str(body).encode(), trace
    except ValueError, TypeError, KeyError, AttributeError, RecursionError:
        return raw, None
