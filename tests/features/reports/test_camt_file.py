"""Bank statements in ISO 20022, and the XML files that people take for one."""

import io
import re

import pytest

from fencewatch.workitems.features.reports import camt_file, charsets
from fencewatch.workitems.features.reports.provider_file import MAX_VALUE_CHARS, MAX_VALUES
from fencewatch.workitems.features.reports.table import BadFile, Table
from tests.factories.report_formats import entry, iso_code, own_code, statement, transaction

PAID = entry(transaction("PO-31"))
ROW = ["2026-05-11", "PO-31", "", "", "", "", "", "18.40", "EUR", "DBIT", "BOOK", "no code", *[""] * 11]


def opened(content: bytes, encoding: str = "utf-8") -> Table:
    return camt_file.table_of(io.BytesIO(content), encoding)


def columns(content: bytes, *headings: str) -> list[tuple[str, ...]]:
    table = opened(content)
    return [tuple(row[table.headings.index(heading)] for heading in headings) for _, row in table.rows]


def partial(content: bytes) -> str:
    table = opened(content)
    list(table.rows)
    return table.notes.partial


@pytest.mark.parametrize(
    ("version", "status"),
    [("053.001.02", "BOOK"), ("053.001.13", "<Cd>BOOK</Cd>"), ("052.001.08", "<Cd>BOOK</Cd>"), ("054.001.04", "BOOK")],
)
def test_each_version_gives_the_same_row(version: str, status: str) -> None:
    table = opened(statement(entry(transaction("PO-31"), status=status), version=version))
    assert (table.format, list(table.rows), table.notes.partial) == (f"camt.{version[:3]}", [(3, ROW)], "")


def test_a_statement_is_read_however_it_was_saved() -> None:
    text = statement(PAID).decode()
    body = text.partition("\n")[2]
    for saved, encoding in [
        (text, "utf-16"),
        (f"\ufeff\n  {text}".replace("\n", "\r\n"), "utf-8"),
        (text.replace("><", ">\n  <").replace("PO-31", "\n <![CDATA[PO]]>&#45;<!-- -->31 "), "utf-8"),
        (re.sub(r"<(/?)(?=\w)", r"<\1c:", text).replace("xmlns", "xmlns:c"), "utf-8"),
        (re.sub(r' xmlns="[^"]*"', "", text), "utf-8"),
        (f"<Envelope><AppHdr><Fr>Bank</Fr></AppHdr>{body}</Envelope>", "utf-8"),
        (text.replace("UTF-8", "ISO-8859-1").replace("M-1", "März"), "cp1252"),
    ]:
        assert [row for _, row in opened(saved.encode(encoding), encoding).rows] == [ROW]


def test_each_reference_has_its_column() -> None:
    details = (
        "<TxDtls><Refs><AcctSvcrRef>B-2</AcctSvcrRef><InstrId>I-1</InstrId><EndToEndId>NOTPROVIDED</EndToEndId>"
        '<TxId>T-1</TxId></Refs><Chrgs><Amt Ccy="CHF">0.20</Amt><CdtDbtInd>CRDT</CdtDbtInd></Chrgs>'
        "<RmtInf><Ustrd>Rent</Ustrd><Ustrd>May</Ustrd><Strd><CdtrRefInf><Ref>RF18</Ref></CdtrRefInf></Strd></RmtInf>"
        "</TxDtls>"
    )
    ((_, row),) = opened(statement(entry(details, more="<AcctSvcrRef>B-1</AcctSvcrRef>"))).rows
    assert row[1:10] == ["", "I-1", "T-1", "B-2", "RF18", "Rent May", "18.40", "EUR", "DBIT"]


