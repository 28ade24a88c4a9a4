"""The reader for ISO 20022 bank statements (camt.052, camt.053 and camt.054), with one row per transaction.

It need not know the file's schema version: where versions put an element at different XML paths, both are listed.
"""

import re
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import IO, Any
from xml.parsers import expat

from fencewatch.workitems.features.reports.camt_types import Types
from fencewatch.workitems.features.reports.charsets import text_parts
from fencewatch.workitems.features.reports.table import MAX_LINES, BadFile, Notes, Row, Table

FIRST_HEADINGS = (
    *("Booking date", "End-to-end id", "Instruction id", "Transaction id", "Bank's reference", "Creditor's reference"),
    *("Remittance information", "Amount", "Currency", "Debit or credit", "Status", "Type"),
)
"""The columns of earlier releases. They keep their places, because saved mappings name columns by number."""
_MORE_REFERENCES = {
    "MsgId": "Message id",
    "PmtInfId": "Payment information id",
    "UETR": "UETR",
    "MndtId": "Mandate id",
    "ChqNb": "Cheque number",
    "ClrSysRef": "Clearing system's reference",
    "AcctOwnrTxId": "Account owner's transaction id",
    "AcctSvcrTxId": "Bank's transaction id",
    "MktInfrstrctrTxId": "Market infrastructure's transaction id",
    "PrcgId": "Processing id",
    "Prtry/Ref": "Proprietary reference",
}
HEADINGS = (*FIRST_HEADINGS, *_MORE_REFERENCES.values())
REFERENCES = (*FIRST_HEADINGS[1:6], *_MORE_REFERENCES.values())
TYPE_COLUMN = HEADINGS.index("Type")
MAX_DEPTH = 50
MAX_NAMES = 5_000  # distinct element and attribute names, which the parser interns
MAX_TEXT_CHARS = 1_000_000  # per text, tag or comment
MAX_REPEATED_CHARS = 10_000  # total for an element that repeats within a transaction

_MESSAGES = {
    "BkToCstmrAcctRpt": ("camt.052", "Rpt"),
    "BkToCstmrStmt": ("camt.053", "Stmt"),
    "BkToCstmrDbtCdtNtfctn": ("camt.054", "Ntfctn"),
}
_OTHER_ROOTS = {"html": "a web page (HTML)", "ofx": "an OFX file", "workbook": "an Excel 2003 workbook (XML)"}
_HTML = re.compile(r"<(!doctype html|html|head|meta|body|table)\b", re.IGNORECASE)  # it need not be XML
_OF_BOTH = {
    "Amt": "amount",
    "CdtDbtInd": "direction",
    "BkTxCd/Domn/Fmly/Cd": "family",
    "BkTxCd/Domn/Fmly/SubFmlyCd": "sub-family",
    "BkTxCd/Prtry/Cd": "own code",
}
_OF_ENTRY = _OF_BOTH | {
    "BookgDt/Dt": "date",
    "BookgDt/DtTm": "date",
    "ValDt/Dt": "value date",
    "ValDt/DtTm": "value date",
    "Sts": "status",
    "Sts/Cd": "status",
    "Sts/Prtry": "status",
    "RvslInd": "reversal",
    "AcctSvcrRef": "bank",
    "AddtlNtryInf": "remittance",
    "NtryDtls/Btch/NbOfTxs": "batch",
}
_OF_TRANSACTION = _OF_BOTH | {
    "Refs/EndToEndId": "end to end",
    "Refs/InstrId": "instruction",
    "Refs/TxId": "transaction",
    "Refs/AcctSvcrRef": "bank",
    **{f"Refs/{path}": path for path in _MORE_REFERENCES},
    "AmtDtls/TxAmt/Amt": "booked amount",
    "AmtDtls/InstdAmt/Amt": "instructed amount",
    "RmtInf/Ustrd": "remittance",
    "RmtInf/Strd/AddtlRmtInf": "remittance",
    "RmtInf/Strd/CdtrRefInf/Ref": "creditor",
}
_AMOUNTS = ("amount", "booked amount", "instructed amount")
_CURRENCIES = {field: f"currency of {field}" for field in _AMOUNTS}
_AT_START = {"<entry>", "<transaction>", *_AMOUNTS}

type _Node = tuple[dict[str, _Node], str]
"""A node of the element tree: the children to read, and the field that the element fills."""

_IGNORED: _Node = ({}, "")


def table_of(file: IO[bytes], encoding: str) -> Table:
    """Read the transactions of all statements in a camt file. Raise BadFile for damaged or other XML."""
    reader = _Reader()
    rows = reader.rows(text_parts(file, encoding))
    first = list(islice(rows, 1))
    if not first:
        raise BadFile("The statement has no entries. Choose a longer period at the bank.")
    return Table(
        format=reader.format, headings=HEADINGS, rows=chain(first, rows), notes=reader.notes, encoding=encoding
    )


