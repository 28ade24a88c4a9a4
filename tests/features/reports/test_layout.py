"""Titles, totals and notes are skipped, and each payment becomes a row, or the file is refused."""

import io
import random

import pytest

from fencewatch.workitems.features.reports import layout
from fencewatch.workitems.features.reports.provider_file import BadFile, describe, open_table
from fencewatch.workitems.features.reports.table import Notes, Row

HEAD = "created,reference,payee,amount,currency,status"
LINES = [
    "2026-05-04T08:15:00Z,po_1Kq83ZtB,Rosa Marin,40.10,EUR,paid",
    "2026-05-04T09:30:00Z,po_7Hc20LmX,Total,1250.00,EUR,failed",
    "2026-05-05T17:45:00Z,po_4Ds91RwQ,Ole Brandt,7.99,EUR,paid",
]
A, B, C = LINES
BODY = "\n".join(LINES)
CLEAN = f"{HEAD}\n{BODY}\n"
ROWS = [line.split(",") for line in LINES]


def read(text: str) -> tuple[list[str], list[Row], Notes]:
    table = open_table(io.BytesIO(text.encode()))
    return list(table.headings), list(table.rows), table.notes


def each(form: str, text: str = CLEAN) -> str:
    return "".join(form.format(line) + "\n" for line in text.splitlines())


def padded(text: str, width: int = 6) -> str:
    """As a spreadsheet saves it."""
    return "".join(line + "," * (width - 1 - line.count(",")) + "\n" for line in text.splitlines())


TITLES = {
    "a title": "Payouts in May",
    "a title with commas": "Payouts, refunds, and fees",
    "pairs": "Account,Main\nMerchant ID,acct_20391845\nPeriod,2026-05-01,2026-05-31\nBalance,2026-05-31,310.00",
    "pairs side by side": "Bank code:,12030000,,Date:,2026-06-01\nAccount:,4711,,Time:,10:00:00",
    "many pairs": "\n".join(f"Setting {number},on" for number in range(120)),
    "an account": "DE02120300000000202051,Business account",
    "comments": "# exported 2026-06-01\n# columns: created, reference, amount",
    "balances": "Description,,Summary\nBeginning balance as of 05/01/2026,,100.00\nTotal debits,,-30.00",
    "a wide summary": "Account name,Currency,From date,To date,Opening balance,Closing balance,Total fee amount\n"
    "Main,EUR,2026-05-01,2026-05-31,100.00,70.00,1.00",
    "groups of headings": "Payment,,,Money",
}
FOOTERS = {
    "a total": "Total,,,1298.09,EUR",
    "a total with a time": "2026-06-01T10:00:00Z,Total,,1298.09,EUR",
    "a total beside the amount": ",,Grand total:,1298.09",
    "a total that fills each column": "Total,3 payments,all,1298.09,EUR,all",
    "a total without a label": ",,,1298.09,EUR",
    "totals in other languages": "Summe,,,1.00\nSous-total EUR,,,1.00\nTotaal,,,1.00\nИтого,,,1.00\n合計,,,1",
    "balances with a date": "2026-05-01,,Anfangssaldo,100.00,EUR\n2026-05-31,,Closing balance,70.00,EUR",
    "notes": "End of report\nGenerated on 2026-06-01 10:00 by Rosa\nAmounts are subject to the terms of your contract.",
    "pairs": "Records,3\nExported at,2026-06-01T10:00:00Z\nPage 1 of 1",
    "a comment and a rule": "# the end\n----------",
    "a summary": "Currency,Count,Total\nEUR,3,1298.09",
}
SAVED = {
    "CRLF": CLEAN.replace("\n", "\r\n"),
    "CR": CLEAN.replace("\n", "\r"),
    "no last line end": CLEAN.rstrip(),
    "Ctrl-Z": CLEAN + "\x1a",
    "sep": "sep=;\n" + CLEAN.replace(",", ";"),
    "sep in quotation marks after a mark": '\ufeff"sep=,"\n' + CLEAN,
    "sep of another sign": "sep=^\n" + CLEAN.replace(",", "^"),
    "empty lines": f"\n\n{HEAD}\n\n{A}\n,,,,,\n \n{B}\n{C}\n,,\n\n",
    "empty columns on the left": each(",,{}"),
    "trailing separators": each("{},,"),
    "trailing separators of headings": f"{HEAD},\n{BODY}\n",
    "trailing separators of rows": f"{HEAD}\n" + each("{},", BODY),
    "trailing separators of one row": f"{HEAD}\n{A}\n{B},,\n{C}\n",
    "all columns of a sheet": each("{}" + "," * 16_378),
    "spaces": CLEAN.replace(",", " , "),
    "spaces before quotation marks": each('"{}"').replace(",", '", "'),
    "formulas": CLEAN.replace("po_7Hc20LmX", '="po_7Hc20LmX"').replace("po_4Ds91RwQ", '"=""po_4Ds91RwQ"""'),
    "apostrophes": CLEAN.replace("po_", "'po_"),
    "each line in one cell": each('"{}"'),
    "invisible characters": CLEAN.replace("reference", "\u200breference\u00a0"),
    "joined files": f"\ufeffPayouts\n{HEAD}\n{A}\n\ufeffPayouts\n{HEAD}\n{B}\n\ufeff{HEAD}\n{C}\n",
    "units": f"{HEAD}\n(UTC),,,EUR,,\n{BODY}\n",
    "a fence of Markdown": f"```csv\n{CLEAN}```\n",
    "spaces within quotation marks": CLEAN.replace("failed", '" failed"').replace("7.99", "7.99\u00a0"),
    "subtotals": f"{HEAD}\n{A}\nSubtotal,,,40.10,,\n{B}\n{C}\nSubtotal 2026-05-05,,,1257.99,,\n",
}
for name, title in TITLES.items():
    SAVED[f"above: {name}"] = f"{title}\n\n{CLEAN}"
    SAVED[f"above, padded: {name}"] = padded(f"{title}\n{CLEAN}", 7)
