"""`make bench-reports` works."""

import subprocess
import sys

import pytest

from tests.benchmarks.server import ROOT


@pytest.mark.long
@pytest.mark.programs
def test_a_small_file_of_each_format_is_measured() -> None:
    command = [sys.executable, "-m", "tests.benchmarks.reports", "--lines", "100", "--no-refusals"]
    printed = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout
    for name in ("CSV", "xlsx", "camt.053, dense", "JSON", "JSON Lines"):
        assert f"| {name} | 100 |" in printed
