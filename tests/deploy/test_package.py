"""Fencewatch as a package inside somebody else's project."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.fixtures.cluster import Database
from tests.fixtures.processes import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
DECLARED = [Requirement(line) for lines in (PROJECT["dependencies"], *EXTRAS.values()) for line in lines]
PROGRAM = """
import dashboard, django, workitems
django.setup()
from fencewatch.dashboard.pages.work import views
from fencewatch.workitems.models import WorkItem
print(dashboard.OWNER, workitems.OWNER, WorkItem.__module__)
"""


@pytest.mark.programs
def test_a_project_keeps_its_own_packages_of_the_same_names(tmp_path: Path, database: Database) -> None:
    for name in ("dashboard", "workitems"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("OWNER = 'the project'\n")
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        cwd=tmp_path,
        env=database.environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.stdout == "the project the project fencewatch.workitems.models.work\n", done.stderr


def test_attach_has_all_of_web_and_the_demo_all_of_attach_without_naming_this_package() -> None:
    assert set(EXTRAS["web"]) < set(EXTRAS["attach"]) < set(EXTRAS["demo"])
    assert PROJECT["name"] not in {requirement.name.lower() for requirement in DECLARED}


def test_web_has_all_of_mount() -> None:
    assert set(EXTRAS["mount"]) - set(EXTRAS["web"]) == {"psycopg-pool>=3.2"}
    assert "psycopg[binary,pool]>=3.3" in EXTRAS["web"]


def test_each_dependency_has_a_lower_bound_and_allows_its_locked_version() -> None:
    locked = dict(re.findall(r"^([\w-]+)==(\S+)", (ROOT / "requirements/dev.txt").read_text(), re.MULTILINE))
    for requirement in DECLARED:
        assert ">=" in str(requirement.specifier), requirement
        assert locked[requirement.name] in requirement.specifier, requirement
