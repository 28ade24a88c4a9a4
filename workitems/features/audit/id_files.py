"""The file formats of an export of ids."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from fencewatch.workitems.features.audit.id_export import HEADINGS, Row
from fencewatch.workitems.text import workbook
from fencewatch.workitems.text.spreadsheets import as_text, csv_lines


@dataclass(frozen=True, kw_only=True)
class FileFormat:
    """A format's name and hint in the export's form, its media type, and the function that writes it."""

    name: str
    hint: str
    content_type: str
    write: Callable[[Sequence[Row]], bytes]


def _xlsx(rows: Sequence[Row]) -> bytes:
    return workbook.workbook([HEADINGS, *([*row.values()] for row in rows)])


def _csv(rows: Sequence[Row]) -> bytes:
    cells = ([text if name == "attempts" else as_text(text) for name, text in row.items()] for row in rows)
    text = csv_lines([HEADINGS, *cells])
    return text.encode("ascii" if text.isascii() else "utf-8-sig")  # Excel knows UTF-8 only by a byte order mark


def _json(rows: Sequence[Row]) -> bytes:
    items = [row | {"provider_references": [*filter(None, row["provider_references"].split("\n"))]} for row in rows]
    return (json.dumps({"items": items}, ensure_ascii=False) + "\n").encode()


FORMATS = {
    "xlsx": FileFormat(name="Excel", hint="every cell is exact text", content_type=workbook.CONTENT_TYPE, write=_xlsx),
    "csv": FileFormat(
        name="CSV",
        hint="an apostrophe precedes ids that look like numbers, dates or formulas",
        content_type="text/csv; charset=utf-8",
        write=_csv,
    ),
    "json": FileFormat(name="JSON", hint="for scripts", content_type="application/json", write=_json),
}
