"""The reader for reports in which each line starts with a two-letter record type, such as PayPal's settlements.

CH is the header row and SB a data row. The other types are headers (RH, SH, FH), totals (RF, SF) and row counts (RC,
SC, FF) of the report, of one of its sections, and of one of the files that it may span.
"""

from collections.abc import Iterator, Sequence
from itertools import chain

from fencewatch.workitems.features.reports.headings import names_of
from fencewatch.workitems.features.reports.other_lines import TableProfile
from fencewatch.workitems.features.reports.table import BadFile, Notes, Row, cut_off, misfit

_HEADERS = {"RH": "the report's header", "FH": "the file's header", "SH": "a section's header"}
_FOOTERS = {"SF": "a section's totals", "RF": "the report's totals"}
_COUNTS = {"SC": "SH", "RC": "RH", "FF": "FH"}  # each counts the rows since that header


def are_in(first: Sequence[Row]) -> bool:
    """Return whether a file's first lines start with two-letter record types (CH, SB…), as in PayPal's reports."""
    types = [_typed(fields)[0] for _, fields in first[:30]]
    return len({*_HEADERS, "CH", "SB"} & {*types}) > 2 or types[:2] in (["CH", "SB"], ["FH", "SB"])


def headings_in(first: Sequence[Row]) -> list[str]:
    """Return the column headings of a PayPal-style report, from its line of type CH. Raise BadFile if it has none."""
    for _, fields in first:
        record_type, names = _typed(fields)
        if record_type == "CH" and any(names):
            return names[: max(place for place, name in enumerate(names, start=1) if name)]
        if record_type == "SB":
            break
    raise BadFile(
        "The file has record types, but no line CH with the headings above its rows. If the report has several files,"
        " join them in their order, then send that file."
    )


def rows_of(first: Sequence[Row], rest: Iterator[Row], notes: Notes, *, may_be_cut: bool) -> Iterator[Row]:
    """Yield the data rows (type SB) of a PayPal-style report, and check its stated row counts. May raise BadFile."""
    headings = headings_in(first)
    usual = TableProfile(
        [fields for kind, fields in (_typed(line) for _, line in first) if kind == "SB"], len(headings)
    )
    width, count, short = len(headings), 0, 0
    opened: dict[str, int] = {}  # for each header that awaits its count line, the rows before it
    seen: set[str] = set()
    for number, line in chain(first, rest):
        record_type, fields = _typed(line)
        short = number if record_type == "SB" and len(fields) < width else 0
        if record_type == "SB":
            if any(fields[width:]) or (short and not usual.fits(fields)):
                raise misfit(number, len(fields) + 1, width + 1)
            count += 1
            yield number, fields[:width] + [""] * (width - len(fields))
        elif record_type == "CH":
            if names_of(fields) != names_of(headings):
                raise BadFile(f"Line {number:,} has other headings than those before. Send each section as a file.")
        elif record_type in _HEADERS:
            notes.skip(number, _HEADERS[record_type])
            if record_type in opened:
                notes.partial = f"Line {number:,} begins a new part of the report, but the one before has no end."
            opened[record_type] = count
        elif record_type in _COUNTS:
            notes.skip(number, "a count of lines")
            has = count - opened.pop(_COUNTS[record_type], 0)
            if fields and fields[0].isdecimal() and fields[0].lstrip("0") != str(has).lstrip("0"):
                notes.partial = f"The count in line {number:,} differs from the {has:,} lines that the file has for it."
        elif record_type in _FOOTERS:
            notes.skip(number, _FOOTERS[record_type])
        elif len(record_type) != 2 and not usual.has_key(fields) and usual.is_title(line, is_in_table=True):
            notes.skip(number, "a note" if seen else "a title")
            continue
        else:
            raise BadFile(f"Line {number:,} has no known record type. Download the file again, or correct this line.")
        seen.add(record_type)
    if short and may_be_cut:
        raise cut_off(short)
    if "RH" not in seen:
        notes.partial = "The file lacks the report's header (RH), so it is a later part of the report."
    elif "FH" in opened or ("RH" in opened and ("RC" in seen or "RF" not in seen)):
        notes.partial = "The file lacks the report's last lines (RC and FF), so it is only a part of the report."


def _typed(fields: list[str]) -> tuple[str, list[str]]:
    place = 0 if fields and fields[0] else next((place for place, text in enumerate(fields) if text), len(fields))
    return "".join(fields[place : place + 1]).upper(), fields[place + 1 :]
