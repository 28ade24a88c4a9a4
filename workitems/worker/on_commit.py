"""Wake-ups that follow a commit. They carry no data, so a lost one only delays work until the next poll."""

import logging
import time
from threading import Lock

from django.db import transaction

from fencewatch.workitems.conf import wake_ups
from fencewatch.workitems.conf.databases import DASHBOARD

log = logging.getLogger(__name__)

BROKER_REST_SECONDS = 5.0  # the pause after a failure, so that enqueues do not wait for the broker


class Publisher:
    """A callable that sends the Celery task `task` to wake a worker. `unsent` counts the wakeups that were not sent."""

    def __init__(self, task: str) -> None:
        self.unsent = 0
        self._task = task
        self._paused_until = 0.0
        self._lock = Lock()

    def __call__(self) -> None:
        with self._lock:
            resting = wake_ups.send is None or time.monotonic() < self._paused_until
            self.unsent += resting
        if wake_ups.send is None or resting:
            return
        try:
            wake_ups.send(self._task)
        except Exception as error:  # noqa: BLE001 - whatever a broker's driver raises, the commit is done
            with self._lock:
                self.unsent += 1
                self._paused_until = time.monotonic() + BROKER_REST_SECONDS
            log.warning("wake-up not sent; the next beat finds the work (%s)", type(error).__name__)


publish = Publisher("wake")
publish_reconcile = Publisher("reconcile")
publish_check = Publisher("check")


def wake_on_commit(*, using: str = "worker") -> None:
    """Wake a worker when the transaction on `using` commits, or at once if none is open.

    This never raises or blocks for long. If the broker is down, Celery beat's next periodic wakeup finds the work.
    """
    transaction.on_commit(publish, using=using, robust=True)


def ask_on_commit(*, using: str = DASHBOARD) -> None:
    """Wake a worker to run reconciles when the transaction on `using` commits, without waiting for Celery beat."""
    transaction.on_commit(publish_reconcile, using=using, robust=True)


def check_on_commit(*, using: str = DASHBOARD) -> None:
    """Wake a worker to validate payloads when the transaction on `using` commits, without waiting for Celery beat."""
    transaction.on_commit(publish_check, using=using, robust=True)
