"""Each row of docs/internals/requirements.md names tests that exist."""

import re
from pathlib import Path

from tests.docs.pages import ROOT

PAGE = ROOT / "docs/internals/requirements.md"
ROW = re.compile(r"^\| (?!requirement \||---)(.+) \| (.+) \|$", re.MULTILINE)
LINK = re.compile(r"\[([^]]+)\]\(([^)]+)\)")


def test_every_requirement_names_tests_that_exist() -> None:
    rows = ROW.findall(PAGE.read_text())
    assert len(rows) == len(re.findall(r"^\|(?! requirement \||---)", PAGE.read_text(), re.MULTILINE)) > 60
    missing = []
    for requirement, shown_by in rows:
        tests = LINK.findall(shown_by)
        assert "; ".join(f"[{name}]({path})" for name, path in tests) == shown_by, f"{requirement} names no test"
        missing += [f"{path}: {name}" for name, path in tests if not _defines(PAGE.parent / path, name)]
    assert not missing, f"these tests do not exist: {missing}"


def _defines(path: Path, name: str) -> bool:
    return path.is_file() and f"def test_{name.replace(' ', '_')}(" in path.read_text()
