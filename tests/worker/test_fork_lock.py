"""The threads in the parent of Celery's pool do not delay the forks of jobs."""

import pytest

from tests.fixtures.warm import run_python

FORKS_TWICE = """
import os, signal
import django
django.setup()
from fencewatch.workitems.features.periodic.periodic_jobs import Timer

class Idle(Timer):
    is_needed = True
    def run(self): ...

def fork(then):
    if not (child := os.fork()):
        os._exit(then())
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

def as_job():
    signal.alarm(10)  # ends a fork that waits for the lock
    return fork(lambda: 7)

Idle([]).start(in_forking_process=True)
print(fork(as_job))
"""


@pytest.mark.programs
def test_a_job_forks_without_waiting_for_the_timer_of_periodic_jobs():
    ended = run_python("-c", FORKS_TWICE)
    assert ended.stdout.split() == ["7"], ended.stderr
