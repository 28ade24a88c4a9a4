"""Job types for the worker command. One of their items ends its whole process."""

import os
import signal

from fencewatch.workitems.jobs import Target, Work, job_type
from tests.factories.jobs import SHORT_LEASE, arguments


@job_type("fault.kills", **arguments(Target.C, lease=SHORT_LEASE, backoff=0, max_attempts=2, attempts_ceiling=2))
def kills(work: Work) -> str:
    if work.operation_id == "killer":
        os.kill(os.getpid(), signal.SIGKILL)
    return "done"
