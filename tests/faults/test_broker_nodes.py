"""With several addresses of RabbitMQ, wake-ups, messages and outcomes go on when the one in use dies or is silent."""

import select
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from threading import Event, Thread
from typing import Any

import pytest

from fencewatch.workitems.features.messages.configuration import Destination
from fencewatch.workitems.features.messages.destinations import Message, open_destination
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated
from tests.factories.messages import message
from tests.fixtures.brokers import RabbitMQ
from tests.fixtures.processes import StartProcess, wait_until

with isolated():  # other tests do not know these jobs
    from tests.factories import notes

pytestmark = [pytest.mark.long, pytest.mark.parametrize("broker", ["rabbitmq"], indirect=True)]
PRODUCER = """
import contextlib, time
from fencewatch.dashboard.celery import send_wake_up
while True:
    time.sleep(0.5)
    with contextlib.suppress(Exception):
        send_wake_up("check")
        print("confirmed")
"""


class Address:
    """One more port that leads to the broker, until it is silent or dead."""

    def __init__(self, broker: RabbitMQ) -> None:
        self.silent, self.dead = Event(), Event()
        self._port, self._listener = broker.port, socket.create_server(("127.0.0.1", 0))
        self.url = broker.url.replace(f":{broker.port}/", f":{self._listener.getsockname()[1]}/")
        Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        with self._listener:
            while not self.dead.is_set():
                if select.select([self._listener], [], [], 0.05)[0]:
                    Thread(target=self._carry, args=(self._listener.accept()[0],), daemon=True).start()

    def _carry(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self._port)) as server:
            while not self.dead.is_set() and not self.silent.is_set():
                for end in select.select([client, server], [], [], 0.05)[0]:
                    if not (data := end.recv(65536)):
                        return
                    (server if end is client else client).sendall(data)
            server.close()  # as the rest of a cluster gives up the consumers of a lost node
            self.dead.wait()


@pytest.fixture
def addresses(broker: RabbitMQ) -> Iterator[list[Address]]:
    made = [Address(broker) for _ in range(3)]
    yield made
    for address in made:
        address.dead.set()


@pytest.mark.parametrize("fault", ["dead", "silent"])
def test_everything_goes_on_at_the_next_address(
    fault: str,
    addresses: list[Address],
    start_celery: StartProcess,
    start_process: StartProcess,
    superuser: Any,
    tenants: tuple[str, str],
    tmp_path: Path,
) -> None:
    url = ";".join(address.url for address in addresses)
    queues = tmp_path / "messages.toml"
    queues.touch(mode=0o600)
    queues.write_text(f'[[source]]\nname = "work"\nurl = "{url}"\nqueue = "work"\n')
    superuser.execute(notes.TABLE)
    sync({"notes.write": notes.write.definition})
    start_process("manage.py", "intake", "run", "work", FENCEWATCH_MESSAGES=str(queues))
    start_celery("beat", FENCEWATCH_BROKER_URL=url)
    worker, _ = start_celery(
        "worker", "--concurrency=1", FENCEWATCH_BROKER_URL=url, FENCEWATCH_JOB_MODULES="tests.factories.notes"
    )

    # It sends the wake-ups of a producer, of a kind that starts no work.
    (tmp_path / "producer.py").write_text(PRODUCER)
    producer, sent = start_process(str(tmp_path / "producer.py"), FENCEWATCH_BROKER_URL=url)

    def goes_through(text: str) -> None:
        body = message(tenants[0], text, job_type="notes.write", payload={"version": 1, "text": text}).decode()
        with closing(open_destination(Destination(url=url, queue="work"))) as as_outcomes_do:
            assert list(as_outcomes_do.send([Message(outbox_id=1, message_id=text, body=body)]))
        done = "SELECT 1 FROM public.note WHERE text = %s"
        wait_until(lambda: superuser.execute(done, [text]).fetchone(), what=f"{text} is done", process=worker)
        before = sent.read_text().count("confirmed")
        wait_until(
            lambda: sent.read_text().count("confirmed") > before,
            what=f"a wake-up is sent (see {sent})",
            process=producer,
        )

    goes_through("before")
    for number, address in enumerate(addresses[:2]):
        getattr(address, fault).set()
        goes_through(f"after {number}")
