"""The code in the documents runs unchanged against a real server, and what they say about the SQL is true."""

import json
import re
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.worker import tasks
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.docs.pages import ROOT


class Payments(BaseHTTPRequestHandler):
    """A payment API that pays once per key and answers a look-up by it."""

    paid: dict[str, dict[str, Any]]
    calls: list[str]

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.calls.append(self.path)
        self.paid.setdefault(self.headers["Idempotency-Key"], {**body, "status": "paid"})
        self._answer(201, {"status": "paid"})

    def do_GET(self) -> None:
        found = self.paid.get(self.path.rsplit("/", 1)[1])
        self._answer(200 if found else 404, found or {})

    def _answer(self, status: int, body: dict[str, Any]) -> None:
        text = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_: object) -> None:
        """Log nothing."""


@pytest.fixture
def payments() -> Iterator[tuple[str, type[Payments]]]:
    handler = type("FreshPayments", (Payments,), {"paid": {}, "calls": []})
    server = ThreadingHTTPServer(("127.0.0.1", 0), handler)
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
    thread.start()
    yield f"http://127.0.0.1:{server.server_port}", handler
    server.shutdown()
    thread.join()
    server.server_close()


@pytest.fixture
def example(database: Any, payments: tuple[str, type[Payments]]) -> Iterator[dict[str, Any]]:
    """The names that the example of the long form defines. Only the provider's address is replaced in it."""
    page = (ROOT / "docs/guides/job-types.md").read_text().partition("## Choose the target type")[0]
    blocks = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    assert len(blocks) == 2
    job_type_table.forget()
    with registry.isolated():
        names: dict[str, Any] = {}
        for block in blocks:
            exec(block.replace("https://payments.example", payments[0]), names)  # noqa: S102 our own page
        sync(registry.job_types())
        yield names
        names["api"].close()
    job_type_table.forget()


BODY = json.dumps({"version": 1, "account": "NL01", "amount": 1250}).encode()


def test_the_example_pays_once_and_answers_a_repeated_request_with_replay(
    example: dict[str, Any], payments: tuple[str, type[Payments]], tenants: tuple[str, str]
) -> None:
    assert [example["request_payout"](tenant, "payout-1", BODY) for tenant in tenants] == ["enqueued", "enqueued"]
    tasks.wake()
    assert run_one(example["send_payout"]) is None
    assert example["request_payout"](tenants[0], "payout-1", BODY) == "replay"
    assert len(payments[1].paid) == 2  # equal ids of two tenants are two payouts


def test_the_example_reconciles_after_a_worker_died_between_effect_and_completion(
    example: dict[str, Any], payments: tuple[str, type[Payments]], superuser: Any, tenants: tuple[str, str]
) -> None:
    job = example["send_payout"]
    example["request_payout"](tenants[0], "payout-1", BODY)
    (claim,) = protocol.claim(job_type=job.name, worker="host/1/died")
    from fencewatch.workitems.jobs.stores import PostgresPayloads
    from fencewatch.workitems.jobs.work import Work

    job(Work(claim, job, store=PostgresPayloads()))  # acts, and dies before the completion
    superuser.execute("UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second'")
    assert run_one(job).ended is ClaimOutcome.COMPLETED
    assert payments[1].calls == ["/payouts"]
    with pytest.raises(OwnershipLost):
        protocol.complete(claim, outcome_code="paid")
    with connections["worker"].cursor() as cursor:
        cursor.execute("SELECT state, outcome_code, attempts FROM work_item")
        assert cursor.fetchall() == [("succeeded", "paid", 2)]


def test_the_examples_for_handlers_and_payloads_run() -> None:
    for block in re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/job-types.md").read_text(), re.DOTALL):
        exec(block, {})  # noqa: S102 our own page


def test_the_example_of_a_backfill_names_the_conflicts(database: Any, tenants: tuple[str, str]) -> None:
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guides/enqueueing.md").read_text(), re.DOTALL)
    (block,) = (block for block in blocks if "backfill(" in block)
    names: dict[str, Any] = {}
    exec(block, names)  # noqa: S102 our own page
    payouts = [(f"payout-{number}", {"version": 1, "amount": number}) for number in range(3)]
    assert names["request_old_payouts"](tenants[0], payouts) == []
    payouts[1][1]["amount"] = 100
    assert names["request_old_payouts"](tenants[0], payouts) == [(tenants[0], "payout-1")]


def test_the_documents_name_every_function_that_locks_an_item_before_it_writes() -> None:
    found = set()
    for source in ROOT.glob("workitems/**/*.sql"):
        parts = re.split(r"(?:CREATE OR REPLACE FUNCTION fencewatch\.|-- name: )(\w+)", source.read_text())
        for name, text in zip(parts[1::2], parts[2::2], strict=True):
            locks = re.findall(r"work_item w\b[^;]*?FOR (?:UPDATE|SHARE)(?! TO)[^;\n]*", text)
            found |= {name for lock in locks if not re.search("SKIP LOCKED|{skip_locked}", lock)}
    page = " ".join((ROOT / "docs/internals/architecture.md").read_text().split())
    (names,) = re.findall(r"lock the row first and write later in the same transaction:(.*?)\.", page)
    assert found == set(re.findall(r"`(\w+)`", names))
