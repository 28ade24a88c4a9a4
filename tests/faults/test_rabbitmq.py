"""
Celery with a real RabbitMQ: its queue there, and publishers and workers while RabbitMQ is down or does not answer.
"""

import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from typing import Any

import pytest
from amqp import NotFound
from kombu import Connection, Queue

from tests.fixtures.brokers import RabbitMQ
from tests.fixtures.cluster import Database
from tests.fixtures.processes import ROOT, StartProcess, wait_until

QUEUE = "fencewatch.wake"
# A process with the product's own settings. For each line on its input it commits a transaction with a wake-up.
PUBLISHER = """
import json, sys, time
import django
django.setup()
from django.db import transaction
from fencewatch.workitems.jobs import tasks
for _ in sys.stdin:
    tasks.publish._paused_until = 0.0
    started = time.monotonic()
    with transaction.atomic(using="worker"):
        tasks.wake_on_commit()
    print(json.dumps({"unsent": tasks.publish.unsent, "seconds": time.monotonic() - started}), flush=True)
"""
# Seconds that a commit may wait for a broker on a slow machine. By its settings it waits for three times two seconds.
MAX_SECONDS = 30.0


@dataclass(frozen=True, kw_only=True)
class Answer:
    unsent: int
    seconds: float


type Publish = Callable[[], Answer]


