"""A company's job type, for every release. Run as a program, it lets the release fill its database.

The bank is a file with one line for each payout. It drops no repeat, so a second effect would show.
"""

import json
import os
from datetime import UTC, date, datetime, timedelta
from importlib import import_module
from pathlib import Path

import django

if __name__ == "__main__":
    django.setup()

PACKAGE = os.environ.get("PAYOUTS_PACKAGE", "fencewatch.workitems")  # format 1 has `workitems`
jobs = import_module(f"{PACKAGE}.jobs")
BANK = Path(os.environ["PAYOUTS_BANK"])
OUTAGE = BANK.with_name("outage")  # the bank cannot be asked while this file exists


def pay(operation_id):
    with BANK.open("a") as bank:
        bank.write(f"{operation_id}\n")


def ask_bank(work):
    if OUTAGE.exists():
        return jobs.cannot_tell()
    return jobs.happened("paid") if work.operation_id in BANK.read_text().split() else jobs.did_not_happen()


@jobs.job_type(
    "payout.send",
    target=jobs.Target.C,
    side_effect=jobs.SideEffect.IRREVERSIBLE,
    owner="payouts",
    lease=3_000,
    max_attempts=3,
    attempts_ceiling=6,
    backoff=3_000,  # so that people ask the bank, and not the schedule
    reconcile=ask_bank,
    schema={1: {"type": "object"}},
    key=jobs.KeyRecord(
        window=timedelta(hours=24),
        scope="account",
        mismatch="422",
        source="https://bank.example/idempotency",
        verified_on=date(2026, 1, 1),
        verified_by="test",
        expires_on=date(2099, 1, 1),
    ),
)
def send_payout(work):
    trouble = work.payload["trouble"] if OUTAGE.exists() else ""
    if trouble == "odd":
        raise jobs.InputRefused("odd", "/trouble")
    if trouble == "refused":
        raise jobs.Terminal("refused")
    with work.effect():
        if trouble != "request-lost":
            pay(work.operation_id)
        if trouble.endswith("-lost"):
            raise TimeoutError
    return "paid"


def fill():
    from django.contrib.auth import get_user_model
    from django.core.management import call_command

    protocol, stores, worker = (
        import_module(f"{PACKAGE}.{name}") for name in ("protocol", "jobs.stores", "jobs.worker")
    )

    def enqueue(name, **more):
        body = json.dumps({"version": 1, "trouble": name}).encode()
        item = {"tenant_id": "north", "payload_ref": name}
        digest = stores.store(**item, body=body)
        protocol.enqueue(**item, operation_id=name, payload_hash=digest, job_type="payout.send", **more)

    call_command("sync_job_types")
    for name, role in (("noor", "operator"), ("pia", "approver"), ("ada", "auditor")):
        get_user_model().objects.db_manager("accounts").create_user(name, password=os.environ["PAYOUTS_PASSWORD"])
        call_command("member", "add", name, role, "--tenant", "north")
    OUTAGE.touch()
    for name in ("paid", "refused", "odd", "answer-lost", "request-lost"):
        enqueue(name)
    worker.work_until_idle(import_module(f"{PACKAGE}.jobs.registry").job_types().values(), seconds=120)
    OUTAGE.unlink()
    for name in ("died-before", "died-after"):
        enqueue(name)
        (claim,) = protocol.claim(job_type="payout.send", worker="dead/1/aaaa")
    protocol.begin(claim)
    pay("died-after")
    enqueue("later", available_at=datetime.now(UTC) + timedelta(days=1))
    for verb in ("key", "seal", "publish"):
        call_command("audit", verb)


if __name__ == "__main__":
    fill()
