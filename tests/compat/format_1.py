"""Format 1's files from git, and the environment and shell in which its programs ran."""

import os
import re
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from fencewatch.compat.variables import RENAMED
from tests.fixtures.processes import ROOT

COMMIT = "1199ad57"


def git(*arguments: str) -> bytes:
    """Run git in this checkout. Skips the test if the history lacks format 1."""
    if subprocess.run(["git", "cat-file", "-e", COMMIT], cwd=ROOT, capture_output=True, check=False).returncode:
        pytest.skip(f"needs the commit {COMMIT} (format 1) in the history: git fetch --unshallow")
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=True).stdout


def old_file(path: str) -> str:
    return git("show", f"{COMMIT}:{path}").decode()


def examples(language: str) -> list[str]:
    """The blocks of code in format 1's README."""
    return re.findall(rf"^```{language}\n(.*?)^```", old_file("README.md"), re.DOTALL | re.MULTILINE)


def old_variables(environment: Mapping[str, str], *names: str) -> dict[str, str | None]:
    """Changes for `start_process`: of the renamed variables it gets only these, under their old names."""
    removed = dict.fromkeys([*RENAMED, *RENAMED.values(), "DJANGO_SETTINGS_MODULE", "FENCEWATCH_DEMO"])
    return removed | {name: environment[RENAMED[name]] for name in names}


def shell(
    script: str, environment: Mapping[str, str | None], *, typed: str = "", folder: Path = ROOT
) -> subprocess.CompletedProcess[str]:
    """Run commands as an operator does, with `manage.py` and the Python of the checkout on the path."""
    path = os.pathsep.join([str(ROOT), str(Path(sys.executable).parent), os.environ["PATH"]])
    return subprocess.run(
        ["bash", "-e", "-o", "pipefail", "-c", script],
        env={name: value for name, value in environment.items() if value is not None} | {"PATH": path},
        cwd=folder,
        input=typed,
        capture_output=True,
        text=True,
        start_new_session=True,  # without a terminal, passwords are read from the input
        timeout=300,
        check=False,
    )
