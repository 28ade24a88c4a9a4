"""Jobs with each kind of limit. A handler runs until the test deletes the file GATE."""

import os
import time
from datetime import timedelta
from pathlib import Path

from fencewatch import Limit, Work, job

PERIOD = timedelta(seconds=2)
RUNNING = [Limit(running=5), Limit(running=3, by="tenant"), Limit(running=2, by="account")]
STARTS = [
    Limit(starts=16, per=PERIOD),
    Limit(starts=10, per=PERIOD, by="tenant"),
    Limit(starts=6, per=PERIOD, by="account"),
]


def _run(work: Work) -> None:
    beats = 0
    while Path(os.environ["GATE"]).exists():
        time.sleep(0.05)  # the work that the file stands for
        work.heartbeat(beats := beats + 1)


@job(name="limited.running", owner="tests", harmless=True, lease=5, limits=RUNNING)
def running(work: Work, account: str) -> None:
    _run(work)


@job(name="limited.starts", owner="tests", harmless=True, lease=5, limits=STARTS)
def starts(work: Work, account: str) -> None:
    _run(work)
