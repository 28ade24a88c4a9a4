"""The keys of JSON and the columns of CSV, from the real output of commands, intake, relay and pages."""

import contextlib
import csv
import io
import json
import os
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

from django.core.management import call_command
from django.test import Client, override_settings

from fencewatch.dashboard.people import tokens
from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.features.audit import seals, tasks
from fencewatch.workitems.features.audit.signing_keys import make_key, write_key
from fencewatch.workitems.features.messages.message import KEYS
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ON_ITEMS, ON_REQUESTS
from tests.factories import http_producers, outcomes
from tests.factories.actions import EVIDENCE, check_payload_now, form_values, reconcile_with
from tests.factories.items import add_job_type, claim_one, enqueue, make_item, row
from tests.factories.jobs import define_and_sync
from tests.factories.notice_receivers import webhook
from tests.factories.people import add_person, signed_in
from tests.factories.second_person import request_verb
from tests.fixtures.brokers import Broker

TYPES = {bool: "a boolean", int: "a number", float: "a number", str: "a string", list: "an array", dict: "an object"}
# Both files have every key that they may have, so that a command which reads them fails if one is gone.
MESSAGES = """
[[source]]
name = "orders"
url = "{url}"
queue = "orders"
tenants = ["north"]
job_types = ["test.job"]
redeliver_seconds = 60
[outcomes]
url = "{url}"
queue = "outcomes"
identifiers = true
"""
NOTICES = """
[[channel]]
name = "on-call"
urls = ["{url}"]
states = ["unknown"]
trouble = true
job_types = ["test.job"]
tenants = ["{tenant}"]
remind_hours = 24
quiet_minutes = 5
"""


def lines(tenant: str, broker: Broker, folder: Path) -> set[str]:
    found = set(_all(tenant, broker, folder))
    return found - {line.rpartition(" is ")[0] for line in found}  # a key that is null only at times has its type


def _all(tenant: str, broker: Broker, folder: Path) -> Iterator[str]:
    add_job_type(settle_seconds=0, publish_outcomes=True, second_person=["verdict"])
    person = add_person("ada", tenant)
    add_membership(user_id=person.pk, tenant_id=tenant, role="approver")
    add_membership(user_id=person.pk, tenant_id=None, role="auditor")
    with _as(person):
        yield from _of_items(person, tenant, folder)
        yield from _of_batches(signed_in(person), tenant)
    yield from _of_intake(tenant)
    yield from _of_messages(tenant, broker, folder)
    yield from _of_audit(signed_in(person), folder)
    define_and_sync(Target.C)
    yield from _run("readiness")[1]
    yield from _columns("/job-types/job-types.csv", signed_in(person).get("/job-types/job-types.csv").content)
    yield from _of_health()


def keys(subject: str, value: Any, path: str = "") -> Iterator[str]:
    """A line for each key in a value, with its path as jq writes it, and its type unless it is null."""
    yield f"json {subject}: {path or '.'}" + (f" is {TYPES[type(value)]}" if value is not None else "")
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from keys(subject, inner, f"{path}.{key}")
    elif isinstance(value, list):
        for inner in value:
            yield from keys(subject, inner, f"{path or '.'}[]")


def _run(command: str, *arguments: Any) -> tuple[Any, list[str]]:
    """The JSON of a command, whatever its exit code, and the lines of its keys."""
    output = io.StringIO()
    with contextlib.suppress(SystemExit):
        call_command(*command.split(), *map(str, arguments), "--json", stdout=output, stderr=output)
    value = json.loads(output.getvalue())
    return value, list(keys(command, value))


def _as(person: Any) -> Any:
    return mock.patch.dict(os.environ, FENCEWATCH_TOKEN=tokens.make(user=person, label="test", days=1))


def _columns(subject: str, content: bytes) -> Iterator[str]:
    """The headings are the first row that has all columns. Notes may stand above it."""
    headings = max(csv.reader(io.StringIO(content.decode("utf-8-sig"))), key=len)
    return (f"csv {subject}: column {at:02}, {heading}" for at, heading in enumerate(headings, start=1))


def _of_items(person: Any, tenant: str, folder: Path) -> Iterator[str]:
    quarantined = make_item(State.QUARANTINED, tenant, "quarantined")
    check_payload_now(person, quarantined.op_digest, tenant, "quarantined")
    enqueue(tenant, "unknown")
    unknown = claim_one()
    protocol.begin(unknown)
    protocol.park(unknown, outcome_code="timeout")
    reconcile_with(person, unknown, "cannot_tell")
    request = request_verb(person, "verdict", tenant, "unknown", inputs={"verdict": "happened"}, evidence=EVIDENCE)
    yield from _run("work list", "--limit", 1)[1]
    yield from _run("work requests")[1]
    with mock.patch("sys.stdin", io.TextIOWrapper(io.BytesIO(b"unknown"))):
        yield from _run("work find")[1]
    yield from _run("work export-ids", folder / "ids.csv", "--reason", "why")[1]
    yield from _columns("work export-ids", (folder / "ids.csv").read_bytes())
    for digest in (quarantined.op_digest, unknown.op_digest, bytes(32)):
        yield from _run("work show", digest.hex())[1]
    for decision in ON_REQUESTS:
        yield from _run(f"work {decision.code}", request, "--reason", "why")[1]
    for verb in (verb for verb in ON_ITEMS if verb.command):  # with an old fence, so that the item stays as it is
        options = []
        for field in (field for field in verb.inputs if field.required):
            value = form_values(verb.code)[field.name] or "another"
            if field.from_file:
                (folder / field.name).write_text(value)
            options += [f"--{field.name.replace('_', '-')}", folder / field.name if field.from_file else value]
        yield from _run(f"work {verb.code}", unknown.op_digest.hex(), "--fence", 1, "--reason", "why", *options)[1]
    fence = row(tenant, "quarantined")["fence"]
    yield from _run("work check", quarantined.op_digest.hex(), "--fence", fence, "--reason", "why")[1]