for name, footer in FOOTERS.items():
    SAVED[f"below: {name}"] = f"{CLEAN}{footer}"
    SAVED[f"below, padded: {name}"] = padded(f"{CLEAN}\n{footer}")


@pytest.mark.parametrize("name", SAVED)
def test_a_file_gives_the_same_table_however_it_was_saved(name: str) -> None:
    headings, rows, notes = read(SAVED[name])
    assert (headings, [fields for _, fields in rows], notes.partial) == (HEAD.split(","), ROWS, "")


def test_rows_and_skipped_lines_have_the_numbers_of_an_editor() -> None:
    two_lines = B.replace("Total", '"Hotel\nSonne"')
    _, rows, notes = read(f"Payouts\n\n{HEAD}\n{A}\n{two_lines}\n{HEAD}\n{C}\nTotal,,,1298.09,,\nEnd of report\n")
    assert [number for number, _ in rows] == [4, 5, 8]
    assert notes.skipped == [(1, "a title"), (7, "the headings again"), (9, "a total"), (10, "a note")]


@pytest.mark.parametrize(
    "line",
    [
        "2026-05-06T10:00:00Z,,Total,60.00,EUR,paid",
        "2026-05-06T10:00:00Z,,Total,60.00,EUR,",
        "2026-05-06T10:00:00Z,,Total Energies,60.00,,",
        "2026-05-06T10:00:00Z,Balance,Ole Brandt,60.00,EUR,",
        ",po_9Zz55AbC,Total,60.00,,",
        ",,Total,60.00,EUR,paid",
        "2026-05-06T10:00:00Z,po_9Zz55AbC,Closing balance,60.00,,",
        ",po_9Zz55AbC,,,,",
        ",short,,,,",
        "pending,,Ole Brandt,,,open",
        "pending,short,,,,",
        "pending,po_9Zz55AbC,,,,",
        "#########,po_9Zz55AbC,,60.00,EUR,paid",
        "2026-05-06T10:00:00Z,,,60.00,,",
        '2026-05-06T10:00:00Z,po_9Zz55AbC,Screens 24" Ltd,60.00,EUR,paid',
    ],
)
def test_a_line_that_may_be_a_payment_is_a_row(line: str) -> None:
    for text in (f"{CLEAN}{line}\n", f"{HEAD}\n{line}\n{BODY}\n"):
        _, rows, notes = read(text)
        assert line.split(",") in [fields for _, fields in rows]
        assert (len(rows), notes.skipped) == (4, [])


