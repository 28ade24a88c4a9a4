"""In seeded random states of our own table, item, list and cause show one next step, and the database takes it."""

import random

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.states import QuarantineReason
from tests.factories import reconciles
from tests.factories.actions import age_answers, age_items, answer_check
from tests.factories.items import add_job_type, enqueue, guard_off
from tests.factories.next_steps import SEEDS, VERDICTS, Operators
from tests.factories.pauses import pause
from tests.factories.people import add_person, digest_of, signed_in


def a_job_type(name, chance):
    target = chance.choice("ABCCDDE")
    attempts = 1 if target == "D" else chance.choice((1, 2))
    return add_job_type(
        name,
        target=target,
        max_attempts=attempts,
        ceiling=attempts + chance.choice((0, 3, 3)),
        settle_seconds=chance.choice((0, 0, 600)),
        redrive_failed=chance.random() < 0.5,
        second_person=chance.choice(([], [], ["redrive", "approve"])) if target != "D" else ["redrive"],
    )


def work(job_type, lost, chance):
    """Do what workers, reconcilers and checkers may do next. `lost` has the claims of frozen workers."""
    if (run := reconciles.take(job_type=job_type)) is not None:
        verdict = chance.choice(VERDICTS)
        reconciles.land(run, verdict, "paid" if verdict == "happened" else None)
    if job_type in lost and chance.random() < 0.3:
        protocol.note_rejected(
            lost.pop(job_type), tried=chance.choice(("complete", "fail", "park")), outcome_code="late"
        )
    for claim in protocol.claim(job_type=job_type, worker="host/1/aaaa", alone=True):
        ends = chance.choice(("freeze", "freeze", "park", "park", "quarantine", "release", "fail", "complete"))
        if ends == "quarantine":
            protocol.quarantine(claim, reason=QuarantineReason.UNPARSEABLE)
        elif ends == "release":
            protocol.release(claim)
        else:
            protocol.begin(claim)
            if ends == "freeze":
                lost[job_type] = claim
            else:
                getattr(protocol, ends)(claim, outcome_code="code")


@pytest.mark.parametrize("seed", SEEDS)
def test_each_unresolved_item_has_one_step_that_works(seed, tenants, superuser):
    chance, tenant, lost = random.Random(seed), tenants[0], {}
    ada, ben = (add_person(name, tenant) for name in ("ada", "ben"))
    for person in (ada, ben):
        add_membership(user_id=person.pk, tenant_id=tenant, role="approver")
    operators, items = Operators(signed_in(ada), signed_in(ben), superuser, chance), {}
    for number in range(14):
        enqueue(tenant, f"op-{number}", job_type=a_job_type(f"job.n{number}", chance))
        items[f"job.n{number}"] = digest_of(tenant, f"op-{number}")
    for _ in range(5):
        for job_type in items:
            if chance.random() < 0.85:
                work(job_type, lost, chance)
        checks = "SELECT job_type FROM payload_check WHERE ended_at IS NULL AND expires_at > now()"
        for (job_type,) in superuser.execute(checks).fetchall():
            answer_check(job_type=job_type, reason=chance.choice((None, None, "unparseable")))
        with guard_off(superuser):
            superuser.execute(
                "UPDATE work_item SET lease_expires_at = now() - interval '9 min' WHERE state = 'claimed'"
            )
            due = chance.choice(("-1 s", "-1 s", "1 hour"))  # and not a backoff that ends between two pages
            superuser.execute("UPDATE work_item SET available_at = now() + %s::interval WHERE state = 'queued'", [due])
        if chance.random() < 0.4:
            protocol.sweep()
        if chance.random() < 0.4:
            age_items(superuser, seconds=3600)
            age_answers(superuser, seconds=chance.choice((0, 3600)))
        pause(ada, tenant, chance.choice(list(items)))
        operators.look_and_act(items)
    assert len(operators.taken) >= 4, operators.taken
    assert len(operators.seen) > len(operators.taken)
    assert operators.in_causes >= 10
