"""`make manifest` writes the table of environment variables from the settings."""

import os
import re

from fencewatch.workitems.conf import environment
from fencewatch.workitems.features.project import unknown_settings
from tests.docs.pages import ROOT
from tests.factories.generated_text import put_between

PAGE = ROOT / "docs/reference/configuration.md"
VARIABLE = re.compile(r"""["'{]((?:FENCEWATCH|CELERY)_[A-Z_]+)\b""")
SOURCES = ("deploy/*.py", "deploy/*.sh", "workitems/**/*.py", "dashboard/**/*.py")


def table() -> str:
    rows = ["| variable | default | read by | meaning |", "|---|---|---|---|"]
    for name, (default, about) in sorted(environment.DOCUMENTED.items()):
        readers, meaning = about.split(": ", 1)
        rows.append(f"| `{name}` | {f'`{default}`' if default else ''} | {readers} | {meaning} |")
    return "\n".join([*rows, ""])


def test_the_documents_have_the_table_of_the_settings() -> None:
    page = put_between(PAGE, "settings", table())
    if os.environ.get("FENCEWATCH_TEST_WRITE_MANIFEST"):
        PAGE.write_text(page)
    assert PAGE.read_text() == page, "run `make manifest`"


def test_the_page_names_every_variable_that_the_product_reads() -> None:
    sources = [source for pattern in SOURCES for source in ROOT.glob(pattern) if "demo" not in source.parts]
    read = {name for source in sources for name in VARIABLE.findall(source.read_text())}
    assert len(read) > 30
    assert {name for name in read if f"| `{name}` |" not in PAGE.read_text()} == set()


def test_start_up_knows_exactly_the_variables_of_the_page() -> None:
    assert set(unknown_settings.KNOWN) == set(re.findall(r"^\| `FENCEWATCH_(\w+)` \|", PAGE.read_text(), re.MULTILINE))
