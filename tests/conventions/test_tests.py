"""Rules for the tests: a folder has the name of the package that it tests, and no test imports another one."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path
from typing import cast

ROOT = Path(__file__).parents[2]
TESTS = ROOT / "tests"
# These folders contain a kind of test that concerns many packages.
KINDS_OF_TESTS = {
    *("abuse", "benchmarks", "browser", "compat", "conventions", "docs", "faults", "histories", "model"),
    *("in_project", "matrix", "mutants", "soak", "upgrades"),
}
SHARED = {"factories", "fixtures"}


def test_a_folder_of_tests_has_the_name_of_the_package_that_it_tests() -> None:
    packages = {
        path.parent.name
        for top in ("workitems", "dashboard", "deploy")
        for path in (ROOT / top).rglob("*")
        if path.is_file()
    }
    folders = {path.parent.name for path in TESTS.glob("*/**/test_*.py") if path.parts[-3] != "host_project"}
    assert folders - packages - KINDS_OF_TESTS - SHARED == set()


def test_no_test_imports_from_another_test() -> None:
    """Code that several tests use is in `factories` or `fixtures`, or in a module of their folder."""
    found = {
        f"{path.relative_to(ROOT)} imports {name}"
        for path in TESTS.rglob("*.py")
        for name in _imported(path)
        if name.rpartition(".")[2].startswith(("test_", "conftest")) or not _is_shared_with(name, path)
    }
    assert found == set()


def test_what_must_be_absent_cannot_appear_by_chance() -> None:
    """A time, a salt or an id may contain a few digits or letters from a to f: such a test fails once in a while."""
    found = {
        f"{path.relative_to(ROOT)} looks for {text!r}"
        for path in TESTS.rglob("test_*.py")
        if "not in" in (source := path.read_text())
        for text in _absent(ast.parse(source))
        if re.fullmatch(r"(?i)[0-9a-f]{2,7}", text)
    }
    assert found == set()


def _absent(tree: ast.AST) -> Iterator[str]:
    """The literal texts that `assert ... not in ...` looks for, also those that a loop goes through."""
    nodes = list(ast.walk(tree))
    loops = [node for node in nodes if isinstance(node, ast.For) and isinstance(node.iter, ast.Tuple)]
    for node in nodes:
        if isinstance(node, ast.Compare) and isinstance(node.ops[0], ast.NotIn):
            looped = [text for loop in loops if node in ast.walk(loop) for text in cast(ast.Tuple, loop.iter).elts]
            texts = looped if isinstance(node.left, ast.Name) else [node.left]
            yield from (text.value for text in texts if isinstance(text, ast.Constant) and isinstance(text.value, str))


def _imported(path: Path) -> list[str]:
    return re.findall(r"^ *from (tests\.[\w.]+) import", path.read_text(), re.MULTILINE)


def _is_shared_with(name: str, path: Path) -> bool:
    theirs, own = name.split(".")[1:], path.relative_to(TESTS).parts
    depth = 2 if theirs[0] == "features" else 1
    return theirs[0] in SHARED or tuple(theirs[:depth]) == own[:depth]
