"""Items of three job types in seeded random states."""

import random

from fencewatch.workitems import protocol
from fencewatch.workitems.features.alerting.metrics.tasks import count
from fencewatch.workitems.states import QuarantineReason
from tests.factories.actions import act_on, answer_waiting_run
from tests.factories.items import add_job_type, enqueue, guard_off
from tests.factories.pauses import pause

TYPES = {"payout.send": "C", "ledger.post": "B", "sms.notify": "D"}
FATES = (
    *("unknown", "unknown", "denied", "denied", "denied long ago", "asked in vain", "quarantined", "quarantined"),
    *("running", "expired", "expired", "silent", "failed", "succeeded", "cancelled", "taken over"),
)


def fill(seed, tenants, superuser, omar):
    """Give forty items a random fate by the protocol's own steps, queue some more, and pause something."""
    chance, later = random.Random(seed), []
    for name, target in TYPES.items():
        add_job_type(name, target=target, max_attempts=1 if target == "D" else 3, settle_seconds=0)
    for number in range(40):
        tenant, name, fate = chance.choice(tenants), chance.choice(list(TYPES)), chance.choice(FATES)
        enqueue(tenant, f"op-{number}", job_type=name)
        (claim,) = protocol.claim(job_type=name, worker="host/1/aaaa", takes_over=False)
        if fate == "taken over" and TYPES[name] != "D":
            superuser.execute("UPDATE work_item SET lease_expires_at = now() WHERE op_digest = %s", [claim.op_digest])
            (claim,) = protocol.claim(job_type=name, worker="host/2/bbbb")
        if fate != "quarantined" and chance.random() < 0.8:
            protocol.begin(claim)
        meet(fate, claim, chance, omar)
        later.append((fate, claim.op_digest))
    for number in range(chance.randrange(5, 15)):
        enqueue(chance.choice(tenants), f"waits-{number}", job_type=chance.choice([*TYPES, "nobody.knows"]))
    changes = {
        "expired": "UPDATE work_item SET lease_expires_at = now() - interval '5 minutes' WHERE op_digest = %s",
        "silent": "UPDATE work_item SET progress_at = now() - interval '1 hour' WHERE op_digest = %s",
        "denied long ago": "UPDATE reconcile_run SET asked_at = asked_at - interval '1 hour'"
        " WHERE item_id = (SELECT item_id FROM work_item WHERE op_digest = %s)",
    }
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET lease_expires_at = now() + interval '1 hour' WHERE state = 'claimed'")
        superuser.execute("UPDATE work_item SET progress_at = now() + interval '1 hour' WHERE state = 'claimed'")
        for fate, digest in later:
            if fate in changes:
                superuser.execute(changes[fate], [digest])
        superuser.execute("UPDATE work_item SET available_at = now() + interval '1 day' WHERE operation_id = 'waits-0'")
    assert pause(omar, chance.choice([None, *tenants]), chance.choice(list(TYPES))).outcome == "applied"
    count()


def meet(fate, claim, chance, omar):
    if fate == "quarantined":
        detail = {"path": chance.choice(["/amount", "/to"]), "rule": "type"}
        protocol.quarantine(claim, reason=QuarantineReason.SCHEMA_INVALID, detail=detail)
    elif fate == "failed":
        protocol.fail(claim, outcome_code=chance.choice(["refused", "card_declined"]))
    elif fate == "succeeded":
        protocol.complete(claim, outcome_code="done")
    elif fate in ("unknown", "denied", "denied long ago", "asked in vain", "cancelled"):
        protocol.park(claim, outcome_code=chance.choice(["ambiguous:ReadTimeout", "ambiguous:http_503"]))
        if fate != "unknown" and TYPES[claim.job_type] != "D":
            assert act_on(omar, "reconcile", claim).outcome == "applied"
            answer_waiting_run("cannot_tell" if fate == "asked in vain" else "did_not_happen", job_type=claim.job_type)
            if fate == "cancelled":
                act_on(omar, "abandon", claim)
