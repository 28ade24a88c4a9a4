"""`make sizing` works, and docs/scale/sizing.md has its tables."""

import re
import subprocess
import sys

import pytest

from tests.benchmarks.server import ROOT


@pytest.mark.long
@pytest.mark.programs
def test_the_smallest_size_is_measured_and_an_item_takes_the_room_that_the_page_says() -> None:
    command = [sys.executable, "-m", "tests.benchmarks.sizing", "--sizes", "10000"]
    printed = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout
    now, written = _first_column(printed), _first_column((ROOT / "docs/scale/sizing.md").read_text())
    assert now.keys() == written.keys()
    for row in ("**a finished item**", "records, from enqueue to outcome"):
        assert now[row] == pytest.approx(written[row], rel=0.2), "run `make sizing`, and bring the page up to date"


def _first_column(text: str) -> dict[str, float]:
    tables = "".join(part for part in text.split("\n\n") if part.lstrip().startswith(("| measured", "| calculated")))
    return {row: float(value.replace(",", "")) for row, value in re.findall(r"\n\| ([^|]+) \| (-?[\d.,]+) \|", tables)}
