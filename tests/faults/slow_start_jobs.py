"""The job types of jobs.py, in a project that a worker's children import only when the file GATE exists."""

import os
import sys
import time
from pathlib import Path

from tests.faults import jobs  # noqa: F401

if "--overdue" in sys.argv:
    gate = Path(os.environ["GATE"])
    with gate.with_name("parents").open("a") as parents:
        parents.write(f"{os.getppid()}\n")
    while not gate.exists():
        time.sleep(0.05)
