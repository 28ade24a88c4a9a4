"""Writes generated text into a page of the documents."""

import re
from pathlib import Path


def put_between(page: Path, marker: str, text: str) -> str:
    """The page's text with `text` between `<!-- marker: begin … -->` and `<!-- marker: end -->`."""
    marked = re.compile(rf"(<!-- {marker}: begin[^>]*-->\n).*?(<!-- {marker}: end -->)", re.DOTALL)
    return marked.sub(lambda found: f"{found[1]}\n{text}\n{found[2]}", page.read_text())