@pytest.mark.parametrize(
    ("text", "headings", "keys"),
    [
        ("Order,Total\n#1001,5.00\n#1002,6.00\n", ["Order", "Total"], ["#1001", "#1002"]),
        ("#,Date\n1,2026-05-04\n2,2026-05-05\n", ["#", "Date"], ["1", "2"]),
        (",key,status\n0,a,paid\n1,b,paid\n", ["", "key", "status"], ["0", "1"]),
        ("key\nop-1\nop-2\n", ["key"], ["op-1", "op-2"]),
        ("Paid in May\nkey\npo_1Kq83ZtB\n", ["key"], ["po_1Kq83ZtB"]),
        ("Account,Main\nkey,status\na,paid\nb,paid\n", ["key", "status"], ["a", "b"]),
        ("Tunnus,Tila\nRef-1,ok\nRef-2,ok\n", ["Tunnus", "Tila"], ["Ref-1", "Ref-2"]),
        (
            "id,address_line1,iso20022_code,date\na,b,c,2026-05-04\n",
            ["id", "address_line1", "iso20022_code", "date"],
            ["a"],
        ),
        ("Datum;Betrag\n04.05.26;1,00\n05.05.26;2,00\n", ["Datum", "Betrag"], ["04.05.26", "05.05.26"]),
        ("id,tags\na,b|c|d|e|f|g\nh,i|j|k|l|m|n\n", ["id", "tags"], ["a", "h"]),
    ],
)
def test_small_and_unusual_tables_keep_each_row(text: str, headings: list[str], keys: list[str]) -> None:
    found, rows, _ = read(text)
    assert (found, [fields[0] for _, fields in rows]) == (headings, keys)


def test_a_payment_below_a_summary_is_a_row() -> None:
    _, rows, notes = read(
        f"{CLEAN}Currency,Count,Total\nEUR,3,1298.09\n2026-05-06T10:00:00Z,,Ole Brandt,6.00,EUR,paid\n"
    )
    assert ([number for number, _ in rows], [number for number, _ in notes.skipped]) == ([2, 3, 4, 7], [5, 6])


