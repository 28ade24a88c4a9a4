"""RabbitMQ deletes a message of a quorum queue at its delivery limit, which is 20 since version 4. None is lost."""

from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import amqp
import kombu
import pytest
from psycopg import sql

from fencewatch.demo import servers
from fencewatch.workitems.features.messages import destinations
from fencewatch.workitems.features.messages.configuration import Destination, Source
from fencewatch.workitems.features.messages.sources import open_queue
from tests.factories.messages import items, message, register_job_type, rejected
from tests.factories.queues import TRACE, receive_until, source_of
from tests.faults.dying_intake import POISON
from tests.fixtures.brokers import RabbitMQ
from tests.fixtures.cluster import Cluster, Database
from tests.fixtures.processes import StartProcess, wait_until

pytestmark = pytest.mark.programs

RETURNS = 25
BODIES = [b"%d" % number for number in range(5)]
AS_EARLIER_RELEASES = {"x-queue-type": "quorum"}

type Run = Callable[..., Any]


def declare(source: Source, arguments: dict[str, Any]) -> None:
    with kombu.Connection(source.url) as connection:
        connection.channel().queue_declare(source.queue, durable=True, auto_delete=False, arguments=arguments)


def look_at(source: Source) -> Any:
    with kombu.Connection(source.url) as connection:
        return connection.channel().queue_declare(source.queue, passive=True)


def send(source: Source, *bodies: bytes) -> None:
    with kombu.Connection(source.url, transport_options={"confirm_publish": True}) as connection:
        for body in bodies:
            sent = amqp.Message(body, delivery_mode=2, application_headers={"traceparent": TRACE})
            connection.default_channel.basic_publish(sent, routing_key=source.queue)


def left_after_returns(source: Source, *, times: int = RETURNS) -> int:
    """Send a message, let somebody else's consumer give it back again and again, and count what the queue has then."""
    send(source, b"{}")
    for _ in range(times):
        with kombu.Connection(source.url) as connection:
            channel: Any = connection.default_channel
            if taken := channel.basic_get(source.queue):
                channel.basic_reject(taken.delivery_tag, requeue=True)
            channel.basic_get(source.queue)  # this one goes back when the connection ends
    send(source, b"last")
    with closing(open_queue(source)) as queue:
        found = receive_until(queue, 1)
        found += queue.receive(limit=100, seconds=2)
    return [delivery.body for delivery in found].count(b"{}")


def hold_and_leave(source: Source, *, times: int) -> None:
    for time in range(times):
        with closing(open_queue(source)) as queue:
            found = receive_until(queue, len(BODIES))
            assert sorted(delivery.body for delivery in found) == BODIES
            assert {(delivery.redelivered, delivery.traceparent) for delivery in found} == {(time > 0, TRACE)}


@pytest.fixture
def run(start_process: StartProcess, tmp_path: Path) -> Run:
    def start(source: Source, *, dies_at: str = "") -> Any:
        file = tmp_path / "messages.toml"
        file.touch(mode=0o600)
        file.write_text(f'[[source]]\nname = "work"\nurl = "{source.url}"\nqueue = "{source.queue}"\n')
        command = (
            ("-m", "tests.faults.dying_intake", "work", dies_at) if dies_at else ("manage.py", "intake", "run", "work")
        )
        return start_process(*command, FENCEWATCH_MESSAGES=str(file), FENCEWATCH_BROKER_URL=None)

    return start


@pytest.mark.long
def test_an_intake_that_restarts_while_its_database_is_away_loses_no_message(
    rabbitmq_4: RabbitMQ, tenants: tuple[str, str], run: Run, superuser: Any, cluster: Cluster, database: Database
) -> None:
    register_job_type()
    source, name = source_of(rabbitmq_4.url), sql.Identifier(database.name)
    declare(source, AS_EARLIER_RELEASES)
    send(source, *(message(tenants[0], f"op-{number}") for number in range(5)))
    with cluster.connect() as dba:
        dba.execute(sql.SQL("REVOKE CONNECT ON DATABASE {} FROM fencewatch_intake, PUBLIC").format(name))
        for restart in range(RETURNS):
            process, log = run(source)
            wait_until(lambda log=log: "intake is paused" in log.read_text(), what=f"it found no database ({log})")  # type: ignore[misc]
            servers.end(process)
            wait_until(lambda: look_at(source).consumer_count == 0, what="the broker noticed the end")
            assert look_at(source).message_count == 5, f"after {restart + 1} starts"
        dba.execute(sql.SQL("GRANT CONNECT ON DATABASE {} TO fencewatch_intake").format(name))

    with closing(open_queue(source)) as queue:  # no intake took a delivery
        assert [delivery.redelivered for delivery in receive_until(queue, 5)] == [False] * 5
    run(source)
    wait_until(lambda: len(items(superuser)) == 5, what="every message became an item")


