"""A job type for real Celery workers whose handler starts child processes."""

import multiprocessing
import signal
import subprocess
import time

from fencewatch.workitems.jobs import Target, Work, job_type
from tests.factories.jobs import arguments


@job_type("fault.parent", **arguments(Target.D))
def parent(work: Work) -> str:
    """Return the statuses of a forked child after SIGTERM, and of a program after SIGINT."""
    work.begin()
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(60,))
    child.start()
    child.terminate()
    child.join()
    with subprocess.Popen(["sleep", "20"]) as program:
        program.send_signal(signal.SIGINT)
    return f"ended:{child.exitcode}:{program.returncode}"
