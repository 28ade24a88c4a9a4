"""The readability check detects low-contrast text, even among similar elements and in only one theme and width."""

import pytest
from playwright.sync_api import Page

from tests.fixtures.readability import assert_fits_and_is_readable

pytestmark = pytest.mark.browser

PAGE = """<!doctype html><html lang="en"><title>Rows</title><style>{}</style>
<main><h1>Rows</h1><p><b>first</b></p><p><b>second</b></p><p><b>third</b></p></main>"""


def test_black_on_white_is_readable(page: Page) -> None:
    page.set_content(PAGE.format(""))
    assert_fits_and_is_readable(page)


@pytest.mark.parametrize(
    "style",
    [
        "p:last-child b { color: #ccc }",
        "p:last-child { background: #333 }",
        "p:last-child { opacity: 0.2 }",
        "@media (prefers-color-scheme: dark) and (max-width: 400px) { p:last-child { color: #ccc } }",
        "@media (prefers-color-scheme: light) and (min-width: 400px) { p:last-child { color: #ccc } }",
    ],
)
def test_a_pale_text_is_found(page: Page, style: str) -> None:
    page.set_content(PAGE.format(style))
    with pytest.raises(AssertionError, match=r"color-contrast.*third"):
        assert_fits_and_is_readable(page)