@pytest.mark.long
def test_messages_behind_three_that_kill_their_readers_become_items(
    rabbitmq_4: RabbitMQ, tenants: tuple[str, str], run: Run, superuser: Any
) -> None:
    register_job_type()
    source = source_of(rabbitmq_4.url)
    declare(source, AS_EARLIER_RELEASES)
    send(source, *(message(tenants[0], f"bad-{number}", payload={"text": POISON.decode()}) for number in range(3)))
    send(source, *(message(tenants[0], f"op-{number}") for number in range(5)))

    _, log = run(source, dies_at="poison")

    wait_until(lambda: (len(items(superuser)), len(rejected(superuser))) == (5, 3), what=f"all are stored ({log})")
    assert log.read_text().count("killed\n") > 20


@pytest.mark.parametrize("name", ["rabbitmq", pytest.param("rabbitmq_4", marks=pytest.mark.long)])
def test_an_existing_queue_with_a_limit_loses_no_message_that_intakes_hold_and_leave(
    name: str, request: pytest.FixtureRequest
) -> None:
    source = source_of(request.getfixturevalue(name).url)
    declare(source, AS_EARLIER_RELEASES | ({"x-delivery-limit": 20} if name == "rabbitmq" else {}))
    send(source, *BODIES)

    hold_and_leave(source, times=RETURNS)


@pytest.mark.long
def test_an_intake_that_may_not_publish_gets_its_messages_and_says_what_to_set(
    rabbitmq_4: RabbitMQ, caplog: pytest.LogCaptureFixture
) -> None:
    source = source_of(rabbitmq_4.url)
    declare(source, AS_EARLIER_RELEASES)
    send(source, *BODIES)
    rabbitmq_4.command("set_permissions", "-p", rabbitmq_4.host, "fencewatch", "^$", "^$", ".*")

    hold_and_leave(source, times=12)

    assert "5 messages of test were delivered 10 times or more, and could not be published again" in caplog.text
    assert "AccessRefused" in caplog.text
    assert '{"delivery-limit": 2147483647}' in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("maker", ["intake", "relay"])
@pytest.mark.parametrize("name", ["rabbitmq", "rabbitmq_4"])
def test_a_queue_that_we_make_has_no_limit(
    name: str, maker: str, request: pytest.FixtureRequest, caplog: pytest.LogCaptureFixture
) -> None:
    source = source_of(request.getfixturevalue(name).url)
    if maker == "intake":
        open_queue(source).close()
    else:
        destinations.open_destination(Destination(url=source.url, queue=source.queue)).close()

    assert left_after_returns(source) == 1
    assert "delivery-limit" not in caplog.text


@pytest.mark.long
def test_an_existing_queue_of_outcomes_is_named_once_with_a_policy_that_lifts_its_limit(
    rabbitmq_4: RabbitMQ, caplog: pytest.LogCaptureFixture
) -> None:
    source = source_of(rabbitmq_4.url)
    declare(source, AS_EARLIER_RELEASES)
    for _ in range(2):
        with closing(destinations.open_destination(Destination(url=source.url, queue=source.queue))):
            pass
    (warning,) = [line for line in caplog.messages if source.queue in line]
    assert left_after_returns(source) == 0

    policy = warning[warning.index("{") : warning.index("}") + 1]
    rabbitmq_4.command("set_policy", "-p", rabbitmq_4.host, "--apply-to", "queues", "keep", source.queue, policy)

    assert left_after_returns(source) == 1


@pytest.mark.long
def test_version_3_deletes_a_message_that_comes_back_to_a_queue_with_the_limit_minus_one(rabbitmq: RabbitMQ) -> None:
    """The reason why no limit is written as a large number."""
    source = source_of(rabbitmq.url)
    declare(source, AS_EARLIER_RELEASES | {"x-delivery-limit": -1})

    assert left_after_returns(source, times=1) == 0


@pytest.mark.long
@pytest.mark.parametrize("broker", ["rabbitmq_4"], indirect=True)
def test_wake_ups_reach_a_worker_on_version_4(start_celery: StartProcess, rabbitmq_4: RabbitMQ) -> None:
    wake_ups = source_of(rabbitmq_4.url, queue="fencewatch.wake")

    def several_wait() -> bool:
        with suppress(amqp.NotFound):
            return bool(look_at(wake_ups).message_count > 2)
        return False

    beat, log = start_celery("beat", FENCEWATCH_WAKE_EVERY_SECONDS="1")
    wait_until(several_wait, what=f"beat sent some ({log})")
    servers.end(beat)

    worker, log = start_celery("worker", "--concurrency", "1")

    wait_until(lambda: look_at(wake_ups)[1:] == (0, 1), what=f"one consumer took all ({log})", process=worker)
