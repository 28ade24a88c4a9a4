"""A paused child does not outlive a parent that is killed, whichever way it was started."""

import os
import signal
import subprocess
import sys
from contextlib import suppress

import pytest

from fencewatch.demo.descendants import all_processes
from tests.fixtures.processes import wait_until

pytestmark = pytest.mark.programs

OF_DRILL = """
from django.conf import settings
settings.configure()
from fencewatch.workitems.features.readiness.drill.processes import Process
child = Process(Process.pause)
child.wait()
pid = child.pid
"""
OF_DEMO = """
from fencewatch.demo.end_with_parent import tie_to_parent
if (pid := os.fork()) == 0:
    tie_to_parent()
    os.kill(os.getpid(), signal.SIGSTOP)
    os._exit(0)
os.waitpid(pid, os.WUNTRACED)
"""


def is_alive(pid: int) -> bool:
    found = all_processes().get(pid)
    return found is not None and not found.is_zombie


@pytest.mark.parametrize("start", [OF_DRILL, OF_DEMO], ids=["a drill", "the demo's pool"])
def test_a_paused_child_ends_when_its_parent_is_killed(start: str) -> None:
    program = f"import os, signal\n{start}\nprint(pid, flush=True)\ninput()"
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout
        child = int(parent.stdout.readline())
        try:
            assert is_alive(child)
            parent.kill()
            wait_until(lambda: not is_alive(child), what="the end of the child")
        except BaseException:
            with suppress(ProcessLookupError):
                os.kill(child, signal.SIGKILL)
            raise