def _tree(part: str, namespace: str) -> _Node:
    """Build a tree of the XML paths to read in a camt bank statement. `part` is its main element, such as `Stmt`."""
    entry, transaction = f"{part}/Ntry", f"{part}/Ntry/NtryDtls/TxDtls"
    fields = {
        part: "<statement>",
        entry: "<entry>",
        transaction: "<transaction>",
        f"{transaction}/RtrInf": "<return>",
        f"{part}/TxsSummry/TtlNtries/NbOfNtries": "entries",
        **{f"{entry}/{path}": field for path, field in _OF_ENTRY.items()},
        **{f"{transaction}/{path}": field for path, field in _OF_TRANSACTION.items()},
    }
    for pagination in ("GrpHdr/MsgPgntn", f"{part}/{part}Pgntn"):
        fields |= {f"{pagination}/PgNb": "page", f"{pagination}/LastPgInd": "last page"}
    root: _Node = ({}, "")
    for path in fields:
        node, names = root, path.split("/")
        for depth, name in enumerate(names, start=1):
            node = node[0].setdefault(namespace + name, ({}, fields.get("/".join(names[:depth]), "")))
    return root


class _Reader:
    """A streaming parser for camt bank statements. It uses expat callbacks, three times as fast as an element tree."""

    def __init__(self) -> None:
        from defusedxml.ElementTree import DefusedXMLParser

        self.format, self.notes = "", Notes()
        self._types = Types()
        self._outside: _Node = ({}, "<outside>")
        self._open = [self._outside]
        self._texts: list[str] = []
        self._statement: dict[str, str] = {}
        self._entry: dict[str, str] = {}
        self._record = self._statement  # the record that receives the next field
        self._transactions: list[tuple[int, dict[str, str]]] = []
        self._rows: list[Row] = []
        self._entries = self._entry_line = self._number = self._lines_before = 0
        self._parser: Any = DefusedXMLParser(forbid_dtd=True).parser
        self._parser.DefaultHandlerExpand = self._parser.CommentHandler = None
        self._parser.ProcessingInstructionHandler = None
        self._parser.ordered_attributes = False
        self._parser.StartElementHandler, self._parser.EndElementHandler = self._start, self._end
        self._parser.CharacterDataHandler = self._texts.append

    def rows(self, parts: Iterator[str]) -> Iterator[Row]:
        from defusedxml import DTDForbidden

        size = 0
        try:
            for part in parts:
                text = part if size else part.lstrip("\ufeff \t\n")  # XML allows nothing before its declaration
                self._lines_before += part.count("\n", 0, len(part) - len(text))
                if not size and _HTML.match(text):
                    raise self._other(_OTHER_ROOTS["html"])
                size += len(text.encode())
                self._parser.Parse(text, False)
                self._check_sizes(size)
                yield from self._rows
                self._rows.clear()
            self._parser.Parse("", True)
            yield from self._rows
        except DTDForbidden as error:
            raise self._other(_OTHER_ROOTS.get(error.name.lower(), "XML with a document type (DTD)")) from None
        except expat.ExpatError as error:
            raise BadFile(
                f"The XML is broken in line {self._line():,}, column {error.offset + 1:,}:"
                f" {expat.ErrorString(error.code)}. Download the file again."
            ) from None
        if not self.format:
            raise self._other("XML, but no bank statement")

    def _line(self) -> int:
        return int(self._parser.CurrentLineNumber) + self._lines_before

    def _other(self, kind: str) -> BadFile:
        return BadFile(f"This is {kind}. Export the report as CSV, xlsx, JSON or camt.053, then send that file.")

    def _beyond(self, limit: str) -> BadFile:
        return BadFile(
            f"In line {self._line():,}, the XML has {limit}. No valid statement has that: download the file again."
        )

    def _check_sizes(self, size: int) -> None:
        if max(size - self._parser.CurrentByteIndex, sum(map(len, self._texts))) > MAX_TEXT_CHARS:
            raise self._beyond(f"a text or a tag of more than {MAX_TEXT_CHARS:,} characters")
        if len(self._parser.intern) > MAX_NAMES:
            raise self._beyond(f"more than {MAX_NAMES:,} different names")
        if len(self._transactions) > MAX_LINES:
            raise BadFile(f"The file has more than {MAX_LINES:,} transactions. Choose a shorter period at the bank.")

    def _start(self, name: str, attributes: dict[str, str]) -> None:
        opened = self._open
        self._texts.clear()
        node = opened[-1][0].get(name)
        if node is None:
            if len(opened) > MAX_DEPTH:
                raise self._beyond(f"more than {MAX_DEPTH} levels")
            node = self._envelope(name) if opened[-1] is self._outside else _IGNORED
        elif node[1] in _AT_START:
            self._begin(node[1], attributes)
        opened.append(node)

    def _begin(self, field: str, attributes: dict[str, str]) -> None:
        if field == "<entry>":
            self._record = self._entry = {}
            self._entry_line = self._line()
        elif field == "<transaction>":
            self._record = {}
            self._transactions.append((self._line(), self._record))
        else:
            self._record[_CURRENCIES[field]] = attributes.get("Ccy", "")

    def _envelope(self, name: str) -> _Node:
        """Handle an outer XML element of a camt bank statement, such as `Document`. Raise BadFile for other XML."""
        local = name.rpartition("}")[2]
        if local in _MESSAGES:
            self.format, part = _MESSAGES[local]
            return _tree(part, name.removesuffix(local))
        if len(self._open) == 1:
            message = re.search(r"\b(?!camt\.05[234])[a-z]{4}\.\d{3}\b", name) if local == "Document" else None
            if kind := f"an ISO 20022 message {message[0]} (XML)" if message else _OTHER_ROOTS.get(local.lower()):
                raise self._other(kind)
        return self._outside

    def _end(self, _: str) -> None:
        field = self._open.pop()[1]
        if not field:
            return
        if field[0] == "<":
            self._close(field)
        elif text := "".join(self._texts).strip():
            self._texts.clear()
            record = self._record
            if field not in record:
                record[field] = text
            elif len(record[field]) < MAX_REPEATED_CHARS:
                record[field] += f" {text}"
            else:
                self._partial(f"The texts of the entry in line {self._entry_line:,} are too long to be read whole.")

    def _close(self, what: str) -> None:
        if what == "<transaction>":
            self._record = self._entry
        elif what == "<entry>":
            self._close_entry()
        elif what == "<return>":
            self._record["returned"] = "true"
        elif what == "<statement>":
            self._close_statement()

    def _close_entry(self) -> None:
        entry, transactions = self._entry, self._transactions
        self._record, self._transactions = self._statement, []
        self._entries += 1
        is_short = "batch" in entry and _sum(entry["batch"]) > max(len(transactions), 1)
        if is_short:
            self._partial(f"The entry in line {self._entry_line:,} is a batch, but does not list all its payments.")
        is_alone = len(transactions) < 2 and not (is_short and transactions)
        for line, transaction in transactions or [(self._entry_line, {})]:
            self._number = max(line, self._number + 1)  # keeps numbers distinct in a file without line breaks
            self._rows.append((self._number, _fields(entry, transaction, self._types, is_alone=is_alone)))

    def _close_statement(self) -> None:
        statement = self._statement
        is_last = not {"false", "0"} & set(statement.get("last page", "").split())
        if not is_last or any(_sum(page) > 1 for page in statement.get("page", "").split()):
            self._partial("The statement says that it is one page of several.")
        if "entries" in statement and (stated := _sum(statement["entries"])) != self._entries:
            self._partial(f"The statement's summary counts {stated:,} entries, but it has {self._entries:,}.")
        statement.clear()
        self._entries = 0

    def _partial(self, why: str) -> None:
        self.notes.partial = self.notes.partial or why


def _sum(numbers: str) -> int:
    return sum(map(int, re.findall(r"\d{1,15}", numbers)))


def _fields(entry: dict[str, str], transaction: dict[str, str], types: Types, *, is_alone: bool) -> list[str]:
    """Build a row for one transaction of a bank statement `entry`. `is_alone` means that the entry has no others."""
    # A transaction without an amount inherits the entry's only if it is the entry's sole transaction.
    fields = entry | transaction
    get = fields.get
    amount = currency = ""
    for field in _AMOUNTS:
        if field in transaction:
            amount, currency = transaction[field], transaction.get(_CURRENCIES[field], "")
            break
    if is_alone and not amount:
        amount, currency = entry.get("amount", ""), entry.get("currency of amount", "")
    return [
        get("date") or get("value date", ""),
        *_references(fields, ("end to end", "instruction", "transaction", "bank", "creditor")),
        get("remittance", ""),
        amount,
        currency,
        get("direction", ""),
        get("status", ""),
        types.of(fields),
        *_references(fields, _MORE_REFERENCES),
    ]


def _references(fields: dict[str, str], names: Iterable[str]) -> list[str]:
    return ["" if not text or text.upper() in ("NOTPROVIDED", "NONREF") else text for text in map(fields.get, names)]
