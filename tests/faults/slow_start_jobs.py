"""The job types of jobs.py, in a project that a worker's children import only when the file GATE exists."""

import os
import sys
import time
from pathlib import Path

from fencewatch.workitems.worker import rescuers
from tests.faults import jobs  # noqa: F401

rescuers.START_SECONDS = 3600  # so that only a child's report lets the next one start

if "--overdue" in sys.argv:
    os.dup(0)  # as a program that the project starts at import would inherit it
    gate = Path(os.environ["GATE"])
    with gate.with_name("parents").open("a") as parents:
        parents.write(f"{os.getppid()}\n")
    while not gate.exists():
        time.sleep(0.05)
