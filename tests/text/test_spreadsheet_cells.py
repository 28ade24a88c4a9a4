"""Cells that a spreadsheet would convert are marked as text, and keys are left as they are."""

import pytest

from fencewatch.workitems.text.spreadsheets import as_text

CONVERTED = [
    *("007", "12345678901234567890", "1E5", "1e-5", "1.10", "1,5", "50%", "$5", "(5)", " 12", "1/2", "1:7", "3 PM"),
    *("2026-01-02", "2026-01-02T03:04:05Z", "SEPT2", "1-Dec", "Okt 3", "TRUE", "#N/A", "=A1", " =A1", "'a", "١٢"),
]
KEPT = ["", "re_3PqX", "inv-12", "12345678-1234-4e12-8123-123456789012", "0f" * 32, "op_AAAA-2222", "fence 1:7"]


@pytest.mark.parametrize("cell", CONVERTED)
def test_a_value_gets_an_apostrophe(cell: str) -> None:
    assert as_text(cell) == f"'{cell}"


@pytest.mark.parametrize("cell", KEPT)
def test_other_text_is_unchanged(cell: str) -> None:
    assert as_text(cell) == cell
