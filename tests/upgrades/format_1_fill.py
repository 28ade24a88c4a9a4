"""A program for the code of format 1: set a database up as its README says, and leave rows in each of its tables.

It writes what later steps need into the folder that FILLED names.
"""
# ruff: noqa: E402, TID251 - Django is set up first, and format 1 has no package `fencewatch`

import json
import os
import time
from dataclasses import replace
from io import StringIO
from pathlib import Path
from typing import Any
from uuid import uuid4

import django
import psycopg

django.setup()

import format_1_jobs
from dashboard.access import operator_context
from django.contrib.auth.models import Group, Permission, User
from django.core.management import call_command
from django.db import connections
from django.test import Client

from dashboard import tokens
from workitems import protocol
from workitems.jobs import checker, reconciler, worker
from workitems.jobs.stores import store
from workitems.operations import actions, approvals
from workitems.states import QuarantineReason

FOLDER = Path(os.environ["FILLED"])
TYPES = format_1_jobs.TYPES
BODY = b'{"version":1}'
PEOPLE = {"olga": "operator", "omar": "operator", "anna": "approver", "audrey": "auditor", "vera": "viewer"}
dba = psycopg.connect(os.environ["FENCEWATCH_SUPERUSER_URL"], autocommit=True)


def command(words: str) -> str:
    said = StringIO()
    call_command(*words.split(), stdout=said, stderr=StringIO())
    return said.getvalue()


def enqueue(job_type: str, operation: str, *, tenant: str = "north", body: bytes = BODY) -> None:
    ref = f"{operation}/{len(body)}"
    digest = store(tenant_id=tenant, payload_ref=ref, body=body)
    protocol.enqueue(tenant_id=tenant, operation_id=operation, payload_hash=digest, payload_ref=ref, job_type=job_type)


def run(job_type: str, operation: str, **more: Any) -> None:
    enqueue(job_type, operation, **more)
    worker.run_one(TYPES[job_type])


def claim(job_type: str, operation: str, *, begins: bool = True, acts: bool = False) -> Any:
    enqueue(job_type, operation)
    (claimed,) = protocol.claim(job_type=job_type, worker="old worker")
    if begins:
        protocol.begin(claimed)
    if acts:
        format_1_jobs.write(claimed)
    return claimed


def park(job_type: str, operation: str, **more: bool) -> Any:
    claimed = claim(job_type, operation, **more)
    protocol.park(claimed, outcome_code="timeout")
    return claimed


def signed_in(name: str) -> Any:
    return operator_context(User.objects.get(username=name).pk, username=name, writes=True)


def decide(name: str, verb: Any, operation: str, **more: Any) -> None:
    found = "SELECT op_digest, state, fence FROM work_item WHERE operation_id = %s"
    ((digest, state, fence),) = dba.execute(found, [operation])
    with signed_in(name):
        answer = verb(digest, actions.Seen(state=state, fence=fence, reason="so decided", token=uuid4()), **more)
    assert answer.outcome == "applied", (operation, answer)


def set_up() -> None:
    command("roles --execute")
    command("migrate --database=owner")
    command("context_key")
    command("tenant add north --label North")
    command("tenant add south")
    for name, role in PEOPLE.items():
        User.objects.create_user(name, email=f"{name}@shop.example", password=f"the password of {name}")
        command(f"member add {name} {role} --all-tenants")
    group, olga = Group.objects.create(name="night"), User.objects.get(username="olga")
    group.permissions.add(Permission.objects.first())
    olga.groups.add(group)
    olga.user_permissions.add(Permission.objects.last())
    dba.execute(
        "CREATE TABLE effect (tenant_id text, operation_id text); GRANT SELECT, INSERT ON effect TO fencewatch_worker;"
        "CREATE ROLE exporter LOGIN PASSWORD 'exporter'; GRANT fencewatch_worker TO exporter WITH INHERIT TRUE, SET FALSE"
    )
    command("worker allow exporter --tenant south --reason exports")
    command("audit key")


def move_a_job_type() -> None:
    """An item begins at type D. Then its job type becomes C, whose reconciler knows nothing of that."""
    former = json.dumps({**replace(TYPES["mail"], name="moved").row, "fingerprint": "former"})
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.put_job_type(%s::jsonb)", [former])
    park("moved", "began elsewhere")
    command("sync_job_types")
    command("team add anna checkout")


