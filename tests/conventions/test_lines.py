"""The line length of SQL files. ruff checks that of Python files."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
LONGEST_LINE = 120
SQL = sorted(path for folder in ("workitems", "dashboard", "deploy") for path in (ROOT / folder).rglob("*.sql"))


def test_no_sql_line_is_longer_than_the_limit() -> None:
    assert SQL
    too_long = [
        f"{path.relative_to(ROOT)}:{number}"
        for path in SQL
        for number, line in enumerate(path.read_text().splitlines(), start=1)
        if len(line) > LONGEST_LINE
    ]
    assert not too_long, f"these lines have over {LONGEST_LINE} characters: {too_long}"
