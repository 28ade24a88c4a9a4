"""`python -m tests.faults.working fault.post`: a worker of one job type that prints how each claim ended."""

import sys
import time
from datetime import UTC, datetime

import django


def main(name: str) -> None:
    django.setup()
    from fencewatch.workitems.worker.runner import run_one
    from tests.faults.targets import ALL, Payloads

    print(f"clock {datetime.now(UTC).timestamp()} since start {time.monotonic()}")
    (job,) = (job for job in ALL if job.name == name)
    while (ran := run_one(job, store=Payloads())) is not None:
        print(f"{ran.ended} under fence {ran.claim.fence}")
    print("nothing is due")


if __name__ == "__main__":
    main(*sys.argv[1:])
