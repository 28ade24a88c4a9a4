"""Workbooks as spreadsheets and libraries write them, and ZIP files that are none."""

import datetime
import io
import zipfile
from collections.abc import Iterable
from typing import Any

import pytest

from fencewatch.workitems.features.reports import xlsx_file
from fencewatch.workitems.features.reports.table import BadFile, Table
from tests.factories.report_formats import STRICT, workbook, zipped

pytestmark = pytest.mark.programs

HEADINGS = ["Reference", "Status", "Amount"]
ONE, TWO = ["po-1", "paid", "7.5"], ["po-2", "failed", "12"]
NOON = datetime.datetime.fromisoformat("2026-05-11T12:30:07")


def opened(content: bytes) -> Table:
    return xlsx_file.table_of(io.BytesIO(content), "")


def refusal(content: bytes) -> str:
    with pytest.raises(BadFile) as refused:
        list(opened(content).rows)
    return str(refused.value)


def third_column(values: Iterable[Any], **options: Any) -> list[str]:
    rows = [["po-1", "paid", value] for value in values]
    return [row[2] for _, row in opened(workbook({"Data": [HEADINGS, *rows]}, **options)).rows]


def with_cell(cell: str) -> bytes:
    return workbook({"Data": [HEADINGS, ONE, f'<row r="3"><c r="A3" t="str"><v>po-2</v></c>{cell}</row>']})


def test_a_workbook_of_another_writer_is_read_with_its_hidden_rows_and_true_row_numbers() -> None:
    import openpyxl

    book, file = openpyxl.Workbook(), io.BytesIO()
    sheet = book.create_sheet("Payouts")
    for row in ([], [], [*HEADINGS, "Created"], ["007", "paid", 7.5, NOON], ["po-2", "failed", 12, NOON.date()]):
        sheet.append([None, *row])
    sheet.row_dimensions[4].hidden = True
    sheet["XFD1048576"].number_format = "0.00"  # formatted, but empty
    book.save(file)
    table = opened(file.getvalue())
    assert (table.format, list(table.headings)) == ("xlsx", [*HEADINGS, "Created"])
    assert list(table.rows) == [(4, ["007", "paid", "7.5", "2026-05-11T12:30:07"]), (5, [*TWO, "2026-05-11"])]
    assert not table.notes.partial


def test_the_data_is_neither_a_longer_summary_nor_a_hidden_sheet() -> None:
    import openpyxl

    book, file = openpyxl.Workbook(), io.BytesIO()
    wide = [[*HEADINGS, "Currency", "Note"], [*ONE, "EUR", "x"]]
    for name, rows in {"Overview": [["Fees", 1, 2]] * 4, "Lists": [list(range(9))] * 9, "Data": wide}.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
    book["Lists"].sheet_state = "hidden"
    book.save(file)
    assert list(opened(file.getvalue()).rows) == [(2, wide[1])]


def test_numbers_are_plain_unless_the_spreadsheet_has_lost_digits() -> None:
    texts = {
        0.1 + 0.2: "0.3",
        -1234.5: "-1234.5",
        25.0: "25",
        0: "0",
        0.00001: "0.00001",
        883512000000017: "883512000000017",
        8835120000000017: "8835120000000017",
        8835120000000010: "8.83512000000001E+15",
        88351200000000170000: "8.83512000000002E+19",
    }
    assert third_column(texts) == list(texts.values())


def test_dates_of_strict_and_of_1904_workbooks_are_read() -> None:
    assert third_column([NOON], namespaces=STRICT) == ["2026-05-11T12:30:07"]
    assert third_column([NOON - datetime.timedelta(days=1462)], properties='date1904="1"') == ["2026-05-11T12:30:07"]


def test_a_formula_is_read_as_its_value_and_an_error_as_empty() -> None:
    content = with_cell('<c r="B3" t="e"><f>NA()</f><v>#N/A</v></c><c r="C3"><f>C2*2</f><v>15</v></c>')
    assert list(opened(content).rows)[1] == (3, ["po-2", "", "15"])


def test_a_formula_without_a_value_is_refused_unless_it_is_a_total() -> None:
    assert "Cell C3 has a formula, but no value" in refusal(with_cell('<c r="C3"><f>-C2</f><v /></c>'))
    assert (2, ONE) in list(opened(with_cell('<c r="C3"><f>SUM(C2:C2)</f><v /></c>')).rows)


def test_sheets_with_the_same_headings_are_joined_and_a_summary_is_noted() -> None:
    summary = [[f"Figure {n}", n] for n in range(9)]
    table = opened(workbook({"Summary": summary, "May": [HEADINGS, ONE], "Empty": [], "June": [HEADINGS, TWO]}))
    assert list(table.rows) == [(2, ONE), (4, TWO)]
    assert (table.notes.skipped, table.notes.partial) == ([(5, "the sheet “Summary”, which has other headings")], "")


@pytest.mark.parametrize("other", [[["Id", "State", "Sum"], TWO], [HEADINGS[:2], TWO[:2]], [["17", "2026-05-11", "3"]]])
def test_another_sheet_that_could_hold_payments_makes_the_table_partial(other: list[list[str]]) -> None:
    table = opened(workbook({"Other": other, "Data": [HEADINGS, ONE, ONE]}))
    assert [row for _, row in table.rows] == [ONE, ONE]
    assert table.notes.partial == "The sheet “Other” has other headings, and was not read."


@pytest.mark.parametrize(
    ("member", "name"),
    [("content.xml", "ods"), ("word/document.xml", "docx"), ("xl/workbook.bin", "xlsb"), ("may.csv", "Unpack it")],
)
def test_other_zip_files_are_refused_by_name(member: str, name: str) -> None:
    assert name in refusal(zipped({member: "a,b"}))


def test_a_damaged_or_empty_workbook_is_refused() -> None:
    whole = workbook({"Data": [HEADINGS, ONE]})
    assert "damaged" in refusal(whole[:-40])
    assert "damaged" in refusal(whole[:70] + b"????" + whole[74:])
    assert "damaged" in refusal(with_cell('<c r="B3" t="s"><v>99</v></c>'))
    assert "empty" in refusal(workbook({"Data": []}))


@pytest.mark.parametrize("column", ["BZ", "XFD"])
def test_a_small_file_that_asks_for_gigabytes_is_refused(column: str) -> None:
    far_away = f'<row r="1048576"><c r="{column}1048576"><v>1</v></c></row>'
    assert "more than 512 MiB of memory" in refusal(workbook({"Data": [HEADINGS, ONE, far_away]}))


def test_too_many_lines_columns_or_members_are_refused() -> None:
    last = '<row r="501000"><c r="A501000"><v>1</v></c></row>'
    assert "more than 500,000 lines" in refusal(workbook({"Data": [HEADINGS, ONE, last]}))
    assert "201 columns" in refusal(workbook({"Data": [[f"Column {n}" for n in range(201)], ONE]}))
    assert "more than 1,000 parts" in refusal(zipped({str(n): "" for n in range(1_001)}))


@pytest.mark.parametrize("stated", [200_000, 10])
def test_the_unpacked_size_is_limited_whatever_the_header_says(monkeypatch: pytest.MonkeyPatch, stated: int) -> None:
    monkeypatch.setattr(xlsx_file, "MAX_UNPACKED_BYTES", 100_000)
    file = io.BytesIO(workbook({"Data": [HEADINGS, ONE]}))
    with zipfile.ZipFile(file, "a", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("xl/more.xml", " " * 200_000)
        archive.getinfo("xl/more.xml").file_size = stated
    assert "when unpacked" in refusal(file.getvalue())
