"""Redis as a source and a destination: priorities, clusters, and users with few rights."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import kombu
import pytest
import redis

from fencewatch.demo import servers
from fencewatch.workitems.features.messages.configuration import Destination, Source
from fencewatch.workitems.features.messages.destinations import Message, open_destination
from fencewatch.workitems.features.messages.sources import open_queue
from fencewatch.workitems.features.readiness.doctor import installation
from tests.factories.queues import receive_until, source_of
from tests.fixtures.brokers import Redis
from tests.fixtures.processes import StartProcess, wait_until

QUEUE = "{orders}"


def client(server: Redis) -> Any:
    return redis.Redis.from_url(server.url)


def send(source: Source, priorities: list[int], **options: Any) -> None:
    with kombu.Connection(source.url, transport_options=options) as connection:
        for priority in priorities:
            kombu.Producer(connection).publish(b"%d" % priority, routing_key=source.queue, priority=priority)


@pytest.mark.parametrize("options", [{}, {"priority_steps": list(range(10))}], ids=["default", "ten steps"])
def test_messages_with_a_priority_are_read_in_kombus_order(redis_server: Redis, options: dict[str, Any]) -> None:
    source = source_of(redis_server.url)
    send(source, [9, 4, 0, 7, 5], **options)

    with closing(open_queue(source)) as queue:
        first, rest = queue.receive(limit=2, seconds=1), queue.receive(limit=9, seconds=1)
        queue.acknowledge(first + rest)

    assert [[int(delivery.body) for delivery in found] for found in (first, rest)] == [[0, 4], [5, 7, 9]]
    assert client(redis_server).keys() == [f"{source.queue}:number".encode()]


def test_a_user_without_the_lists_of_priorities_reads_the_plain_list_and_is_told(
    redis_server: Redis, caplog: pytest.LogCaptureFixture
) -> None:
    client(redis_server).execute_command("ACL", "SETUSER", "few", "on", ">word", "+@all", "~orders", "~orders:*")
    client(redis_server).lpush("orders", b"{}")

    with closing(open_queue(source_of(f"redis://few:word@127.0.0.1:{redis_server.port}", queue="orders"))) as queue:
        assert [delivery.body for delivery in receive_until(queue, 1)] == [b"{}"]

    assert "with a priority are not read: give the Redis user access to the keys orders*" in caplog.text


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Redis, Redis]]:
    """A cluster of two nodes. The second has the slot of QUEUE, and the first all others."""
    bus = servers.free_port()
    first = Redis(folder=tmp_path_factory.mktemp("node"), more_settings=f"cluster-enabled yes\ncluster-port {bus}\n")
    settings = f"cluster-enabled yes\ncluster-port {servers.free_port()}\n"
    second = Redis(folder=tmp_path_factory.mktemp("node"), password=first.password, more_settings=settings)
    try:
        first.start()
        second.start()
        slot = redis.crc.key_slot(QUEUE.encode())
        client(first).execute_command("CLUSTER", "ADDSLOTSRANGE", 0, slot - 1, slot + 1, 16383)
        client(second).execute_command("CLUSTER", "ADDSLOTS", slot)
        client(second).execute_command("CLUSTER", "MEET", "127.0.0.1", first.port, bus)
        wait_until(
            lambda: all(
                b"cluster_state:ok" in client(one).execute_command("CLUSTER", "INFO") for one in (first, second)
            ),
            what="the cluster has formed",
        )
        yield first, second
    finally:
        first.stop()
        second.stop()


@pytest.mark.long
@pytest.mark.programs
def test_a_queue_in_braces_works_through_any_node_of_a_cluster(nodes: tuple[Redis, Redis]) -> None:
    for node in nodes:
        send(source_of(nodes[1].url, queue=QUEUE), [6])
        with closing(open_destination(Destination(url=node.url, queue=QUEUE))) as destination:
            assert len(list(destination.send([Message(outbox_id=1, message_id="a", body="1")]))) == 1

        with closing(open_queue(source_of(node.url, queue=QUEUE))) as queue:
            found = receive_until(queue, 2)
            queue.acknowledge(found)

        assert [json.loads(delivery.body) for delivery in found] == [1, 6]
        assert client(nodes[1]).keys() == [f"{QUEUE}:number".encode()]


@pytest.mark.long
def test_on_a_cluster_an_intake_with_a_plain_name_ends_and_says_what_to_write(
    nodes: tuple[Redis, Redis], start_process: StartProcess, tmp_path: Path
) -> None:
    file = tmp_path / "messages.toml"
    file.touch(mode=0o600)
    file.write_text(f'[[source]]\nname = "work"\nurl = "{nodes[0].url}"\nqueue = "orders"\n')

    process, log = start_process("manage.py", "intake", "run", "work", FENCEWATCH_MESSAGES=str(file))

    wait_until(lambda: process.poll() is not None or "is unreachable" in log.read_text(), what="the intake tried")
    assert 'a name of the form {name}. Write queue = "{orders}"' in log.read_text()
    assert "Traceback" not in log.read_text()
    assert process.returncode == 1


@pytest.mark.long
@pytest.mark.programs
def test_doctor_refuses_a_cluster_for_wake_ups(nodes: tuple[Redis, Redis], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_BROKER_URL", nodes[0].url)

    assert "it is a Redis cluster" in "".join(finding.says for finding in installation._broker())