@pytest.fixture
def publish(database: Database, rabbitmq: RabbitMQ) -> Iterator[Publish]:
    """``publish()``: commit a transaction that wakes a worker. All calls use the same process."""
    with ExitStack() as stack:
        process = stack.enter_context(
            subprocess.Popen(
                [sys.executable, "-c", PUBLISHER],
                cwd=ROOT,
                env={**database.environment, "FENCEWATCH_BROKER_URL": rabbitmq.url},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        stack.callback(process.kill)

        def ask() -> Answer:
            assert process.stdin is not None
            assert process.stdout is not None
            process.stdin.write("\n")
            process.stdin.flush()
            return Answer(**json.loads(process.stdout.readline()))

        yield ask


@pytest.fixture
def start_on_rabbitmq(start_celery: StartProcess, rabbitmq: RabbitMQ) -> StartProcess:
    """`start_celery` with RabbitMQ and with job types."""

    def start(*arguments: str, **variables: str | None) -> Any:
        return start_celery(
            *arguments,
            FENCEWATCH_BROKER_URL=rabbitmq.url,
            FENCEWATCH_JOB_MODULES="tests.faults.jobs",
            FENCEWATCH_WAKE_EVERY_SECONDS="1",
            PROVIDER_URL="http://127.0.0.1:1",
            **variables,
        )

    return start


def count_waiting(rabbitmq: RabbitMQ) -> int:
    """The number of wake-ups in the queue."""
    with Connection(rabbitmq.url) as connection:
        return int(connection.default_channel.queue_declare(QUEUE, passive=True).message_count)


def count_consumers(rabbitmq: RabbitMQ) -> int | None:
    """The number of the queue's consumers, or None if there is no queue. rabbitmqctl would take a second for it."""
    with Connection(rabbitmq.url) as connection, suppress(NotFound):
        return int(connection.default_channel.queue_declare(QUEUE, passive=True).consumer_count)
    return None


def test_a_worker_and_beat_make_one_quorum_queue_and_prefetch_one_wake_up_for_each_child(
    rabbitmq: RabbitMQ, start_on_rabbitmq: StartProcess
) -> None:
    start_on_rabbitmq("beat")
    _, log = start_on_rabbitmq("worker", "--concurrency", "2")
    wait_until(lambda: "celery@" in log.read_text() and "ready." in log.read_text(), what=f"the worker ran (see {log})")

    wait_until(lambda: count_consumers(rabbitmq), what="it consumed")
    assert [row["prefetch_count"] for row in rabbitmq.ask("list_consumers", "prefetch_count")] == [2]
    (queue,) = rabbitmq.ask("list_queues", "name", "type", "durable")
    assert queue == {"name": QUEUE, "type": "quorum", "durable": True}
    exchanges = {row["name"] for row in rabbitmq.ask("list_exchanges", "name")}
    assert {name for name in exchanges if name and not name.startswith("amq.")} == {QUEUE}
    channels = rabbitmq.command("list_channels", "global_prefetch_count", "--no-table-headers").split()
    assert set(channels) == {"0"}


def test_wake_ups_that_no_worker_takes_are_limited_and_expire(rabbitmq: RabbitMQ, publish: Publish) -> None:
    assert publish().unsent == 0
    assert count_waiting(rabbitmq) == 1
    (queue,) = rabbitmq.ask("list_queues", "name", "arguments")
    bounds = {name: value for name, _, value in queue["arguments"]}
    assert bounds["x-message-ttl"] == 30_000

    with Connection(rabbitmq.url, transport_options={"confirm_publish": True}) as connection:
        producer = connection.Producer()
        for _ in range(bounds["x-max-length"] + 50):
            producer.publish({}, routing_key=QUEUE)
        wait_until(lambda: count_waiting(rabbitmq) == bounds["x-max-length"], what="the oldest were dropped")
        for _ in range(bounds["x-max-length"]):
            # These replace the older messages. A quorum queue checks only whether its oldest message has expired.
            producer.publish({}, routing_key=QUEUE, expiration=0.1)
    wait_until(lambda: count_waiting(rabbitmq) == 0, what="the rest expired")


def test_a_publisher_gives_up_when_rabbitmq_is_down_and_publishes_again_later(
    rabbitmq: RabbitMQ, publish: Publish
) -> None:
    assert publish().unsent == 0

    with rabbitmq.away():
        for number in (1, 2):
            answer = publish()
            assert answer.unsent == number
            assert answer.seconds < MAX_SECONDS

    assert publish().unsent == 2


def test_a_publisher_gives_up_when_rabbitmq_does_not_answer_and_publishes_again_later(
    rabbitmq: RabbitMQ, publish: Publish
) -> None:
    assert publish().unsent == 0

    rabbitmq.freeze()
    # The first call has an open connection, the second one opens one.
    for number in (1, 2):
        answer = publish()
        assert answer.unsent == number
        assert answer.seconds < MAX_SECONDS

    rabbitmq.thaw()
    wait_until(lambda: publish().unsent == 2, what="a wake-up was confirmed")


def test_a_classic_queue_with_the_old_name_does_no_harm(
    rabbitmq: RabbitMQ, start_on_rabbitmq: StartProcess, publish: Publish
) -> None:
    with Connection(rabbitmq.url) as connection:
        Queue("fencewatch", routing_key="fencewatch")(connection.default_channel).declare()

    assert publish().unsent == 0
    _, log = start_on_rabbitmq("worker", "--pool", "solo")

    wait_until(lambda: "ready." in log.read_text(), what=f"the worker ran (see {log})")
    wait_until(lambda: count_waiting(rabbitmq) == 0, what="it took the wake-up")


def test_a_classic_queue_with_the_same_name_ends_a_worker_with_the_reason_in_its_log(
    rabbitmq: RabbitMQ, start_on_rabbitmq: StartProcess, publish: Publish
) -> None:
    with Connection(rabbitmq.url) as connection:
        connection.default_channel.queue_declare(QUEUE, durable=True, auto_delete=False)

    assert publish().unsent == 1
    process, log = start_on_rabbitmq("worker", "--pool", "solo")

    wait_until(lambda: process.poll() is not None, what=f"the worker ended (see {log})")
    assert process.returncode != 0
    assert "Unrecoverable error: PreconditionFailed" in log.read_text()
    assert f"for queue '{QUEUE}'" in log.read_text()


def test_a_worker_goes_on_after_rabbitmq_was_frozen(rabbitmq: RabbitMQ, start_on_rabbitmq: StartProcess) -> None:
    _, beat_log = start_on_rabbitmq("beat")
    wait_until(lambda: count_consumers(rabbitmq) is not None, what=f"beat sent something (see {beat_log})")
    worker, log = start_on_rabbitmq("worker", "--concurrency", "1")
    wait_until(lambda: "ready." in log.read_text(), what=f"the worker ran (see {log})")

    rabbitmq.freeze()
    wait_until(lambda: "task not sent" in beat_log.read_text(), what=f"beat gave up a wake-up (see {beat_log})")
    rabbitmq.thaw()

    wait_until(lambda: count_consumers(rabbitmq), what=f"a worker consumed (see {log})")
    with Connection(rabbitmq.url) as connection:
        connection.Producer().publish({}, routing_key=QUEUE)
    wait_until(lambda: count_waiting(rabbitmq) == 0, what=f"the worker took the wake-up (see {log})")
    worker.send_signal(signal.SIGTERM)
    wait_until(lambda: worker.poll() is not None, what="the worker ended")