def test_every_member_of_the_references_has_a_column() -> None:
    names = [
        "MsgId",
        "AcctSvcrRef",
        "PmtInfId",
        "InstrId",
        "EndToEndId",
        "UETR",
        "TxId",
        "MndtId",
        "ChqNb",
        "ClrSysRef",
        "AcctOwnrTxId",
        "AcctSvcrTxId",
        "MktInfrstrctrTxId",
        "PrcgId",
    ]
    own = "".join(f"<Prtry><Tp>kind</Tp><Ref>{text}</Ref></Prtry>" for text in "ab")
    details = f"<TxDtls><Refs>{''.join(f'<{name}>{name}</{name}>' for name in names)}{own}</Refs></TxDtls>"
    (references,) = columns(statement(entry(details)), *camt_file.REFERENCES)
    assert sorted(filter(None, references)) == sorted([*names, "a b"])


def test_each_transaction_of_a_batch_has_its_own_amount_and_never_the_sum() -> None:
    batch = entry(
        transaction("a", '<Amt Ccy="EUR">1.00</Amt><CdtDbtInd>CRDT</CdtDbtInd>'),
        transaction("b", '<AmtDtls><TxAmt><Amt Ccy="USD">2.00</Amt></TxAmt></AmtDtls>'),
        transaction("c"),
    )
    assert columns(statement(batch, entry()), "End-to-end id", "Amount", "Currency", "Debit or credit") == [
        ("a", "1.00", "EUR", "CRDT"),
        ("b", "2.00", "USD", "DBIT"),
        ("c", "", "", "DBIT"),
        ("", "18.40", "EUR", "DBIT"),
    ]
    assert [number for number, _ in opened(statement(batch)).rows] == [3, 4, 5]


