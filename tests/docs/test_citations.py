"""The pages and headings of docs/ that comments cite exist."""

import re

from tests.docs.pages import ROOT, headings_of

FOLDERS = ("dashboard", "deploy", "templates", "tests", "workitems")
SOURCES = [path for folder in FOLDERS for kind in ("py", "sql", "html") for path in (ROOT / folder).rglob(f"*.{kind}")]
CITATION = re.compile(r'(docs/[\w/-]+\.md)((?:(?:,| and) "[^"\n]+")*)')


def test_every_page_and_heading_that_a_comment_cites_exists() -> None:
    sources = [source for source in SOURCES if "migrations" not in source.parts]  # a released migration never changes
    cited = {citation for source in sources for citation in CITATION.findall(source.read_text())}
    assert len(cited) > 10
    assert any(titles for _, titles in cited)
    for page, titles in cited:
        assert (ROOT / page).is_file(), f"there is no {page}"
        for title in re.findall(r'"([^"]+)"', titles):
            assert title.lower().replace(" ", "-") in headings_of(ROOT / page), f"{page} has no heading {title!r}"
