"""Renewal of a short lease for as long as its job may run, so that a dead worker's claim ends soon.

A claim is renewed if its lease is shorter than its job type's, as `JobType.claim_lease` makes it for a plain task. A
renewal reports no progress, and never goes beyond the end of the job type's own lease, so a job that hangs is stopped
at the same time as without it. `Work.begin` and the other checks of ownership still go by the short lease.
"""

import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event, Thread

from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Verb, Write

log = logging.getLogger(__name__)

RENEW_AFTER = 1 / 6  # of the lease; the rest is left for an outage of the database
RETRY_SECONDS = 1.0


@contextmanager
def renewed(work: Work) -> Iterator[None]:
    """Keep renewing a short lease during the block. Each claim gets a thread, so that a locked item delays no other."""
    if work.job.claim_lease == work.job.lease:
        yield
        return
    work.renewed_for = work.job.lease
    ended = Event()
    Thread(target=_keep_renewing, args=(work, ended), name="renewal", daemon=True).start()
    try:
        yield
    finally:
        ended.set()


def _keep_renewing(work: Work, ended: Event) -> None:
    lease = work.claim.lease_seconds
    pause, has_failed = work.lease_left() - lease * (1 - RENEW_AFTER), False
    while not ended.wait(max(pause, 0)) and not work.is_lost and work.seconds_left() > 0:
        try:
            _renew(work)
        except OwnershipLost:
            if not ended.is_set():
                work.renewed_for = 0  # the job is stopped when the lease that it has runs out
            return
        except (DatabaseError, InterfaceError) as error:
            if not has_failed:
                log.warning("the lease of %s cannot be renewed now", show(work.claim.op_digest), exc_info=error)
            pause, has_failed = RETRY_SECONDS, True
        else:
            pause, has_failed = lease * RENEW_AFTER, False
        finally:
            connections.close_all()  # outside an engine, this thread has written on a connection of its own


def _renew(work: Work) -> None:
    before = time.monotonic()
    seconds = min(work.claim.lease_seconds, work.seconds_left())
    work.send(Write(Verb.EXTEND, work.claim, seconds=seconds))
    work.lasts_until(before + seconds)
