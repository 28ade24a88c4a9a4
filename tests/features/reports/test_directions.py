"""A column that says debit or credit gives the amounts their sign, and an unused one is asked about."""

from dataclasses import replace

import pytest

from fencewatch.workitems.features.reports.amounts import MINUS, NO_AMOUNT, PLUS
from fencewatch.workitems.features.reports.columns import (
    Columns,
    direction_question,
    guessed,
    hash_of_value,
    read,
    unknown_directions,
)
from fencewatch.workitems.features.reports.provider_file import describe
from tests.factories.provider_files import provider_file

KNOWN = """
CreditDebet D C | creditdebet Debet Credit | CdtDbtInd DBIT CRDT | creditDebitIndicator DBIT CRDT | DRCR DR CR
| Debit_or_credit debit credit | D/C d c | Dr/Cr Dr. Cr. | Debet/Kredit D K | Sign - + | Direction OUT IN
| Soll/Haben S H | Sollhabenkennzeichen S H | S/H S H | Umsatztyp Ausgang Eingang | Af/Bij Af Bij | AfBij A B
| Débit/Crédit Débit Crédit | Sens D C | Debe/Haber D H | Cargo/Abono C A | Dare/Avere D A | Segno D A
| Entrada/Saída S E | Wn/Ma Wn Ma | Borç/Alacak B A | Terhelés/Jóváírás T J | Deposit/Withdrawal W D
| Дебет/Кредит Д К | 借贷 借 贷 | Direction O I | Richtung Aus Ein
"""


def statement(heading, *values):
    rows = [("2026-03-14", f"order-100{place}", value, "12.50") for place, value in enumerate(values)]
    file = provider_file(rows, headings=("Date", "Reference", heading, "Amount"))
    return file, describe(file)


@pytest.mark.parametrize("column", [one.strip() for one in KNOWN.split("|")])
def test_a_known_column_of_directions_gives_the_amounts_their_sign(column):
    file, described = statement(*column.split())
    columns = guessed(described)
    assert list(read(file, described, columns).signs) == [MINUS, PLUS]
    assert direction_question(described, columns) == ""


@pytest.mark.parametrize("column", ["Code D C", "Type Debit Credit", "Mutatie Bij", "X + -", "Code A B", "D/C 1 2"])
def test_an_unused_column_that_looks_like_directions_is_asked_about_until_it_is_answered(column):
    heading, *values = column.split()
    _, described = statement(heading, *values)
    columns = guessed(described)
    assert f"“{heading}” ({', '.join(sorted(values))})" in direction_question(described, columns)
    assert direction_question(described, replace(columns, side=2)) == ""
    assert direction_question(described, replace(columns, not_sides=[2])) == ""


@pytest.mark.parametrize(
    "column",
    [
        ("IsDebit", "true", "false"),
        ("is_credit", "0", "1"),
        ("Debit", "Y", "N"),
        ("Flow", "outbound", "inbound"),
        ("Money", "Money out", "Money in"),
        ("Code", "D", "C", "RD", "RC", "EC"),
        ("Details", "DEBIT", "CREDIT", "CHECK", "DSLIP", "FEE"),
        ("Card Debit/Credit Indicator", "D", "C"),
    ],
    ids=lambda column: column[0],
)
def test_a_less_usual_column_of_directions_is_asked_about_and_gives_signs_once_it_is_chosen(column):
    file, described = statement(*column)
    columns = guessed(described)
    assert f"“{column[0]}”" in direction_question(described, columns)
    assert list(read(file, described, replace(columns, side=2)).signs)[:2] == [MINUS, PLUS]


@pytest.mark.parametrize(
    "column",
    [
        "Refunded true false",
        "Debit 0 1",
        "Card_Funding credit debit",
        "Country IN DE",
        "Size S M L",
        "Note - -",
        "Currency EUR",
    ],
)
def test_other_columns_are_not_asked_about(column):
    _, described = statement(*column.split())
    assert (guessed(described).side, direction_question(described, guessed(described))) == (None, "")


def test_a_type_column_that_tells_debits_from_credits_is_not_asked_about():
    _, described = statement("Type", "Debit", "Credit")
    kinds = {hash_of_value("Debit"): "payment", hash_of_value("Credit"): "refund"}
    assert direction_question(described, replace(guessed(described), kind=2, kinds=kinds)) == ""


def test_a_line_with_an_unknown_direction_has_no_sign():
    file, described = statement("D/C", "D", "C", "RC")
    assert list(read(file, described, guessed(described)).signs) == [MINUS, PLUS, NO_AMOUNT]
    assert unknown_directions(described, guessed(described)) == ["RC"]


@pytest.mark.parametrize("column", ["Direction W D", "Signo C A", "Direction W D T", "Code A C D"])
def test_letters_that_would_mean_the_opposite_in_a_file_with_only_one_of_them_give_no_sign(column):
    heading, *values = column.split()
    file, described = statement(heading, *values)
    assert f"“{heading}”" in direction_question(described, guessed(described))
    chosen = replace(guessed(described), side=2)
    assert set(read(file, described, chosen).signs) == {NO_AMOUNT}
    assert unknown_directions(described, chosen) == sorted(values)


@pytest.mark.parametrize("column", ["Direction D", "Sign d", "Direction D T", "Code D", "Signo C"])
def test_a_letter_with_two_meanings_gives_no_sign_until_it_is_explained(column):
    heading, letter, *others = column.split()
    file, described = statement(heading, letter, letter, *others)
    chosen = replace(guessed(described), side=2)
    assert f"Does {letter.upper()} in the column “{heading}” mean" in direction_question(described, chosen)
    assert read(file, described, chosen).signs[0] == NO_AMOUNT
    for answer, sign in (("plus", PLUS), ("minus", MINUS)):
        answered = replace(chosen, letters={letter.lower(): answer})
        assert (read(file, described, answered).signs[0], direction_question(described, answered)) == (sign, "")


@pytest.mark.parametrize(
    ("column", "sign"),
    [
        *((column, MINUS) for column in ("D/C D", "CreditDebet D", "Sens D", "Direction DR", "Direction S")),
        *((column, MINUS) for column in ("Direction D C", "Direction D A", "Cargo/Abono C")),
        *((column, PLUS) for column in ("Direction C", "Deposit/Withdrawal D", "Signo C D")),
    ],
)
def test_a_letter_that_its_heading_or_another_value_explains_is_not_asked_about(column, sign):
    file, described = statement(*column.split())
    columns = guessed(described)
    assert (read(file, described, columns).signs[0], direction_question(described, columns)) == (sign, "")


def test_a_dash_in_a_column_of_debit_amounts_is_no_debit():
    file, described = statement("Debit", "-", "-")
    assert list(read(file, described, Columns(key=1, amount=3, side=2)).signs) == [NO_AMOUNT, NO_AMOUNT]


def test_a_mapping_without_an_answer_is_stored_as_earlier_releases_read_it():
    assert Columns(key=0, not_sides=[2]).stored.keys() - Columns(key=0).stored.keys() == {"not_sides"}
