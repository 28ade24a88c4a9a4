"""Job types for a real worker whose spans are read. Their errors quote what no span may hold."""

import sys
from typing import Any

from fencewatch.workitems.jobs import Target, Work, cannot_tell, job_type
from tests.factories.jobs import arguments


def ask(work: Work) -> Any:
    return cannot_tell(status=503)


@job_type("traced.pay", **arguments(Target.C, reconcile=ask, backoff=0, auto_redrives=0))
def pay(work: Work) -> str:
    """Fail before the call at first, and in the call the second time."""
    secret = f"{work.tenant_id} {work.operation_id} {work.payload} {work.identity_key}"
    if work.claim.attempts == 1:
        raise ValueError(secret)
    with work.effect():
        raise ConnectionError(secret)


@job_type("traced.look", **arguments(Target.E))
def look(work: Work) -> str:
    """Say whether this process has loaded what makes and sends spans. (redis loads other parts of OpenTelemetry.)"""
    return "loaded" if "opentelemetry.sdk.trace" in sys.modules else "absent"