@pytest.mark.parametrize(
    ("text", "first", "numbers"),
    [
        (
            (
                ';\n"Umsätze Konto";"Zeitraum: 10 Tage";\n"Neuer Kontostand";"80,00 EUR";\n\n'
                '"Buchungstag";"Valuta";"Vorgang";"Umsatz in EUR";\n"offen";"--";"Lastschrift";"-5,00";\n'
                '"04.05.2026";"04.05.2026";"Überweisung";"-20,00";\n\n"Alter Kontostand";"100,00 EUR";\n'
            ),
            "Buchungstag",
            [6, 7],
        ),
        (
            (
                "Landbank eG\n\nBLZ:;12030000;;Datum:;06.05.2026\nKonto:;47110815;;Uhrzeit:;10:00:00\n\n"
                'Buchungstag;Empfänger;Verwendungszweck;Währung;Umsatz; \n04.05.2026;Ole Brandt;"Überweisung\nMiete; Mai";EUR;12;S\n'
                ";;;;;\n01.05.2026;;Anfangssaldo;EUR;1.000,00;H\n06.05.2026;;Endsaldo;EUR;988,00;H\n"
            ),
            "Buchungstag",
            [7],
        ),
        (
            (
                "Umsätze;Erstellt am: 06.05.2026 10:00\n;Stand: aktuell\n\nIBAN;DE02 1203 0000 0000 2020 51\nSaldo;80,00;EUR\n\n"
                "Vorgemerkte Umsätze fehlen, auch wenn Sie sie sehen.\n\nBuchung;Empfänger;Saldo;Währung;Betrag;Währung\n"
                "04.05.2026;Total;80,00;EUR;-20,00;EUR\n"
            ),
            "Buchung",
            [10],
        ),
        (
            (
                'Description,,Summary Amt.\nBeginning balance as of 05/01/2026,,"1,000.00"\nTotal debits,,"-20.00"\n\n'
                'Date,Description,Amount,Running Bal.\n05/01/2026,Beginning balance as of 05/01/2026,,"1,000.00"\n'
                '05/04/2026,Transfer to Ole,-20.00,"980.00"\n'
            ),
            "Date",
            [7],
        ),
        (
            (
                "#Klient;\nOLE BRANDT;\n\n#Saldo początkowe;100,00 PLN;\n\n#Data operacji;#Opis;#Kwota;#Saldo;\n"
                "2026-05-04;PRZELEW;-20,00;80,00;\n\n;;#Saldo końcowe;80,00 PLN;\n"
            ),
            "#Data operacji",
            [7],
        ),
        (
            (
                "Account,Psp Reference,Creation Date,Type,Net Debit,Net Credit,Reserved4\n"
                "Shop,8815000000000001,2026-05-04 08:00:00,Settled,,4.00,\nShop,,2026-05-05 04:00:00,Fee,1.00,,\n"
                "Shop,,2026-05-05 04:00:00,Balancetransfer,3.00,,\n"
            ),
            "Account",
            [2, 3, 4],
        ),
    ],
    ids=["pending lines", "balances below", "a running balance", "balances above", "headings with #", "fees"],
)
def test_statements_of_banks_are_read(text: str, first: str, numbers: list[int]) -> None:
    headings, rows, _ = read(text)
    assert (headings[0], [number for number, _ in rows]) == (first, numbers)


