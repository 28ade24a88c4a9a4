"""The demo's ledger (B), payment API (C) and text gateway (D), in one process that all hosts reach."""

import json
import logging
import sys
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from pathlib import Path

import httpx

from fencewatch.dashboard.embedded.processes import await_answer
from fencewatch.demo import servers
from fencewatch.demo.world import gateway, payments
from fencewatch.demo.world.loopback import JsonHandler, LoopbackServer
from fencewatch.demo.world.records import Records
from tests.factories.conditional_store import client_of
from tests.hosts.accounts import Text
from tests.hosts.network import OUTSIDE, ROOT, VARIABLES, favour

type Identity = tuple[str, str]  # tenant and operation

LEDGER, PAYMENTS, GATEWAY = 9001, 9002, 9003
ANSWER_SECONDS = 0.3  # between an effect at C or D and its answer, so that faults meet calls that are under way


@contextmanager
def targets(folder: Path) -> Iterator[Records]:
    log = folder / "log"
    process = servers.spawn([sys.executable, "-m", __name__, folder], log=log, environment=VARIABLES, folder=ROOT)
    try:
        favour(process.pid, nice=-15)
        await_answer(process, lambda: servers.port_is_taken(LEDGER), name="The targets", log=log)
        with closing(client_of(f"http://{OUTSIDE}:{LEDGER}", read_timeout=120)) as client:
            keys = {"tenant": "HASH", "operation": "RANGE"}
            client.create_table(
                TableName="ledger",
                KeySchema=[{"AttributeName": name, "KeyType": kind} for name, kind in keys.items()],
                AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in keys],
                BillingMode="PAY_PER_REQUEST",
            )
        yield Records(folder=folder)
    finally:
        servers.end(process)


def effects_in(record: Path) -> Counter[Identity]:
    lines = record.read_text().split("\n")[:-1] if record.exists() else []
    return Counter((effect["tenant"], effect["operation"]) for effect in map(json.loads, lines))


def texts_in(record: Path) -> dict[Identity, list[Text]]:
    texts = defaultdict(list)
    for line in map(json.loads, record.read_text().split("\n")[:-1]):
        texts[line["tenant"], line["operation"]].append(Text(fence=line["fence"], sent=line["sent"], at=line["at"]))
    return texts


def spoil_texts() -> None:
    """Leave people two unknown texts: one is not sent, and one is sent without an answer."""
    for kind in ("refuse", "drop"):
        httpx.post(f"http://{OUTSIDE}:{GATEWAY}/control", json={"kind": kind}, trust_env=False, timeout=60)


class _AnswersLater(JsonHandler):
    def answer(self, code: int, body: dict[str, object], **headers: str) -> None:
        time.sleep(ANSWER_SECONDS)
        super().answer(code, body, **headers)


class _WholeTexts(gateway.TextRecord):
    """A record that also keeps the fence of each text, and when it was sent. Each request has its own thread."""

    request = threading.local()

    def append(self, *, tenant: str, operation: str) -> None:
        with self._lock, self._path.open("a") as record:
            said = {"tenant": tenant, "operation": operation} | json.loads(self.request.body)
            record.write(json.dumps(said | {"at": datetime.now(UTC).timestamp()}) + "\n")


class _KeepsBody(_AnswersLater):
    def body(self) -> bytes:
        _WholeTexts.request.body = body = super().body()
        return body


def _serve(records: Records) -> None:
    from moto.moto_server.werkzeug_app import create_backend_app
    from werkzeug.serving import make_server

    from fencewatch.demo.world.ledger import Journal

    for module, port, record in ((payments, PAYMENTS, records.payments), (gateway, GATEWAY, records.gateway)):
        with module.make_server(0, record) as of_demo:
            own = {"record": _WholeTexts(path=record)} if module is gateway else {}
            handler = type("Handler", (_KeepsBody, of_demo.RequestHandlerClass), own)
        threading.Thread(target=LoopbackServer(("", port), handler).serve_forever, daemon=True).start()
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    store = Journal(application=create_backend_app("dynamodb"), path=records.ledger)
    make_server("", LEDGER, store, threaded=True).serve_forever()


if __name__ == "__main__":
    _serve(Records(folder=Path(sys.argv[1])))
