"""Each demand names tests that exist."""

import re

from tests.docs.pages import ROOT

PAGE = ROOT / "docs/internals/requirements.md"
ROW = re.compile(r"^\| (?!demand|---)(.+) \| (.+) \|$", re.MULTILINE)
LINK = re.compile(r"\[([^]]+)\]\(([^)]+)\)")


def test_every_demand_names_tests_that_exist() -> None:
    rows = ROW.findall(PAGE.read_text())
    assert len(rows) == len(re.findall(r"^\|(?! demand|---)", PAGE.read_text(), re.MULTILINE)) > 60
    for demand, shown_by in rows:
        tests = LINK.findall(shown_by)
        assert "; ".join(f"[{name}]({path})" for name, path in tests) == shown_by, f"{demand} names no test"
        for name, path in tests:
            source = (PAGE.parent / path).read_text()
            assert re.search(rf"^(async )?def test_{name.replace(' ', '_')}\(", source, re.MULTILINE), (
                f"“{demand}”: {path} has no test “{name}”"
            )
