"""An outage as in the demo: fifteen causes in four job types, and work that no worker can run."""

from collections.abc import Sequence
from itertools import count
from typing import Any

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.states import QuarantineReason
from tests.factories.items import add_job_type, claim_one, enqueue, moving_times
from tests.factories.rollups import add_minute, add_sampled
from tests.factories.worker_reports import report

TYPES = {"sms.notify": "D", "payout.send": "C", "ledger.post": "B", "billing.refund": "A"}
UNKNOWN = {
    "sms.notify": ("ambiguous:ReadError", "ambiguous:ReadError", "ambiguous:StoodStill", "cannot_tell"),
    "payout.send": ("ambiguous:StoodStill", "ambiguous:StoodStill", "ambiguous:http_503", "ambiguous:ReadTimeout"),
}
VERSION = {"path": "/version", "rule": "known", "found": 7}
AMOUNT = {"path": "/amount", "rule": "type", "wanted": "integer"}
QUARANTINED = (
    ("payout.send", QuarantineReason.UNKNOWN_VERSION, VERSION),
    ("payout.send", QuarantineReason.HASH_MISMATCH, {}),
    ("payout.send", QuarantineReason.SCHEMA_INVALID, AMOUNT),
    ("ledger.post", QuarantineReason.UNPARSEABLE, {"rule": "json"}),
    ("ledger.post", QuarantineReason.UNKNOWN_VERSION, VERSION),
    ("ledger.post", QuarantineReason.SCHEMA_INVALID, AMOUNT),
    ("sms.notify", QuarantineReason.PAYLOAD_MISSING, {}),
)


def outage(superuser: Any, tenants: Sequence[str]) -> None:
    numbers = count()

    def claimed(job_type: str) -> protocol.Claim:
        number = next(numbers)
        enqueue(tenants[number % len(tenants)], f"canary-{number}", job_type=job_type)
        return claim_one(job_type=job_type)

    for name, target in (TYPES | {"mail.send": "C"}).items():
        add_job_type(name, target=target, max_attempts=1 if target == "D" else 3)
    report(types=dict.fromkeys([*TYPES, "mail.send"], "test"))
    for name, codes in UNKNOWN.items():
        for code in codes:
            protocol.begin(claim := claimed(name))
            protocol.park(claim, outcome_code=code)
    for name, reason, detail in QUARANTINED:
        protocol.quarantine(claimed(name), reason=reason, detail=detail)
    protocol.fail(claimed("billing.refund"), outcome_code="invoice_not_refundable")
    claimed("billing.refund")
    for name in ("sms.notify", "payout.send", "ledger.post", "mail.send"):
        protocol.begin(claimed(name))
    enqueue(tenants[0], "canary-strange", job_type="loyalty.credit")
    execute("SELECT fencewatch.count_events()", using="keeper")
    with moving_times(superuser):
        superuser.execute(
            "UPDATE work_item SET updated_at = updated_at - %(ago)s::interval, available_at = available_at - %(ago)s::interval,"
            " lease_expires_at = lease_expires_at - %(ago)s::interval",
            {"ago": "7 minutes"},
        )
    _add_last_hour(superuser, tenants[0])


def _add_last_hour(superuser: Any, tenant: str) -> None:
    minutes = [at for (at,) in superuser.execute(_MINUTES).fetchall()]
    add_sampled(superuser, minutes[0], minutes[-1])
    for rise, at in enumerate(minutes[-9:-1], start=1):
        figures = {"claims": 40, "takeovers": rise % 3, "results": 30, "quarantines": rise // 2}
        add_minute(superuser, at, tenant, "payout.send", stalled=rise, unknown_age=60 * rise, **figures)


_MINUTES = """
SELECT generate_series(date_trunc('minute', now()) - interval '1 hour', date_trunc('minute', now()), '1 minute')
"""
