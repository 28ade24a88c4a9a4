"""The children of a worker are not blocked if it forks while a report to the database hangs."""

import pytest

from tests.fixtures.warm import run_python

FORKS = """
import os, threading, time
import django
django.setup()
from celery import Celery
from fencewatch.dashboard.processes import presence
from fencewatch.workitems.worker import fork_lock

fork_lock.FORK_WAITS_SECONDS = 0.1
hangs = threading.Event()

class Hanging(presence.CeleryWorkerReporter):
    def report(self):
        hangs.set()
        time.sleep(60)  # a report to a frozen database: longer than this process lives

thread = Hanging(app=Celery(), job_types=[], processes=int, ended=int)
thread.start()
assert hangs.wait(30)
child = os.fork()
if not child:
    os._exit(not thread._busy.acquire(timeout=0))
os._exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""


@pytest.mark.programs
def test_a_child_is_not_blocked_by_a_report_that_hangs_in_its_parent() -> None:
    ended = run_python("-c", FORKS)
    assert ended.returncode == 0, ended.stderr