@pytest.mark.parametrize("size", [1, 7, 100, 100_000])
def test_the_rows_do_not_depend_on_where_the_parts_of_the_file_end(monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    monkeypatch.setattr(charsets, "PART_BYTES", size)
    batch = entry("<Btch><NbOfTxs>3</NbOfTxs></Btch>", *(f"\n\n{transaction(key)}" for key in ("ä", "b", "c")))
    summary = "<TxsSummry><TtlNtries><NbOfNtries>13</NbOfNtries></TtlNtries></TxsSummry>"
    table = opened(statement(PAID, batch, "", entry(), summary=summary))
    assert [(number, row[1]) for number, row in table.rows] == [(3, "PO-31"), (6, "ä"), (8, "b"), (10, "c"), (12, "")]
    assert table.notes.partial == "The statement's summary counts 13 entries, but it has 3."


def test_a_pending_entry_has_its_value_date() -> None:
    pending = entry(status="PDNG").replace("BookgDt", "ValDt")
    assert columns(statement(pending), "Booking date", "Status") == [("2026-05-11", "PDNG")]


@pytest.mark.parametrize(
    ("of_entry", "of_transaction", "kind"),
    [
        ("<RvslInd>false</RvslInd>" + iso_code("ICDT", "ESCT"), "", "payment"),
        ("<RvslInd>true</RvslInd>", "", "reversal"),
        ("", "<RtrInf><Rsn><Cd>AC04</Cd></Rsn></RtrInf>", "return"),
        (iso_code("ICDT", "RRTN"), "", "return"),
        (iso_code("ICDT", "ESDD"), iso_code("ICDT", "UPDD"), "return"),
        (iso_code("ICDT", "CHRG"), "", "fee"),
    ],
)
def test_returns_reversals_and_fees_are_no_payments(of_entry: str, of_transaction: str, kind: str) -> None:
    content = statement(entry(transaction("a", of_transaction), more=of_entry), PAID)
    assert columns(content, "Type") == [(kind,), ("no code",)]


@pytest.mark.parametrize(
    ("direction", "code", "kind"),
    [
        ("DBIT", iso_code("ICDT", "ESCT"), "payment"),
        ("CRDT", iso_code("IDDT", "ESDD"), "payment"),
        ("DBIT", "", "no code"),
        ("CRDT", iso_code("ICDT", "OTHR"), "ICDT/OTHR"),
        ("DBIT", iso_code("IDDT", "OTHR"), "IDDT/OTHR"),
        ("CRDT", iso_code("RCDT", "ESCT"), "RCDT/ESCT"),
        ("CRDT", own_code("NRTI+159+00931"), "NRTI+159"),
        ("DBIT", own_code("NRTI+109"), "NRTI+109"),
        ("DBIT", own_code("payment"), "other code"),
        ("CRDT", "", "no code"),
    ],
)
def test_a_line_that_is_not_plainly_a_payment_has_its_code_as_its_type(direction: str, code: str, kind: str) -> None:
    assert columns(statement(entry(transaction("a"), direction=direction, more=code)), "Type") == [(kind,)]


def test_the_types_stay_few_enough_for_the_form() -> None:
    kinds = columns(statement(*(entry(more=own_code(f"{n}{'x' * 80}")) for n in range(200))), "Type")
    assert len(set(kinds)) < MAX_VALUES
    assert max(len(kind) for (kind,) in kinds) <= MAX_VALUE_CHARS


def test_a_statement_that_names_what_it_lacks_is_partial() -> None:
    page = "<{0}Pgntn><PgNb>{1}</PgNb><LastPgInd>{2}</LastPgInd></{0}Pgntn>".format
    summary = "<TxsSummry><TtlNtries><NbOfNtries>{}</NbOfNtries></TtlNtries></TxsSummry>".format
    batch = "<Btch><NbOfTxs>2</NbOfTxs></Btch>"
    assert not partial(statement(PAID, header=page("Msg", 1, "true"), summary=page("Stmt", 1, "true") + summary(1)))
    assert not partial(statement(PAID, "</Stmt><Stmt>", summary(2), PAID, PAID, summary=summary(1)))
    assert not partial(statement(entry(batch, transaction("a"), transaction("b"))))
    assert "one page of several" in partial(statement(PAID, header=page("Msg", 1, "false")))
    assert "one page of several" in partial(statement(PAID, summary=page("Stmt", 2, "true")))
    assert "counts 4 entries, but it has 1" in partial(statement(PAID, summary=summary(4)))
    assert "line 4 is a batch" in partial(statement(PAID, entry(batch)))
    assert "too long" in partial(statement(entry(transaction("a", f"<RmtInf>{'<Ustrd>abcd</Ustrd>' * 2100}</RmtInf>"))))


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b'<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pain.001.001.09"/>', "ISO 20022 message pain.001"),
        (b'<?xml version="1.0"?><Workbook xmlns="urn:schemas-microsoft-com:office:spreadsheet"/>', "Excel 2003"),
        (b"<!DOCTYPE html><html><p>Sign in", "HTML"),
        (b"<!doctype html><html><p>Sign in", "HTML"),
        (b"<html lang=en><br>", "HTML"),
        (b'<?xml version="1.0"?><?OFX VERSION="220"?><OFX/>', "OFX"),
        (b"<payments><payment/></payments>", "XML, but no bank statement"),
        (b'<!DOCTYPE Document [<!ENTITY a "aa">]><Document>&a;</Document>', "DTD"),
        pytest.param(statement(), "no entries", id="empty"),
        pytest.param(statement(PAID, "<Ntry>&</Ntry>"), "line 4, column 8", id="broken"),
        pytest.param(statement(PAID)[:-30], "broken in line 4", id="cut"),
        pytest.param(statement("<a>" * 60), "more than 50 levels", id="deep"),
        pytest.param(b"<!--" + b" " * 600_000 + b"--><!DOCTYPE a [<!ENTITY a 'a'>]><a>&a;</a>", "DTD", id="late DTD"),
        pytest.param(statement(entry(transaction("x" * 1_400_000))), "1,000,000 characters", id="text"),
        pytest.param(statement(f'<a b="{"x" * 1_400_000}"/>'), "1,000,000 characters", id="tag"),
        pytest.param(statement("".join(f"<a{n}/>" for n in range(5_001))), "5,000 different names", id="names"),
    ],
)
def test_other_and_broken_xml_is_refused_with_the_cause(content: bytes, why: str) -> None:
    with pytest.raises(BadFile, match=why):
        list(opened(content).rows)
