"""A file is read in its encoding and within the limits. Another format is refused by its name."""

import bz2
import gzip
import io
import json
import lzma
from dataclasses import asdict

import pytest

from fencewatch.workitems.features.reports import csv_file, layout, provider_file, table
from fencewatch.workitems.features.reports.provider_file import BadFile, Described, describe, open_table
from tests.factories.report_formats import entry, statement, transaction, workbook

PLAIN = b"key,status\nop-1,paid\n"


def payees(content: bytes, **more: str) -> list[str]:
    described = describe(io.BytesIO(content), **more)
    return [fields[1] for _, fields in open_table(io.BytesIO(content), encoding=described.encoding).rows]


def report(*names: str) -> str:
    return "key;payee;amount\r\n" + "".join(f"op-1;{name};1,00\r\n" for name in names)


@pytest.mark.parametrize(
    ("encoding", "names"),
    [
        *[(name, "Müller|Łódź 💶") for name in ("utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be")],
        ("cp1252", "Müller"),
        ("cp1252", "5 €"),
        ("cp1252", "Échoué|L\u2019Haÿ|São João|Ærø|Größe|nº 5|20 m²"),
        ("cp1250", "Michał Wałęsa|Świątek|Zażółć"),
        ("mac_roman", "Müller|Hélène|Größe"),
        ("cp850", "Müller|Hélène|Größe"),
        ("cp1251", "Иванов Сергей|Оплата по счёту|Перевод средств"),
        ("cp932", "山田太郎|お支払いありがとうございます|株式会社サクラ"),
    ],
)
def test_the_encoding_is_recognised(encoding: str, names: str) -> None:
    assert payees(report(*names.split("|")).encode(encoding)) == names.split("|")


@pytest.mark.programs
def test_a_workbook_is_told_by_its_content() -> None:
    assert describe(io.BytesIO(workbook({"May": [["Payouts"], ["key", "status"], ["op-1", "paid"]]}))).format == "xlsx"


def test_other_formats_are_told_by_their_content() -> None:
    assert describe(io.BytesIO(statement(entry(transaction("op-1"))))).format == "camt.053"
    assert describe(io.BytesIO('\n [{"key": "op-1"}]'.encode("utf-16"))).format == "JSON"
    for heading in (b"[key],[status]", b"<key>,<status>"):
        assert describe(io.BytesIO(heading + b"\nop-1,paid\n")).format == "CSV"


def test_the_chosen_encoding_wins() -> None:
    assert payees(report("Dvořák").encode("cp1250"), encoding="cp1250") == ["Dvořák"]
    with pytest.raises(BadFile, match="Line 2 is not Windows-1252"):
        payees(b"a,b\n\x81,1\n", encoding="cp1252")


@pytest.mark.parametrize("first", ["Miller", "Zoë"])
def test_a_line_in_windows_1252_may_come_late(first: str) -> None:
    content = report(first, *["x" * 10_000] * 110).encode() + "op-2;Müller;1,00\r\n".encode("cp1252")
    assert payees(content)[::111] == [first, "Müller"]


