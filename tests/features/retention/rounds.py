"""What tests do with retention: set a rule, place a hold, end work, make things older, and let the keeper work."""

from collections.abc import Iterable
from typing import Any

from django.db import connections

from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems import protocol
from fencewatch.workitems.features.retention import erasures, tasks
from fencewatch.workitems.features.retention.rules import Rule, set_rule
from fencewatch.workitems.jobs.stores import PostgresPayloads
from fencewatch.workitems.models import LegalHold
from tests.factories.items import claim_one, enqueue, moving_times
from tests.factories.tombstones import grace_goes_by, hour_goes_by, store_long_ago
from tests.features.retention.erasing import digest


def keep(kind: str, days: int | None, *, job_type: str = "", state: str = "") -> bool:
    """Set a rule, and wait until it has taken effect."""
    changed = set_rule(Rule(kind=kind, job_type=job_type, state=state, keep_days=days), reason="the new policy")
    grace_goes_by()
    return changed


def pay(tenant: str, operation: str, *, payload_ref: str | None = None, job_type: str = "test.job") -> protocol.Claim:
    """An operation that succeeded, with its payload."""
    reference = payload_ref or operation
    PostgresPayloads().put(tenant_id=tenant, payload_ref=reference, body=b"{}")
    enqueue(tenant, operation, payload_ref=reference, job_type=job_type)
    claim = claim_one(job_type=job_type)
    protocol.complete(claim, outcome_code="done")
    return claim


def age(superuser: Any, claims: Iterable[protocol.Claim], *, days: int) -> None:
    """Make the last change of these items older."""
    with moving_times(superuser):
        superuser.execute(
            "UPDATE work_item SET updated_at = updated_at - make_interval(days => %s) WHERE op_digest = ANY (%s)",
            [days, [claim.op_digest for claim in claims]],
        )
    store_long_ago(superuser)


def run_round(superuser: Any, *, times: int = 1, in_bucket: bool = False) -> None:
    """Let the keeper go through the whole work table. An hour passes after each time."""
    for _ in range(times):
        superuser.execute("UPDATE retention_round SET began_at = '-infinity'")
        with connections["keeper"].cursor() as cursor:
            cursor.execute("SELECT is_over FROM fencewatch.retire(1000000, %s)", [in_bucket])
            assert cursor.fetchone() == (True,)
        hour_goes_by(superuser)


def days_pass(superuser: Any) -> None:
    """Let the keeper delete the payloads that are left over by now."""
    superuser.execute("UPDATE payload_leftover SET due_at = due_at - interval '2 days'")
    store_long_ago(superuser)
    tasks.retain()


def hold(person: Any, superuser: Any, tenant: str, claim: protocol.Claim | None = None) -> None:
    """Place a legal hold on this item, or on the whole tenant."""
    with operator_context(person.pk, writes=True):
        placed = erasures.place_hold(
            digest(superuser, tenant), None if claim is None else claim.op_digest, reason="court order"
        )
    assert placed.sentence == "Done."


def lift_holds(person: Any) -> None:
    with operator_context(person.pk, writes=True):
        for held in LegalHold.objects.filter(lifted_at=None):
            assert erasures.lift_hold(held.hold_id, reason="the case is closed").sentence == "Done."
    grace_goes_by()


def found(superuser: Any, table: str, column: str) -> set[tuple[str, str]]:
    """The rows of a table, by tenant and by this column."""
    return set(superuser.execute(f"SELECT tenant_id, {column} FROM {table}"))


def leftovers(maximum: int = 1000) -> set[tuple[str, str]]:
    """What the keeper may delete from the bucket now."""
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT tenant_id, payload_ref FROM fencewatch.payload_leftovers(%s)", [maximum])
        return set(cursor.fetchall())
