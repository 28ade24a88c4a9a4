"""Detection of a partial export from its titles and footers, such as "page 1 of 2"."""

import re
from collections.abc import Sequence

_OF = r"(?:of|von|sur|de|di|van|av|af|z|/(?! ?\d{4}))"
_COUNT = r"(\d{1,3}(?:[,.]\d{3}){1,2}|\d{1,9})(?![.,/-]?\d)"
_PAGE = re.compile(rf"\b(?:page|part|file|seite|teil|p[aá]gina|strona|sida|side)\W{{0,3}}(\d{{1,6}}) ?{_OF} ?{_COUNT}")
_RANGE = re.compile(
    rf"(?:showing|displaying|first|rows|records|results|items|einträge)\D{{0,12}}[\d ,.to\u2013-]{{1,24}}of {_COUNT}"
)
_LINES = re.compile(
    r"^\W{0,3}(?:(?:total|number of) (?:rows|records)|(?:row|record) count|rows|records)\W{1,3}" + _COUNT + "$"
)
_MORE = re.compile(
    r"\b(?:truncated|more (?:rows|records|results)|limited to (?:the first )?\d|only the first \d"
    r"|(?:row|export) limit (?:was )?(?:reached|exceeded))"
)
_NEXT = re.compile(r"continued on|next page|fortsetzung")


class Parts:
    """A collector of a report's remarks such as "page 1 of 2", which show whether the file is a partial export."""

    def __init__(self) -> None:
        self._pages: set[int] = set()
        self._most_pages = self._most_lines = self._more_at = self._next_at = 0

    def note(self, number: int, fields: Sequence[str]) -> None:
        """Record any page number, row count or truncation remark in the title or footer at line `number`."""
        text = " ".join(filter(None, fields))[:500].lower()
        if page := _PAGE.search(text):
            self._pages.add(int(page[1]))
            self._most_pages = max(self._most_pages, _int(page[2]))
        elif lines := _RANGE.search(text) or _LINES.search(text):
            self._most_lines = max(self._most_lines, _int(lines[1]))
        elif _MORE.search(text):
            self._more_at = number
        if _NEXT.search(text):
            self._next_at = number

    def sentence(self, rows: int, last_row: int) -> str:
        """Return a warning if titles or footers show that the export is incomplete, or else an empty string."""
        # `rows` is the number of data rows, and `last_row` the line number of the last one.
        if len(self._pages) < self._most_pages:
            found = len(self._pages)
            return f"The file says that the export has {self._most_pages:,} pages, but it has {found:,} of them."
        if rows < self._most_lines:
            return f"The file says that the export has {self._most_lines:,} lines, but it has {rows:,}."
        number = self._next_at if self._next_at > last_row else self._more_at
        return f"Line {number:,} says that the export has more lines." if number else ""


def _int(text: str) -> int:
    return int(re.sub(r"\D", "", text))
