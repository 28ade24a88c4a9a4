"""Compiles a model and runs its checker. Each model reads the numbers of its settings from the variable MODEL."""

import re
import subprocess
from collections.abc import Iterable
from pathlib import Path

from tests.fixtures.processes import ROOT
from tests.fixtures.skips import require

DOCUMENT = ROOT / "docs/internals/model.md"


def compile_checker(model: Path, folder: Path, *, optimise: bool) -> Path:
    """The program that Spin generates from the model."""
    for package in ("spin", "gcc", "libc6-dev"):
        require(package)
    subprocess.run(["spin", "-a", model], cwd=folder, check=True)
    # With REVERSE most faults are found sooner.
    options = ["-O1" if optimise else "-O0", "-w", "-DSAFETY", "-DREVERSE", "-DMEMLIM=4096"]
    subprocess.run(["gcc", *options, "-o", "checker", "pan.c"], cwd=folder, check=True)
    return folder / "checker"


def run_checker(checker: Path, model: Path, settings: Iterable[object]) -> str:
    """Run the checker with these settings, each a number or a name that the model defines. Returns its output."""
    names = dict(re.findall(r"^#define (\w+) +(\d+)\b", model.read_text(), re.MULTILINE))
    numbers = [names.get(str(value), str(value)) for value in settings]
    return subprocess.check_output(
        [checker, "-m1000000", "-w20"], cwd=checker.parent, env={"MODEL": " ".join(numbers)}, text=True
    )


def count_states(output: str) -> int:
    assert "errors: 0" in output, output
    assert "max search depth too small" not in output
    assert "Search not completed" not in output
    return int(re.search(r"(\d+) states, stored", output)[1])


def rules_of(model: Path) -> list[str]:
    return re.findall(r"^#define (\w+) +[1-9]\d* +/\*.*?\*/$", model.read_text().split("#define rule")[0], re.MULTILINE)


def documented_rules(heading: str) -> list[str]:
    """The names in the first column of the document's table under this heading."""
    section = DOCUMENT.read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    return re.findall(r"^\| [^|]+ \(`([A-Z_]+)`\) \|", section, re.MULTILINE)