@pytest.mark.parametrize(
    ("name", "content"),
    {
        "an old Excel workbook": b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1" + bytes(40),
        "a PDF": b"%PDF-1.7\n1 0 obj\n",
        "a gzip file. Unpack it": gzip.compress(PLAIN),
        "a bzip2 file": bz2.compress(PLAIN),
        "an xz file": lzma.compress(PLAIN),
        "a Zstandard file": b"\x28\xb5\x2f\xfd\x04X",
        "a 7z archive": b"7z\xbc\xaf\x27\x1c",
        "a RAR archive": b"Rar!\x1a\x07\x01",
        "a tar archive": b"report.csv".ljust(257, b"\0") + b"ustar\x0000",
        "a Parquet file": b"PAR1\x15\x04",
        "an SQLite database": b"SQLite format 3\0\x10",
        "an image": b"\x89PNG\r\n\x1a\n",
        "an RTF document": b"{\\rtf1\\ansi key,status}",
        "a binary file": bytes(range(256)) * 4,
        "an MT940 statement": b":20:STARTUMS\r\n:25:12030000/4711\r\n:28C:1\r\n:60F:C260504EUR1,00\r\n",
        "a BAI2 file": b"01,BANK,SHOP,260504,0800,1,,,2/\n02,SHOP,BANK,1,260504,,USD,2/\n",
        "an OFX file": b"OFXHEADER:100\nDATA:OFXSGML\n",
        "a QIF file": b"!Type:Bank\nD05/04/2026\nT-1.00\n^\n",
        "a NACHA file": b"101 01100001512345678902605040800A094101BANK".ljust(94) + b"\n",
        "an EDIFACT file": b"UNA:+.? 'UNB+UNOC:3+BANK+SHOP'",
        "a YAML file": b"payouts:\n  - key: op-1\n    status: paid\n",
        "a YAML or TOML file": b'[payout]\nkey = "op-1"\nstatus = "paid"\n',
        "JSON with other text before it": b'// payouts\n{"key": "op-1"}\n{"key": "op-2"}\n',
        "JSON with other text": b'```json\n{\n  "data": [\n    {\n      "key": "op-1"\n    }\n  ]\n}\n```\n',
        "a Markdown table": b"| key | status |\n|---|:---:|\n| op-1 | paid |\n",
        "a table as psql": b" key  | status\n------+-------\n op-1 | paid\n(1 row)\n",
        "columns of fixed width": b"Key     Amount\nop-1     1,00\nop-2    12,00\n",
        "no commas, semicolons, tabs or bars": b"key amount status\nop-1 1.00 paid\n",
        "HTML": b"<html><table><tr><td>op-1</td></tr></table></html>",
        "an e-mail": b"From: a@pay.example\nTo: b@shop.example\nSubject: Payouts\n\nkey,status\n",
    }.items(),
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_another_format_is_refused_by_its_name(name: str, content: bytes) -> None:
    with pytest.raises(BadFile, match=f"This is .*{name}"):
        describe(io.BytesIO(content))


@pytest.mark.parametrize(
    ("module", "limit", "content", "message"),
    [
        (provider_file, "MAX_BYTES", PLAIN, "The file is larger than"),
        (provider_file, "MAX_LINES", PLAIN + b"op-2,paid\n" * 10, "more than 10 lines"),
        (csv_file, "MAX_LINES_IN_ALL", PLAIN + b"\n" * 9, "lines, with empty ones"),
        (layout, "MAX_DOUBTFUL_CELLS", PLAIN + b"# note\n" * 3, "Up to line 5, too many lines are totals"),
        (table, "MAX_SKIPPED", PLAIN + b"# note\n" * 11, "more than 10 totals and notes"),
    ],
    ids=range(5),
)
def test_a_file_beyond_a_limit_is_refused(
    monkeypatch: pytest.MonkeyPatch, module: object, limit: str, content: bytes, message: str
) -> None:
    assert describe(io.BytesIO(content)).lines
    monkeypatch.setattr(module, limit, 10)
    with pytest.raises(BadFile, match=message):
        describe(io.BytesIO(content))


def test_a_line_has_limits_too() -> None:
    assert len(describe(io.BytesIO(b"key," * 199 + b"key\n" + b"1," * 199 + b"1\n")).headings) == 200
    with pytest.raises(BadFile, match="Line 1 has more than 200 columns"):
        describe(io.BytesIO(b"key," * 200 + b"key\n"))
    with pytest.raises(BadFile, match="Line 3 has more than 1,000,000 characters"):
        describe(io.BytesIO(PLAIN + (b'"' + b"x" * 998 + b'\n",') * 1_300))


def shown(heading: str, text: str) -> str:
    return describe(io.BytesIO(f"key;{heading}\nop-1;{text}\n".encode())).sample[0][1]


def test_dates_and_amounts_are_whole_in_the_sample() -> None:
    dates = "04.05.26|5/4/2026 3:07 PM|2026/05/04 08:00:00 +0000|4 May 2026|May 4, 2026 15:07:00 PDT|04-MAY-26"
    more = "Mon, 04 May 2026 08:00:00 +0000|2026-05-04T08:00:00.123456+02:00|2026-05-04 08:00:00 UTC|4. März 2026"
    amounts = "25|-25|1.234,50|1 234,50 €|$1,234.50|(12.00)|12.00-|CHF 1'234.50|-0.00750|12.50 CR|1,23,456.00|¥1200"
    for text in f"{dates}|{more}|{amounts}".split("|"):
        assert shown("Wert", text) == text
    for heading, text in [("Created", "1777881600"), ("Date", "20260504"), ("Gross amount", "250000")]:
        assert shown(heading, text) == text


@pytest.mark.parametrize("heading", ["Wert", "Card number", "Reference"])
def test_long_numbers_are_shortened_in_the_sample(heading: str) -> None:
    cards, phones = "4111111111111111|4111 1111 1111 1111", "+14155550123|415.555.0123|415-555-0123|06.12.34.56.78"
    for text in f"{cards}|{phones}|555 123 456|DE02 1203 0000 0000 2020 51|1777881600|INV20260504".split("|"):
        assert shown(heading, text) == f"{text[:3]}…"
    assert describe(io.BytesIO(b"key,to\n" + b"op-1,+14155550123\n" * 4)).sample[0][1] == "+14…"


def test_a_description_is_stored_as_json() -> None:
    stored = json.loads(json.dumps(asdict(describe(io.BytesIO(b"Payouts\n" + PLAIN)))))
    assert Described(**stored).skipped == [[1, "a title"]]
    earlier = ("encoding", "separator", "headings", "lines", "sha256", "sample", "values", "key")
    assert Described(**{name: stored[name] for name in earlier}).format == ""
