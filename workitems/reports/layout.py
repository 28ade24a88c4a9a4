"""Where the headings and the rows are among the lines of a sheet or a text file."""

from collections.abc import Iterator

from fencewatch.workitems.reports.table import BadFile, Notes, Row, Table


def table_of(rows: Iterator[Row], *, format: str, encoding: str = "", separator: str = "") -> Table:
    """The table in these lines, which may have any number of fields. Raises: BadFile."""
    filled = (row for row in rows if any(row[1]))
    first = next(filled, None)
    if first is None:
        raise BadFile("The file is empty. Download it again from the provider.")
    width = len(first[1])
    padded = ((number, (fields + [""] * width)[:width]) for number, fields in filled)
    return Table(format=format, headings=first[1], rows=padded, notes=Notes(), encoding=encoding, separator=separator)
