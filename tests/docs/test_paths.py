"""Each reader's path in the README holds for an attached table, and so do the runbooks that it can reach."""

import re
from collections.abc import Iterator
from pathlib import Path

from tests.docs.pages import ROOT, name_of, prose_of

READERS = ("on call", "in a producer team", "a compliance owner", "deploying it")
LACKS = re.compile(
    r"fencewatch (worker|intake|readiness)\b|\*Workers\*|Celery|@job|\bthe sweep\b|\boutbox\b"
    r"|\*\*Pause\b|\bpause (the |a )?job type|and replace\b|\breplace (the )?(items|payloads)"
)
MARK = re.compile(r"Fencewatch's\s+queue|attached\s+table", re.IGNORECASE)


def paths() -> dict[str, list[Path]]:
    """The pages of each reader, in the README's order."""
    rows = re.findall(r"^\| ([^|]+) \| (\[.*) \|$", (ROOT / "README.md").read_text(), re.MULTILINE)
    return {reader: [ROOT / link for link in re.findall(r"\]\(([^)#]+)", links)] for reader, links in rows}


def reachable_runbooks() -> set[Path]:
    """All runbooks but those of the alerts that never fire on an attached table."""
    metrics = (ROOT / "docs/reference/metrics.md").read_text()
    silent = re.findall(r"`(\w+)`", metrics.partition("These alerts never fire:")[2].partition(".")[0])
    assert silent
    texts = {page: page.read_text() for page in (ROOT / "docs/runbooks").glob("*.md")}
    return {page for page, text in texts.items() if not any(f"The alert `{alert}` fires" in text for alert in silent)}


def unmarked(text: str) -> Iterator[str]:
    """The paragraphs, list entries and rows that teach what an attached table lacks, and do not say so.

    A heading marks all that is below it, and a section's first paragraph marks that section.
    """
    headings: dict[int, str] = {}
    for level, title, body in re.findall(r"^(#+) ([^\n]*)\n(.*?)(?=^#|\Z)", text, re.MULTILINE | re.DOTALL):
        headings = {depth: one for depth, one in headings.items() if depth < len(level)} | {len(level): title}
        blocks = re.split(r"\n\n+|\n(?=- |\d+\. |\|)", body.strip())
        if not MARK.search(" ".join([*headings.values(), blocks[0]])):
            yield from (block for block in blocks if LACKS.search(" ".join(block.split())) and not MARK.search(block))


def test_the_first_path_begins_with_attach() -> None:
    assert next(iter(paths().values()))[0] == ROOT / "docs/start/attach.md"


def test_a_step_that_an_attached_table_lacks_is_found_unless_it_is_marked() -> None:
    steps = "Look first.\n\n1. Click **Pause**.\n2. In Fencewatch's queue, start `fencewatch worker`.\n"
    assert list(unmarked(f"# Outage\n{steps}")) == ["1. Click **Pause**."]
    assert list(unmarked(f"# Fencewatch's queue\n## Outage\n{steps}")) == []


def test_the_paths_and_runbooks_mark_what_an_attached_table_lacks() -> None:
    pages = {page for reader in READERS for page in paths()[reader]} | reachable_runbooks()
    assert len(pages) > 25
    assert [(name_of(page), block) for page in sorted(pages) for block in unmarked(prose_of(page))] == []
