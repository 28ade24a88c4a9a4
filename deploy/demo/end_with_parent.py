"""Kills a Celery worker's children when the worker dies, because a paused child would otherwise never exit."""

import os
import signal
from typing import Any

from celery.signals import worker_process_init

from fencewatch.workitems.maintenance.parent_death import tied_to_parent


@worker_process_init.connect
def tie_to_parent(**_: Any) -> None:
    """Have this child killed when its parent exits for any reason."""
    tie = tied_to_parent(signal.SIGKILL, parent=os.getppid())
    tie()
    if os.getppid() == 1:  # the parent had ended before this function ran
        os._exit(1)
