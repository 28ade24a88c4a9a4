"""Pausing of a job type after its provider responded with 429 or Retry-After.

The database stops all workers from claiming the job type. This process also releases the items that it had already
claimed.
"""

import logging
import time

from django.db import DatabaseError, InterfaceError

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.jobs.api_call import ApiCall
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.protocol.providers import pause

log = logging.getLogger(__name__)

_pauses: dict[str, tuple[float, float]] = {}  # by job type: start and end, on the monotonic clock


class Paused(FencewatchError):
    """The provider has asked for a pause since this item was claimed."""


def begin(claim: Claim, call: ApiCall, *, using: str) -> None:
    """Pause the claim's job type for all workers, if the provider's response to the API `call` asked for a pause."""
    seconds, name = call.retry_after, claim.job_type
    if seconds is None:
        return
    _pauses[name] = time.monotonic(), time.monotonic() + seconds
    log.info("%s pauses for %.0f seconds, as its provider asks", name, seconds)
    try:
        pause(claim.job_type, seconds=seconds, using=using)
    except (DatabaseError, InterfaceError) as error:
        log.warning("could not pause %s for other workers", name, exc_info=error)


def check(claim: Claim, call: ApiCall) -> None:
    """Raise Paused if the job type is paused for a provider's rate limit that began after this item was claimed."""
    began, ends = _pauses.get(claim.job_type, (0.0, 0.0))
    if ends and claim.deadline - claim.lease_seconds < began and (left := ends - time.monotonic()) > 0:
        call.retry_after = left
        raise Paused
