"""The command line in a Python that calls itself Windows, and lacks what only Unix has."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.programs
LIKE_WINDOWS = """
import concurrent.futures.thread, django.core.management, os, psycopg, select, signal, sys, types

sys.modules.update(dict.fromkeys(["fcntl", "grp", "pwd", "resource", "termios"]))
del os.fork, os.geteuid, os.register_at_fork, select.poll, signal.SIGHUP, signal.SIGKILL
from fencewatch.workitems.management import command_line, windows

windows.sys = types.SimpleNamespace(platform="win32", exit=sys.exit)  # other libraries would load Windows' own modules
command_line.main()
"""


@pytest.mark.parametrize(("command", "works"), [("attach", False), ("doctor", False), ("runbook", True)])
def test_a_command_works_or_says_one_sentence(tmp_path, command, works):
    done = subprocess.run(
        [sys.executable, "-c", LIKE_WINDOWS, command], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    refusal = f"`fencewatch {command}` does not work on Windows, so run it on Linux, for example in WSL 2.\n"
    assert (done.returncode, done.stderr) == ((0, "") if works else (1, refusal))
