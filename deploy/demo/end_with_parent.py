"""Kills a Celery worker's children when the worker dies, because a paused child would otherwise never exit."""

import ctypes
import os
import signal
import sys
from typing import Any

from celery.signals import worker_process_init

PR_SET_PDEATHSIG = 1


@worker_process_init.connect
def tie_to_parent(**_: Any) -> None:
    """Have the kernel kill this child when its parent exits for any reason (Linux only)."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
    if os.getppid() == 1:  # the parent ended before the call of prctl
        os._exit(1)
