"""Providers: what workers and reconcilers tell and ask the database about a provider. See providers.sql."""

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.protocol.lease import Claim


def pause(job_type: str, *, seconds: float, using: str = "worker") -> None:
    """Let no worker claim this job type for so many seconds, an hour at most."""
    execute("SELECT fencewatch.pause_job_type(%s, %s::float8)", [job_type, seconds], using=using)


def known_effects(job_type: str, *, using: str = "worker") -> list[str]:
    """The idempotency keys of the newest items that have succeeded at the job type's present system."""
    return [key for (key,) in fetch_all("SELECT fencewatch.known_effects(%s)", [job_type], using=using)]


def was_redriven(claim: Claim, *, using: str = "worker") -> bool:
    """Whether the item was put back into the queue after it was unknown."""
    return bool(
        fetch_value("SELECT fencewatch.was_redriven(%s, %s)", [claim.tenant_id, claim.operation_id], using=using)
    )


def apply_early_webhook(claim: Claim, *, using: str = "worker") -> None:
    """End the item as a webhook has said, if one has named its reference before the item had it."""
    execute("SELECT fencewatch.apply_early_webhook(%s, %s)", [claim.tenant_id, claim.operation_id], using=using)
