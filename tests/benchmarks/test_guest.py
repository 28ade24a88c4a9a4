"""`make bench-guest` works."""

import re
import subprocess
import sys

import pytest

from tests.benchmarks.guest import TITLES
from tests.benchmarks.server import ROOT


@pytest.mark.long
@pytest.mark.programs
def test_each_row_is_measured_for_both_queues() -> None:
    command = [sys.executable, "-m", "tests.benchmarks.guest", "--seconds", "15", "--rounds", "1"]
    printed = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False).stdout  # it may miss
    for title, _ in TITLES.values():
        (figures,) = re.findall(rf"\| {re.escape(title)} \| ([\d.]+) \| ([\d.]+) \|", printed)
        assert all(float(figure) > 0 for figure in figures)
