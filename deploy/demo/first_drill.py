"""A program that runs a fault-injection test (drill) of the job type `ledger.post` soon after the demo starts."""

import signal
import subprocess
import sys
import time

START_SECONDS = 20.0  # leave the CPUs to the first jobs until then
TRIES = 50  # injected faults may hit a drill, and a killed drill blocks the next one for 15 minutes


def main() -> None:
    """Run the drill until it passes."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    for _ in range(TRIES):
        time.sleep(START_SECONDS)
        command = [sys.executable, "-m", "fencewatch", "drill", "ledger.post", "--place", "demo", "--yes"]
        with subprocess.Popen(command) as drill:
            try:
                if drill.wait() == 0:
                    return
            finally:
                drill.terminate()  # lets the drill clean up


if __name__ == "__main__":
    main()
