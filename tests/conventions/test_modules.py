"""Rules for modules: public names have docstrings, and the manual covers every state and folder."""

import ast
import re
from pathlib import Path

from fencewatch.workitems.states import DUPLICATE_RISK, TARGET_NAME, State, Target, next_owner

ROOT = Path(__file__).parents[2]
FOLDERS = ("workitems", "dashboard", "deploy/demo")
MODULES = sorted(path for folder in FOLDERS for path in (ROOT / folder).rglob("*.py"))


def test_public_names_are_documented() -> None:
    public = [
        (path, node)
        for path in MODULES
        if not {"commands", "migrations"} & set(path.parts)
        and path.parts[-2] != "demo"
        and path.name not in {"apps.py", "wsgi.py", "urls.py", "check_audit.py"}
        for node in ast.parse(path.read_text()).body
        if isinstance(node, ast.FunctionDef | ast.ClassDef) and not node.name.startswith("_")
    ]
    assert public
    bare = [
        f"{path.relative_to(ROOT)}:{node.lineno} {node.name}" for path, node in public if not ast.get_docstring(node)
    ]
    assert not bare, f"these have no docstring: {bare}"


def test_every_state_has_a_next_owner_and_a_row_in_the_documents() -> None:
    states = (ROOT / "docs/reference/states-and-actions.md").read_text()
    for state in State:
        assert next_owner(state, owner="a", producer_team="b", system_owner="c")
        assert re.search(rf"^\| `{state}` \|", states, re.MULTILINE), (
            f"docs/reference/states-and-actions.md has no row for {state}"
        )


def test_every_target_type_has_a_name_and_a_duplicate_risk_without_overpromising() -> None:
    assert set(DUPLICATE_RISK) == set(TARGET_NAME) == set(Target)
    assert not any(word in risk for risk in DUPLICATE_RISK.values() for word in ("never", "exactly once"))
    assert "may send it again" in DUPLICATE_RISK[Target.D]


def test_the_documents_name_every_folder() -> None:
    page = (ROOT / "docs/internals/architecture.md").read_text()
    folders = [
        prefix + path.parent.name
        for top, prefix in (("workitems", "workitems/"), ("workitems/features", ""), ("dashboard", "dashboard/"))
        for path in (ROOT / top).glob("*/__init__.py")
        if path.parent.name not in ("migrations", "templatetags")
    ]
    assert len(folders) > 40
    missing = sorted(f"{folder}/" for folder in folders if f"`{folder}/`" not in page)
    assert not missing, f"docs/internals/architecture.md does not name {missing}"


def test_every_package_says_what_it_holds() -> None:
    packages = [
        path
        for path in MODULES
        if path.name == "__init__.py" and path.parent.name not in ("commands", "management", "migrations")
    ]
    assert packages
    assert [
        str(path.relative_to(ROOT)) for path in packages if not ast.get_docstring(ast.parse(path.read_text()))
    ] == []
