"""docs/reference/old-spellings.md has a row for each entry in the tables of the package."""

from fencewatch.compat import commands, names, routes, variables
from tests.fixtures.processes import ROOT


def test_the_page_has_each_old_spelling_beside_its_new_one() -> None:
    rows = [
        line.split("|")[1:3]
        for line in (ROOT / "docs/reference/old-spellings.md").read_text().splitlines()
        if "| " in line
    ]
    pairs = [
        *variables.RENAMED.items(),
        *((old, "") for old in variables.IGNORED),
        *((old, "") for module in names.NAMES.values() for old in module),
        *(pair for table in (*commands.FLAGS.values(), *commands.KEYS.values()) for pair in table.items()),
        *((routes.spelled(old), new) for old, (_, _, new) in routes.ROUTES.items()),
        *routes.FILTERS.items(),
    ]
    assert len(pairs) > 50
    assert [pair for pair in pairs if not any(pair[0] in old and pair[1] in new for old, new in rows)] == []
