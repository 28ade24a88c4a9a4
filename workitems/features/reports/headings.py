"""Detection of the header row among the first lines of a file."""

import re
from collections.abc import Sequence

from fencewatch.workitems.features.reports.cells import COMMENT, TOTAL, is_usual_heading, kind_of, says
from fencewatch.workitems.features.reports.table import BadFile, Row
from fencewatch.workitems.text.invisible import visible

FIRST_LINES = 300  # non-empty lines searched for the header row
_REFERENCES = re.compile(r"ref(?!und)|key|transaction.?id|payment.?id|status")
_SUMMARY = re.compile(r"(?:opening|closing|beginning|starting|ending).balance|(?:anfangs|end)saldo|\bcount\b|anzahl")
_TOTAL, _TIME = re.compile(r"total|summe"), re.compile(r"dat[eua]|day|time|created|tag|fecha")


def header_score(fields: Sequence[str]) -> int:
    """Score how much a report line looks like a header row, by cell count and common headings; 0 means not at all."""
    names = list(filter(None, fields))
    odd = 0
    for name in names:
        kind = kind_of(name)
        if kind in ("date", "amount"):
            return 0
        odd += kind == "number" or (kind == "key" and sum(map(str.isdigit, name)) > 3)
    usual = sum(map(is_usual_heading, names))
    if not names or 2 * odd > usual or names[0].lower().startswith("sep="):
        return 0
    is_remark = COMMENT.match(names[0]) or (names[0].endswith(":") and not names[-1].endswith(":"))
    return max(1, len(names) + usual - (3 if is_remark else 0))


def is_summary(fields: Sequence[str]) -> bool:
    """Return whether these headings belong to a table of totals or balances instead of individual payments."""
    names = "|".join(fields).lower()
    return not _REFERENCES.search(names) and bool(
        _SUMMARY.search(names) or (_TOTAL.search(names) and not _TIME.search(names))
    )


def place_in(first: Sequence[Row]) -> int:
    """Return the index of the header row among a file's first lines. Raise BadFile if there is none."""
    weights = [header_score(fields) for _, fields in first]
    for place, (_, fields) in enumerate(first):
        # A summary with headings of its own may be wider than the table below it.
        if weights[place] and is_summary(fields):
            later = next((each for each in range(place + 2, min(place + 8, len(first) - 1)) if weights[each] > 3), None)
            if later and names_of(first[later][1]) != names_of(fields) and not is_summary(first[later][1]):
                weights[place] = 0
    place = weights.index(max(weights))
    if not weights[place] or _is_like_those_below(first[place][1], first[place + 1 :]):
        raise no_headings(first[place][0])
    return place


def names_of(fields: Sequence[str]) -> list[str]:
    """Normalise a header row's names for comparison with another header row."""
    return [name.casefold() for name in map(visible, fields) if name]


def no_headings(number: int) -> BadFile:
    """Return the error for a file whose data starts at this line without a header row."""
    return BadFile(
        f"Line {number:,} has values, but no headings are above it. Export the file with headings, or write a line that"
        " names the columns."
    )


def _is_like_those_below(fields: Sequence[str], below: Sequence[Row]) -> bool:
    """Return whether a candidate header is really data, such as `op-1,paid`, that resembles the rows below it."""
    others = [other for _, other in below[:50] if other != fields]
    is_usual = any(map(is_usual_heading, fields))
    for column, text in enumerate(fields):
        texts = {other[column] for other in others if column < len(other)}
        if not is_usual and text and text in texts and not says(TOTAL, text):
            return True
        if (form := _form(text)) and form in map(_form, texts):
            return True
    return False


def _form(text: str) -> str:
    """Return an id's style: its prefix, such as `op-`, or else its length. Empty if the text is not an id."""
    prefix = re.match(r"[A-Za-z]{1,8}[-_]|[A-Za-z]{1,8}(?=\d+$)", text)
    if " " in text or not (re.search(r"\d", text) or re.search(r"_.*[a-z][A-Z]", text[:40])):
        return ""
    return prefix[0] if prefix else str(len(text))
