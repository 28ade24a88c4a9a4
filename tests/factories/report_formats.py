"""Providers' reports as workbooks and as bank statements, written byte by byte so that a test can damage them."""

import datetime
import io
import itertools
import zipfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import IO, Any
from xml.sax.saxutils import escape, quoteattr

TRANSITIONAL = (
    "http://schemas.openxmlformats.org/spreadsheetml/2006/main",
    "http://schemas.openxmlformats.org/officeDocument/2006/relationships",
)
STRICT = ("http://purl.oclc.org/ooxml/spreadsheetml/main", "http://purl.oclc.org/ooxml/officeDocument/relationships")
_PACKAGE = "http://schemas.openxmlformats.org/package/2006"
_DECLARATION = '<?xml version="1.0" encoding="UTF-8" standalone="yes"?>\n'


def zipped(members: Mapping[str, str | bytes]) -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in members.items():
            archive.writestr(name, content)
    return file.getvalue()


def write_workbook(
    file: IO[bytes],
    sheets: Mapping[str, Iterable[Sequence[Any] | str]],
    *,
    namespaces: tuple[str, str] = TRANSITIONAL,
    properties: str = "",
) -> None:
    """Write as Excel does, with shared strings. A row that is a text is XML, and is written as it is."""
    main, related = namespaces
    strings: dict[str, int] = {}
    numbers = range(1, len(sheets) + 1)
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:

        def write(name: str, *parts: Iterable[str]) -> None:
            with archive.open(name, "w") as member:
                for some in itertools.batched(itertools.chain([_DECLARATION], *parts), 100):
                    member.write("".join(some).encode())

        def relationships(*targets: tuple[str, str]) -> Iterator[str]:
            yield f'<Relationships xmlns="{_PACKAGE}/relationships">'
            for number, (kind, target) in enumerate(targets, start=1):
                yield f'<Relationship Id="rId{number}" Type="{related}/{kind}" Target="{target}"/>'
            yield "</Relationships>"

        write("[Content_Types].xml", [f'<Types xmlns="{_PACKAGE}/content-types"/>'])
        write("_rels/.rels", relationships(("officeDocument", "xl/workbook.xml")))
        write(
            "xl/workbook.xml",
            [f'<workbook xmlns="{main}" xmlns:r="{related}"><workbookPr {properties}/><sheets>'],
            [f'<sheet name={quoteattr(name)} sheetId="{n}" r:id="rId{n}"/>' for n, name in enumerate(sheets, start=1)],
            ["</sheets></workbook>"],
        )
        targets = [("worksheet", f"worksheets/sheet{n}.xml") for n in numbers]
        write(
            "xl/_rels/workbook.xml.rels",
            relationships(*targets, ("styles", "styles.xml"), ("sharedStrings", "sharedStrings.xml")),
        )
        styles = '<cellXfs count="2"><xf numFmtId="0"/><xf numFmtId="22"/></cellXfs>'
        write("xl/styles.xml", [f'<styleSheet xmlns="{main}">{styles}</styleSheet>'])
        for n, rows in zip(numbers, sheets.values(), strict=True):
            lines = (_row(number, row, strings) for number, row in enumerate(rows, start=1))
            write(
                f"xl/worksheets/sheet{n}.xml",
                [f'<worksheet xmlns="{main}"><sheetData>'],
                lines,
                ["</sheetData></worksheet>"],
            )
        texts = (f"<si><t>{escape(text)}</t></si>" for text in strings)
        count = f'count="{len(strings)}" uniqueCount="{len(strings)}"'
        write("xl/sharedStrings.xml", [f'<sst xmlns="{main}" {count}>'], texts, ["</sst>"])


def workbook(sheets: Mapping[str, Iterable[Sequence[Any] | str]], **options: Any) -> bytes:
    file = io.BytesIO()
    write_workbook(file, sheets, **options)
    return file.getvalue()


def _row(number: int, values: Sequence[Any] | str, strings: dict[str, int]) -> str:
    if isinstance(values, str):
        return values
    cells = []
    for column, value in enumerate(values):
        place = f"{chr(64 + column // 26) if column > 25 else ''}{chr(65 + column % 26)}{number}"
        if isinstance(value, str):
            cells.append(f'<c r="{place}" t="s"><v>{strings.setdefault(value, len(strings))}</v></c>')
        elif isinstance(value, datetime.datetime):
            days = (value.replace(tzinfo=None) - datetime.datetime(1899, 12, 30)) / datetime.timedelta(days=1)  # noqa: DTZ001
            cells.append(f'<c r="{place}" s="1"><v>{days}</v></c>')
        elif value is not None:
            cells.append(f'<c r="{place}"><v>{value}</v></c>')
    return f'<row r="{number}">{"".join(cells)}</row>'


def transaction(end_to_end_id: str, more: str = "") -> str:
    return f"<TxDtls><Refs><EndToEndId>{escape(end_to_end_id)}</EndToEndId></Refs>{more}</TxDtls>"


def iso_code(family: str, sub_family: str) -> str:
    codes = f"<Cd>PMNT</Cd><Fmly><Cd>{family}</Cd><SubFmlyCd>{sub_family}</SubFmlyCd></Fmly>"
    return f"<BkTxCd><Domn>{codes}</Domn></BkTxCd>"


def own_code(code: str) -> str:
    return f"<BkTxCd><Prtry><Cd>{code}</Cd><Issr>DK</Issr></Prtry></BkTxCd>"


def entry(
    *transactions: str,
    amount: str = "18.40",
    direction: str = "DBIT",
    status: str = "BOOK",
    day: str = "2026-05-11",
    more: str = "",
) -> str:
    details = f"<NtryDtls>{''.join(transactions)}</NtryDtls>" if transactions else ""
    return (
        f'<Ntry><Amt Ccy="EUR">{amount}</Amt><CdtDbtInd>{direction}</CdtDbtInd><Sts>{status}</Sts>'
        f"<BookgDt><Dt>{day}</Dt></BookgDt>{more}{details}</Ntry>"
    )


def statement(*entries: str, version: str = "053.001.02", header: str = "", summary: str = "") -> bytes:
    """A camt file. Its first entry is in line 3, and each further one in the next line."""
    message, part = {
        "052": ("BkToCstmrAcctRpt", "Rpt"),
        "053": ("BkToCstmrStmt", "Stmt"),
        "054": ("BkToCstmrDbtCdtNtfctn", "Ntfctn"),
    }[version[:3]]
    balance = '<Bal><Amt Ccy="EUR">999.00</Amt><CdtDbtInd>CRDT</CdtDbtInd><Dt><Dt>2026-05-01</Dt></Dt></Bal>'
    start = (
        f'{_DECLARATION}<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.{version}"><{message}>'
        f"<GrpHdr><MsgId>M-1</MsgId>{header}</GrpHdr><{part}><Id>S-1</Id>{balance}{summary}"
    )
    return "\n".join([start, *entries, f"</{part}></{message}></Document>\n"]).encode()
