"""Lines that fit the screen, and SQL functions that fit a page."""

import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
LONGEST_LINE = 120
LONGEST_FUNCTION = 80
# Python in which no line is too long yet. Add folders until this is the whole repository.
WORKITEMS = ("adoption", "audit", "guards", "jobs", "messages", "migrations", "models", "protocol")
PYTHON = ("deploy", *(f"workitems/{folder}" for folder in WORKITEMS))
SQL = sorted(path for folder in ("workitems", "dashboard", "deploy") for path in (ROOT / folder).rglob("*.sql"))
FILES = [*SQL, *sorted(path for folder in PYTHON for path in (ROOT / folder).rglob("*.py"))]


def test_no_line_is_longer_than_the_limit() -> None:
    assert len(FILES) > len(SQL) > 0
    too_long = [
        f"{path.relative_to(ROOT)}:{number}"
        for path in FILES
        for number, line in enumerate(path.read_text().splitlines(), start=1)
        if len(line) > LONGEST_LINE
    ]
    assert not too_long, f"these lines have over {LONGEST_LINE} characters: {too_long}"


def functions(path: Path) -> Iterator[tuple[str, int]]:
    """The name and the number of lines of each function in an SQL file."""
    text = path.read_text()
    for start in re.finditer(r"^CREATE (?:OR REPLACE )?(?:FUNCTION|PROCEDURE) ([\w.]+)", text, re.MULTILINE):
        # The body is between two $$, or it is a single RETURN.
        whole = re.compile(r"[^;$]*(?:\$\$.*?\$\$)?[^;]*;", re.DOTALL).match(text, start.start())
        assert whole, f"{start[1]} has no end"
        yield start[1], whole[0].count("\n") + 1


def test_no_sql_function_is_longer_than_a_page() -> None:
    found = [function for path in SQL for function in functions(path)]
    assert found
    too_long = [f"{name} has {lines} lines" for name, lines in found if lines > LONGEST_FUNCTION]
    assert not too_long, f"split these functions: {too_long}"