def test_rows_may_lack_their_empty_last_fields() -> None:
    _, rows, _ = read(f"{HEAD},reason\n{A}\n{B},closed\n{C}\n")
    assert [fields[-2:] for _, fields in rows] == [["paid", ""], ["failed", "closed"], ["paid", ""]]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (BODY, "Line 1 has values, but no headings"),
        (f"Payouts\n{BODY}\n", "Line 2 has values, but no headings"),
        (padded(f"Payouts,May\n{BODY}\n"), "Line 2 has values, but no headings"),
        (f"{BODY}\nEnd of report\n", "Line 1 "),
        ("op-1,paid\nop-2,failed\n", "Line 1 has values, but no headings"),
        ("alpha,paid\nbeta,paid\n", "Line 1 has values, but no headings"),
        ("po_1Kq83ZtB\npo_7Hc20LmX\n", "Line 1 has values, but no headings"),
        (f"{A}\n{CLEAN}", "Line 1 looks like a payment, but it is above the headings in line 2"),
        (f"Day,Text,Sum\n2026-05-03,Rent,5.00\n\n{CLEAN}", "Line 2 looks like a payment"),
        (f"Day,Text,Sum\n2026-05-03,Rent,5\n\n{CLEAN}", "Line 2 looks like a payment"),
        (f"Name,Key,Status\nOle,po_9Zz55AbC,paid\n\n{CLEAN}", "Line 2 looks like a payment"),
        (f"Day,Text,Amount,Balance\n2026-05-03,Rent,5.00,9.00\n\n{CLEAN}", "Line 2 looks like a payment"),
        (f"{CLEAN}\nDate,Reference,Amount\n2026-05-03,po_9Zz55AbC,5.00\n", "Line 6 has other headings"),
        (f"{CLEAN}reference,created,payee,amount,currency,status\n", "Line 5 has other headings"),
        (CLEAN.replace("Rosa Marin", "Marin, Rosa"), "Line 2 has 7 fields, but the headings have 6"),
        (f"{HEAD},reason\n{A},\n{B},\n" + C.replace("Ole ", "Ole,") + ",\n", "Line 4 has 8 fields"),
        (CLEAN.replace("Ole Brandt,", ""), "Line 4 has 5 fields"),
        (CLEAN.replace("Rosa Marin", "Rosa\nMarin"), "Line 2 has 3 fields"),
        (f"{HEAD},\n{A},\n{B},check\n{C},\n", "Line 3 has a text in a column without a heading"),
        (CLEAN.replace("Rosa", '"Rosa').replace("Total", '"Total'), "Line 2: a quotation mark is opened"),
        (CLEAN.rstrip().removesuffix(",paid"), "Line 4 is cut off"),
        ("payee,day,amount\nOle Brandt,2026-05-04,1.00\nRosa Ma", "Line 3 is cut off"),
    ],
    ids=lambda value: value if value.startswith("Line") else "",
)
def test_a_line_that_does_not_fit_is_refused(text: str, message: str) -> None:
    with pytest.raises(BadFile, match=message):
        read(text)


@pytest.mark.parametrize("form", ["{}", '"{}"'])
def test_a_file_that_is_cut_within_a_line_is_never_taken_for_whole(form: str) -> None:
    whole = each(form).replace(",", form.format(",") if form != "{}" else ",").rstrip()
    for end in range(whole.rindex("\n") + 2, len(whole)):
        try:
            said = read(whole[:end])[2].partial
        except BadFile as refused:
            said = str(refused)
        assert "line 4" in said.lower(), whole[:end]


@pytest.mark.parametrize(
    ("text", "partial"),
    [
        (f"Payouts,Page 1 of 2\n{CLEAN}", "the export has 2 pages, but it has 1 of them"),
        (f"{CLEAN}Seite 2 von 3\n", "the export has 3 pages"),
        (f"{CLEAN}Page 1/2\n{CLEAN}Page 2/2\n", ""),
        (f'"Showing 1-3 of 1,200 results"\n{CLEAN}', "the export has 1,200 lines, but it has 3"),
        (f"{CLEAN}Records,4\n", "the export has 4 lines, but it has 3"),
        (f"{CLEAN}This export was truncated.\n", "Line 5 says that the export has more lines"),
        (f"{CLEAN}Continued on next page\n", "Line 5 says that the export has more lines"),
        (f"{CLEAN}Continued on next page\n{CLEAN}", ""),
        (f"Export file 05/2026\n{CLEAN}", ""),
    ],
    ids=range(9),
)
def test_a_file_may_say_that_it_is_a_part(text: str, partial: str) -> None:
    said = read(text)[2].partial
    assert partial in said
    assert bool(said) == bool(partial)


def test_the_rows_of_a_sheet_may_have_any_length() -> None:
    cells = [
        ["Payouts"],
        [],
        ["", "key", "amount", "note"],
        ["", "op-1"],
        ["", "op-2", "2.50", "late"],
        ["", "Total", "2.50"],
    ]
    table = layout.table_of((row for row in enumerate(cells, start=1) if row[1]), format="xlsx")
    assert list(table.rows) == [(4, ["op-1", "", ""]), (5, ["op-2", "2.50", "late"])]


def test_the_values_of_a_status_come_from_rows_only() -> None:
    described = describe(io.BytesIO(f"{CLEAN}{CLEAN}Total,,,1.00,EUR,all\n".encode()))
    assert (described.values[5], described.lines, described.skipped_count) == (["failed", "paid"], 6, 2)