def end_items() -> None:
    for job_type in ("book", "store", "pay", "mail"):
        run(job_type, f"done {job_type}")
    run("book", "done book", tenant="south")
    run("book", "retired")
    with dba.transaction():
        dba.execute("ALTER TABLE work_item DISABLE TRIGGER guard")
        dba.execute("UPDATE work_item SET updated_at = updated_at - interval '400 days' WHERE operation_id = 'retired'")
        dba.execute("ALTER TABLE work_item ENABLE ALWAYS TRIGGER guard")
    dba.execute("SELECT fencewatch.retire(7, 10)")
    dba.execute("UPDATE tombstone SET written_at = written_at - interval '2 hours'")
    while dba.execute("SELECT removed FROM fencewatch.retire(7, 10)").fetchone() == (0,):
        time.sleep(0.05)  # until no older transaction is open on the server
    run("pay", "declined")
    for operation in ("rejected", "replaced"):
        run("pay", operation, body=b"[]")
    decide("anna", approvals.reject, "rejected", batch=uuid4())
    decide("anna", approvals.replace, "replaced", body=BODY, operation_id="replacement")
    worker.run_one(TYPES["pay"])
    park("pay", "abandoned")
    decide("olga", actions.reconcile, "abandoned")
    reconciler.reconcile_waiting(TYPES, seconds=60)
    decide("olga", actions.abandon, "abandoned")


def leave_items_open() -> None:
    protocol.note_rejected(park("pay", "unknown, acted", acts=True), tried="complete", outcome_code="done")
    park("pay", "unknown, lost")
    for operation, verdict in (("nobody knows", "cannot_tell"), ("requested", "did_not_happen")):
        park("mail", operation)
        decide("olga", actions.verdict, operation, verdict=verdict, evidence="asked by phone")
    decide("olga", lambda *seen: approvals.ask("redrive", *seen, batch=uuid4()), "requested")
    protocol.quarantine(claim("pay", "quarantined", begins=False), reason=QuarantineReason.HANDLER_REFUSED)
    run("pay", "unreadable", body=b"{")
    enqueue("wire", "first run")
    checker.schedule(limit=10)
    checker.check_waiting(TYPES, seconds=60)
    claim("pay", "claimed, acted", acts=True)
    claim("store", "claimed, lost")
    claim("book", "claimed, not begun", begins=False)
    claim("mail", "claimed mail", acts=True)
    for job_type in ("book", "store", "pay", "mail", "held"):
        enqueue(job_type, f"queued {job_type}")
    enqueue("of no code", "unregistered")
    with psycopg.connect(os.environ["WORKER_DATABASE_URL"], autocommit=True) as foreign:
        foreign.execute("SELECT fencewatch.enqueue('south', 'foreign', 'hash', 'elsewhere')")
        foreign.execute(
            "UPDATE work_item SET state = 'claimed', fence = fence + 1, attempts = attempts + 1, lease_owner = 'psql',"
            " lease_expires_at = now() + interval '1 hour' WHERE operation_id = 'foreign'"
        )


def fill_the_rest() -> None:
    enqueue("pay", "done pay", body=b'{"version":1,"other":1}')
    protocol.reject_intake(b"no JSON", source="queue:orders", reason="unparseable", tenant_id="north")
    dba.execute("SELECT fencewatch.count_delivery(%s, sha256('body'))", ["queue:orders"])
    dba.execute("INSERT INTO notice_channel (channel) VALUES ('oncall')")
    dba.execute("INSERT INTO notice VALUES ('oncall', 'pay', 'unknown', now(), now(), 2)")
    with signed_in("olga"):
        assert (
            actions.hold("held", seen_until=None, hours=72, reason="bank is away", token=uuid4()).outcome == "applied"
        )
    dba.execute(
        "INSERT INTO lossless_failover (from_timeline, to_timeline, proposed_by, expires_at) VALUES (7, 8, 1, now())"
    )
    command("tenant rotate-key south --reason yearly")
    command("tenant redigest south --reason yearly")
    command("right take operator abandon --reason policy")
    command("right take auditor search --reason policy")
    command("right give viewer read_audit --reason policy")


def publish() -> None:
    (FOLDER / "trusted.txt").write_text(command("audit key"))
    command("audit seal")
    command("audit publish")
    ((entry,),) = dba.execute("SELECT min(entry_id) FROM audit_entry WHERE verb = 'right_take'")
    (FOLDER / "proof.json").write_text(command(f"audit prove {entry}"))
    browser = Client(headers={"host": "localhost"})
    browser.force_login(User.objects.get(username="audrey"))
    export = browser.post("/audit/export/", {"format": "jsonl", "reason": "yearly", "verb": "right_take"})
    (FOLDER / "export.zip").write_bytes(b"".join(export.streaming_content))
    secrets = {
        "session": browser.cookies["fencewatch_session"].value,
        "tokens": {user.username: tokens.make(user_id=user.pk, label="", days=30) for user in User.objects.all()},
        "producer": json.loads(command("producer add --tenant north --job-type pay --label shop --days 9 --json")),
    }
    (FOLDER / "secrets.json").write_text(json.dumps(secrets))


for step in (set_up, move_a_job_type, end_items, leave_items_open, fill_the_rest, publish):
    step()
