"""Format 1's code and today's, compared by a program: nothing that format 1 offered is missing."""

import ast
import io
import json
import re
import tarfile
from pathlib import Path
from typing import Any

import pytest

from fencewatch.compat import commands, routes, variables
from fencewatch.workitems import environment
from tests.compat.format_1 import COMMIT, git, old_file, old_variables, shell
from tests.fixtures.cluster import Cluster
from tests.fixtures.processes import ROOT

pytestmark = pytest.mark.programs
type Surfaces = tuple[dict[str, Any], dict[str, Any]]


@pytest.fixture(scope="session")
def old_checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("format-1")
    with tarfile.open(fileobj=io.BytesIO(git("archive", COMMIT))) as archive:
        archive.extractall(folder, filter="data")
    return folder


@pytest.fixture(scope="session")
def surfaces(old_checkout: Path, cluster: Cluster) -> Surfaces:
    """What format 1 offers, and what today's checkout offers under the same spellings."""
    with cluster.database() as database:
        given = database.environment | old_variables(database.environment, "DATABASE_URL", "ACCOUNTS_DATABASE_URL")
    given |= {"DJANGO_SETTINGS_MODULE": "dashboard.settings"}
    old = shell(f"python {ROOT}/tests/compat/surface.py", given, folder=old_checkout)
    assert old.returncode == 0, old.stderr
    new = shell("python tests/compat/surface.py", given, typed=old.stdout)
    assert new.returncode == 0, new.stderr
    return json.loads(old.stdout), json.loads(new.stdout)


@pytest.mark.parametrize(("kind", "minimum"), [("modules", 120), ("commands", 600), ("routes", 40), ("tasks", 8)])
def test_everything_of_a_kind_is_still_there(surfaces: Surfaces, kind: str, minimum: int) -> None:
    old, new = (set(surface[kind]) for surface in surfaces)
    assert len(old) >= minimum
    assert {line for line in old - new if not line.endswith(" is required")} == set()


def test_no_old_command_requires_a_further_argument(surfaces: Surfaces) -> None:
    old, new = (set(surface["commands"]) for surface in surfaces)
    required = {line for line in new if line.endswith(" is required") and line.rsplit(" ", 3)[0] in old}
    assert "work reconcile --fence is required" in required
    assert required - old == set()


def test_every_filter_and_field_is_still_there(surfaces: Surfaces) -> None:
    old, new = (set(surface["parameters"]) for surface in surfaces)
    assert old - new == {f"{name}=yes" for name in routes.FILTERS}


def test_every_public_name_takes_its_old_calls(surfaces: Surfaces) -> None:
    old, new = (surface["names"] for surface in surfaces)
    assert len(old) > 300
    assert [name for name in old if new[name] is None] == []
    assert {name: faults for name in old if (faults := _refused(old[name], new[name]))} == {}


def _refused(old: dict[str, Any], new: dict[str, Any]) -> list[str]:
    """The parameters that an old call gives in vain, gives at another position, or lacks."""
    if {"VAR_KEYWORD"} <= {kind for kind, _ in new.values()}:  # a wrapper; test_python.py calls these
        return []
    by_position = [[name for name, (kind, _) in one.items() if kind != "KEYWORD_ONLY"] for one in (old, new)]
    moved = [name for name, now in zip(*by_position, strict=False) if name != now] + by_position[0][
        len(by_position[1]) :
    ]
    lacking = [name for name, (_, is_required) in new.items() if is_required and not old.get(name, [0, 0])[1]]
    return [*(name for name in old if name not in new), *moved, *lacking] if old else []


def test_every_variable_is_still_known(old_checkout: Path) -> None:
    sources = [*old_checkout.glob("dashboard/*.py"), *old_checkout.glob("deploy/*.py")]
    old = {name for path in sources for name in re.findall(r'environment\.\w+\(\s*"(\w+)"', path.read_text())}
    assert len(old) > 35
    assert old - environment.DOCUMENTED.keys() == {*variables.RENAMED, *variables.IGNORED}
    assert set(variables.RENAMED.values()) <= environment.DOCUMENTED.keys()


@pytest.mark.parametrize(
    ("old", "new"),
    [
        *[(f"workitems/management/commands/{name}.py",) * 2 for name in ("intake", "notices", "outcomes", "producer")],
        ("dashboard/management/commands/work.py", "dashboard/management/commands/work.py"),
        ("dashboard/printed.py", "dashboard/services/shapes.py"),
        ("workitems/messages/relay.py", "workitems/features/messages/relay.py"),
    ],
)
def test_every_key_of_json_is_still_written(old: str, new: str) -> None:
    added = {key for keys in commands.KEYS.values() for key in keys}
    assert _keys(old_file(old))
    assert _keys(old_file(old)) - _keys((ROOT / new).read_text()) - added == set()


def _keys(source: str) -> set[str]:
    """The keys of the dicts in a module's functions and classes."""
    nodes = [node for node in ast.parse(source).body if isinstance(node, ast.FunctionDef | ast.ClassDef)]
    nodes = [node for node in nodes if node.name not in ("_ask", "_replacement")]  # these make arguments
    dicts = [found for node in nodes for found in ast.walk(node) if isinstance(found, ast.Dict)]
    return {str(key.value) for found in dicts for key in found.keys if isinstance(key, ast.Constant)}