def test_no_payment_is_lost_among_other_lines() -> None:
    others = [line for text in (*TITLES.values(), *FOOTERS.values(), HEAD) for line in text.splitlines()[:4]]
    chance, times_read = random.Random(1), 0
    for _ in range(200):
        lines = [*LINES, *chance.sample(others, 3)]
        chance.shuffle(lines)
        lines.insert(chance.choice([0, 0, 1, 2]), HEAD)
        text = "\n".join(lines) + "\n"
        try:
            rows = [fields for _, fields in read(padded(text) if chance.random() < 0.5 else text)[1]]
        except BadFile:
            continue
        times_read += 1
        assert all(row in [fields[:6] for fields in rows] for row in ROWS), text
    assert times_read > 50


SECTION = '"SH",2026/05/04 00:00:00 +0000,"M1"\n"CH","Transaction ID","Date","Amount","Note"\n{}"SF","EUR",900,0,{n}\n"SC",{n}\n'
ONE, TWO = '"SB","8AB12",2026/05/04 08:00:00 +0000,400,""\n', '"SB","9CD34",2026/05/04 09:00:00 +0000,500,"x"\n'
BEGIN, END = '"RH",2026/05/05 04:00:00 +0000,"A","M1",011,\n"FH",01\n', '"RF","EUR",900,0,2\n"RC",2\n"FF",2\n'
TYPED = BEGIN + SECTION.format(ONE + TWO, n=2) + END


@pytest.mark.parametrize(
    "text",
    [
        TYPED,
        TYPED.replace(",", "\t"),
        f"sep=,\nAccount,Main\n{TYPED}Total,,,900\n",
        padded(TYPED.replace('"', "").replace("FH,01", "FH,1"), 8),
        BEGIN + SECTION.format(ONE, n=1) + SECTION.format(TWO, n=1) + END,
        TYPED.replace(TWO, f'"FF",1\n"FH",02\n{TWO}').replace('"FF",2', '"FF",1'),
    ],
    ids=["plain", "tabs", "with a title", "saved again", "two sections", "two files joined"],
)
def test_record_types_tell_headings_and_rows(text: str) -> None:
    headings, rows, notes = read(text)
    assert headings == ["Transaction ID", "Date", "Amount", "Note"]
    assert ([fields[::2] for _, fields in rows], notes.partial) == ([["8AB12", "400"], ["9CD34", "500"]], "")


@pytest.mark.parametrize(
    ("text", "partial"),
    [
        (TYPED.replace(TWO, ""), "differs from the 1 lines"),
        (TYPED[: TYPED.index(TWO)], "lacks the report's last lines"),
        (TYPED[: TYPED.index(TWO)] + '"FF",1\n', "lacks the report's last lines"),
        ('"FH",02\n' + SECTION.format(ONE + TWO, n=2) + END, "a later part"),
    ],
    ids=["a line is missing", "no end", "the first of two files", "the second of two files"],
)
def test_record_types_reveal_a_part(text: str, partial: str) -> None:
    assert partial in read(text)[2].partial


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f'"FH",02\n{ONE}{TWO}{END}', "no line CH with the headings"),
        (TYPED.replace(TWO, TWO.replace("SB", "XY")), "Line 6 has no known record type"),
        (TYPED + SECTION.replace("Note", "Fee").format(ONE, n=1), "Line 13 has other headings"),
        (TYPED[: TYPED.index(',"x"')], "Line 6 is cut off"),
        (TYPED.replace("2026/05/04 08:00:00 +0000,", ""), "Line 5 has 4 fields, but the headings have 5"),
    ],
    ids=range(5),
)
def test_record_types_that_do_not_fit_are_refused(text: str, message: str) -> None:
    with pytest.raises(BadFile, match=message):
        read(text)