def _of_batches(client: Client, tenant: str) -> Iterator[str]:
    made, found = _run("batch new", "reconcile", "--state", "unknown")
    yield from found
    yield from _run("batch show", made["batch"])[1]
    yield from _columns("/batches/*/items.csv", client.get(f"/batches/{made['batch']}/items.csv").getvalue())
    for verb in ("start", "pause", "resume", "cancel"):
        yield from _run(f"batch {verb}", made["batch"], *["--reason", "why"] * (verb == "start"))[1]
    made, _ = _run("batch new", "verdict", "--state", "unknown")
    declined, _ = _run("batch new", "verdict", "--state", "unknown")
    for one in (declined, made):
        _run("batch start", one["batch"], "--reason", "why", "--verdict", "cannot_tell")
    with _as(add_person("bob", tenant)):
        yield from _run("batch decline", declined["batch"], "--reason", "why")[1]
        yield from _run("batch agree", made["batch"], "--reason", "why")[1]


def _of_intake(tenant: str) -> Iterator[str]:
    made, found = _run("producer add", "--tenant", tenant, "--job-type", "test.job", "--label", "shop", "--days", 1)
    yield from found
    yield from _run("producer list")[1]
    sender = http_producers.Sender(number=made["producer"], token=made["token"], key=made["signing_key"])

    def post(body: bytes, path: str = "/intake/", **headers: Any) -> Iterator[str]:
        with override_settings(ROOT_URLCONF="fencewatch.workitems.features.messages.http.urls", MIDDLEWARE=[]):
            answer = Client().post(path, body, "application/json", headers=sender.signed(body, **headers))
        return keys(f"POST {path} {answer.status_code}", answer.json())

    message = http_producers.message
    yield from post(message("paid"))
    protocol.complete(claim_one(), outcome_code="paid")
    faulty = message("faulty", unknown_member=1)
    for body in (message("paid"), message("paid", {"version": 2}), faulty, faulty, message(tenant_id="other"), b"[]"):
        yield from post(body)
    yield from post(message(), Authorization=None)
    yield from post(b"{}", "/intake/database/")
    yield from _run("producer revoke", made["producer"])[1]
    made, found = _run(
        "webhook_token add", "--tenant", tenant, "--job-type", "test.job", "--label", "shop", "--days", 1
    )
    yield from found
    yield from _run("webhook_token list")[1]
    yield from _run("webhook_token revoke", made["id"])[1]


def _of_messages(tenant: str, broker: Broker, folder: Path) -> Iterator[str]:
    yield from (f"json message: .{key}" for key in KEYS)
    yield from _run("outcomes")[1]
    outcomes.run_relay(outcomes.destination(broker, identifiers=True))
    for outcome in outcomes.read_outcomes(broker):
        yield from keys("outcome message", outcome)
    with webhook() as receiver:
        files = {
            "MESSAGES": MESSAGES.format(url=broker.url),
            "NOTICES": NOTICES.format(url=receiver.url, tenant=bytes(row(tenant, "paid")["tenant_digest"]).hex()),
        }
        for name, text in files.items():
            (folder / name).touch(mode=0o600)
            (folder / name).write_text(text)
        with override_settings(**{name: str(folder / name) for name in files}):
            yield from (*_run("intake list")[1], *_run("notices list")[1], *_run("notices test", "on-call")[1])
            yield from (*_run("notifications list")[1], *_run("notifications test", "on-call")[1])


def _of_audit(client: Client, folder: Path) -> Iterator[str]:
    write_key(folder / "audit.key", make_key("ops.example/audit"))
    with override_settings(AUDIT_PUBLISH=str(folder), AUDIT_KEY_FILE=str(folder / "audit.key")):
        seals.seal()
        tasks.publish()
    exports = {}
    for form in ("jsonl", "csv"):
        answer = client.post("/audit/export/", {"format": form, "reason": "why"})
        exports[form] = archive = zipfile.ZipFile(io.BytesIO(answer.getvalue()))
        yield from (f"export {form}: {name}" for name in archive.namelist())
        yield from keys("export manifest.json", json.loads(archive.read("manifest.json")))
    answer = client.post("/audit/reviews/2025-03/bundle/", {"reason": "why"})
    yield from (f"bundle: {name}" for name in zipfile.ZipFile(io.BytesIO(answer.getvalue())).namelist())
    yield from _columns("export entries.csv", exports["csv"].read("entries.csv"))
    entries = [json.loads(line) for line in exports["jsonl"].read("entries.jsonl").splitlines()]
    for entry in entries:
        yield from keys("export entries.jsonl", entry)
    yield from keys("export seals.jsonl", json.loads(exports["jsonl"].read("seals.jsonl").splitlines()[0]))
    number = next(line["entry"]["entry_id"] for line in entries if line["entry"]["verb"] == "reconcile")
    yield from keys("GET /audit/*/proof/", client.get(f"/audit/{number}/proof/").json())
    call_command("audit", "prove", str(number), stdout=(output := io.StringIO()))
    yield from keys("audit prove", json.loads(output.getvalue()))


def _of_health() -> Iterator[str]:
    """Monitors read the status. No worker runs here, so the health check has a trouble to report."""
    for path in ("/alive/", "/health/"):
        answer = Client().get(path)
        yield f"answer GET {path}: {answer.status_code} {answer['Content-Type'].partition(';')[0]}"
