"""A module that has moved is still found under its old path, as the same object."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.programs

PROGRAM = """
import sys
from importlib import import_module
from unittest import mock

import django

django.setup()

import fencewatch.workitems.jobs.tasks
from fencewatch.compat.moved import MOVED
from fencewatch.workitems.guards import install
from fencewatch.workitems.guards.drift import compare
from fencewatch.workitems.jobs import worker
from fencewatch.workitems.worker import runner

assert install.__name__ == "fencewatch.workitems.db.guards.install"
assert compare is import_module("fencewatch.workitems.db.guards.drift").compare
assert worker is runner
assert fencewatch.workitems.jobs.tasks.wake_on_commit.__module__ == "fencewatch.workitems.worker.tasks"
with mock.patch("fencewatch.workitems.jobs.worker.run_one") as patched:
    assert runner.run_one is patched
for old, new in MOVED.items():
    assert import_module(old) is import_module(new), old
ours = [module for name, module in sys.modules.items() if name.startswith("fencewatch.")]
assert len({module.__file__ for module in ours}) == len(set(ours)), "a file was loaded twice"
try:
    import fencewatch.workitems.guards.nothing
except ModuleNotFoundError as error:
    print(error.name)
"""


def test_an_old_path_gives_the_moved_module_without_a_warning():
    result = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert (result.stderr, result.stdout) == ("", "fencewatch.workitems.guards.nothing\n")
