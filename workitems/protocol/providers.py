"""Wrappers for providers.sql: pausing a rate-limited job type, finding past successes, and calls about webhooks."""

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.protocol.lease import Claim
from fencewatch.workitems.states import State


def pause(job_type: str, *, seconds: float, using: str = "worker") -> None:
    """Stop all workers from claiming this job type for `seconds`, at most an hour."""
    execute("SELECT fencewatch.pause_job_type(%s, %s::float8)", [job_type, seconds], using=using)


def known_effects(job_type: str, *, using: str = "worker") -> list[str]:
    """Return the idempotency keys of a job type's latest successes at its provider, for testing its lookup."""
    return [key for (key,) in fetch_all("SELECT fencewatch.known_effects(%s)", [job_type], using=using)]


def was_redriven(claim: Claim, *, using: str = "worker") -> bool:
    """Return whether the item was requeued after being unknown."""
    return bool(
        fetch_value("SELECT fencewatch.was_redriven(%s, %s)", [claim.tenant_id, claim.operation_id], using=using)
    )


def apply_early_webhook(claim: Claim, *, using: str = "worker") -> None:
    """Finish an item that `claim` has left pending, if a kept webhook reports its result."""
    execute("SELECT fencewatch.apply_early_webhook(%s, %s)", [claim.tenant_id, claim.operation_id], using=using)


def note_late_answer(claim: Claim, *, said: State, outcome_code: str, using: str = "worker") -> None:
    """Record a lookup's answer after the claim was lost, if it contradicts the webhook that finished the item."""
    arguments = [claim.tenant_id, claim.operation_id, claim.fence, claim.worker, str(said), outcome_code]
    execute("SELECT fencewatch.note_late_answer(%s, %s, %s::bigint, %s, %s, %s)", arguments, using=using)
