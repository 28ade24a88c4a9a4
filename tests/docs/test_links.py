"""The manual's links resolve, and the files and names that it mentions exist."""

import re
from pathlib import Path

from tests.docs.pages import PAGES, ROOT, code_of, headings_of, name_of, prose_of

FOLDERS = ("dashboard", "deploy", "docs", "requirements", "static", "templates", "tests", "workitems")
LINK = re.compile(r"\]\(([^)\s]+)\)")
SEARCHED = re.compile(r"^\| .+ \| `([^`]+)` \| `([^`]+)` \|$", re.MULTILINE)


def test_every_link_leads_to_a_file_and_a_heading() -> None:
    texts = {page: re.sub(r"`[^`\n]+`", "code", prose_of(page)) for page in PAGES}  # a pattern may look like a link
    links = [(page, link) for page in PAGES for link in LINK.findall(texts[page]) if not link.startswith("https://")]
    assert links
    broken = [f"{name_of(page)}: {link}" for page, link in links if not _leads_somewhere(link, page)]
    assert not broken, f"these links lead to no file or no heading: {broken}"


def _leads_somewhere(link: str, page: Path) -> bool:
    path, _, heading = link.partition("#")
    target = (page.parent / path).resolve() if path else page
    return target.is_file() and (not heading or heading in headings_of(target))


def test_every_file_that_is_named_is_there() -> None:
    named = [
        (page, path)
        for page in PAGES
        for code in code_of(page)
        for path in re.findall(r"(?<![\w./:-])[\w-]+/[\w./-]*", code)
        if path.split("/")[0] in FOLDERS
    ]
    assert named
    missing = [f"{name_of(page)}: {path}" for page, path in named if not (ROOT / path).exists()]
    assert not missing, f"these files are not there: {missing}"


def test_the_readme_leads_to_every_page() -> None:
    reached = {ROOT / "README.md"}
    for _ in range(2):  # two look-ups: the README, and a page that lists others
        reached |= {
            (page.parent / link.partition("#")[0]).resolve()
            for page in reached
            if page.suffix == ".md"
            for link in LINK.findall(prose_of(page))
            if not link.startswith("https://") and link.partition("#")[0]
        }
    assert set(PAGES) <= reached


def test_every_answer_of_where_to_find_it_is_there() -> None:
    answers = SEARCHED.findall((ROOT / "docs/internals/where-to-find-it.md").read_text())
    assert len(answers) > 25
    wrong = [
        (path, name) for path, name in answers if not (ROOT / path).is_file() or name not in (ROOT / path).read_text()
    ]
    assert not wrong, f"these files do not hold these names: {wrong}"
