"""Pauses: a provider has asked for one, with a 429 or Retry-After.

The database keeps all workers from claiming the job type. This process also gives back what it had claimed before.
"""

import logging
import time
from typing import TYPE_CHECKING

from django.db import DatabaseError, InterfaceError

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.protocol.providers import pause

if TYPE_CHECKING:
    from fencewatch.workitems.jobs.work import Work

log = logging.getLogger(__name__)

_pauses: dict[str, tuple[float, float]] = {}  # by job type: begin and end, on the monotonic clock


class Paused(FencewatchError):
    """The provider has asked for a pause since this item was claimed."""


def begin(work: "Work") -> None:
    """Pause the job type, if its provider has asked this claim for it."""
    seconds, name = work.call.retry_after, work.job.name
    if seconds is None:
        return
    _pauses[name] = time.monotonic(), time.monotonic() + seconds
    log.info("%s pauses for %.0f seconds, as its provider asks", name, seconds)
    try:
        pause(work.claim.job_type, seconds=seconds, using=work.using)
    except (DatabaseError, InterfaceError) as error:
        log.warning("other workers were not told of the pause of %s", name, exc_info=error)


def check(work: "Work") -> None:
    """Raises: Paused if the item was claimed before a pause that still lasts."""
    began, ends = _pauses.get(work.job.name, (0.0, 0.0))
    if ends and work.claim.deadline - work.claim.lease_seconds < began and (left := ends - time.monotonic()) > 0:
        work.call.retry_after = left
        raise Paused
