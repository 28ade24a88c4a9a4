"""Wrappers for providers.sql: pausing a rate-limited job type, finding past successes, and applying stored webhooks."""

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.protocol.lease import Claim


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
    """Finish a claimed item from a stored webhook that arrived before the provider's id for the item was recorded."""
    execute("SELECT fencewatch.apply_early_webhook(%s, %s)", [claim.tenant_id, claim.operation_id], using=using)
