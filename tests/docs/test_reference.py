"""The generated reference pages match the code."""

import os

import pytest

from tests.docs.pages import ROOT
from tests.docs.reference import commands, error_codes, python_api, routes, tables
from tests.factories.generated_text import put_between

PAGES = {"python-api": python_api, "commands": commands, "routes": routes, "tables": tables, "error-codes": error_codes}


@pytest.mark.parametrize("name", PAGES)
def test_the_documents_have_the_generated_reference(name):
    path, generated = ROOT / f"docs/reference/{name}.md", PAGES[name].markdown()
    page = put_between(path, "reference", generated)
    if os.environ.get("FENCEWATCH_TEST_WRITE_MANIFEST"):
        path.write_text(page)
    assert generated in path.read_text(), "run `make manifest`"
    assert path.read_text() == page, "run `make manifest`"


def test_every_table_has_a_purpose():
    assert sorted(name for section in tables.PURPOSES.values() for name in section) == sorted(tables.names())


def test_every_sqlstate_has_a_meaning():
    assert error_codes.raised().keys() == error_codes.SQLSTATES.keys()
