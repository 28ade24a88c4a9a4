"""Detection of unsupported file formats by their first bytes, so that the error can name the format."""

import re

from fencewatch.workitems.features.reports.table import BadFile

_BINARY = {
    rb"\xd0\xcf\x11\xe0": "an old Excel workbook (xls), or an Office file with a password",
    rb"\s{0,8}%PDF-": "a PDF",
    rb"\x1f\x8b": "a gzip file",
    rb"BZh\d1AY": "a bzip2 file",
    rb"\xfd7zXZ": "an xz file",
    rb"\x28\xb5\x2f\xfd": "a Zstandard file",
    rb"7z\xbc\xaf": "a 7z archive",
    rb"Rar!\x1a": "a RAR archive",
    rb"(?s:.{257})ustar[\0 ]": "a tar archive",
    rb"PAR1[\0-\x1f]": "a Parquet file",
    rb"ARROW1\0": "an Arrow file",
    rb"Obj\x01": "an Avro file",
    rb"SQLite format 3\0": "an SQLite database",
    rb"\x89PNG|\xff\xd8\xff|GIF8[79]a|II\*\0|MM\0\*|RIFF(?s:....)WEBP|BM(?s:....)\0{4}|\0(?s:...)ftyp": "an image",
    rb"\{\\rtf": "an RTF document",
}
_TEXT = {
    r"\A-----BEGIN PGP": "a PGP message",
    r"\A(?:OFXHEADER|<OFX>|<\?OFX)": "an OFX file",
    r"\A!(?:Type:|Account|Option:)": "a QIF file",
    r"\A\{1:F\d\d|^:20:.*\n(?::21:.*\n)?:25P?:": "an MT940 statement",
    r"\A01,.*\n(?:88,.*\n)*02,": "a BAI2 file",
    r"\A101[ \d]\d{9}.{21}094": "a NACHA file",
    r"\AUN(?:A:\+|B\+)": "an EDIFACT file",
    r"\AISA\*\d\d\*": "an X12 file",
    r"\AID;P": "a SYLK file",
    r"\A(?:From |(?:From|Return-Path|Received|Delivered-To|MIME-Version|Message-ID|Subject|Date|To): )(?s:.*)"
    r"^(?:MIME-Version|Message-I[Dd]|Subject|Content-Type): ": "an e-mail",
    r"^\|? ?:?-{3,}+:? ?\|[-:| ]*+$": "a Markdown table",
    r"^[+ ]?-{2,}+\+[-+]++$|^[┌╭┏╔][─━═]|\A-\[ RECORD 1 \]": "a table as psql or another program prints it",
    r"\A(?:#.*\n|\n)*+(?:%YAML|(?:---\n)?(?:[\w\"-]++:\n *+)?- ++[\w\"]++:\s"
    r"|---\n\w++:\s|\w++:\n ++\w++:\s)": "a YAML file",
    r'^\{ ?"[^"\n]++" ?:.*+\n(?:\{ ?"|\Z|```)|^ *+\{\n ++"[^"\n]++" ?:': "JSON with other text before it",
    r"\A(?:--.*\n|\n)*+(?:INSERT INTO|CREATE TABLE|SET \w++ =) ": "an SQL dump",
}
_CONTROL = re.compile(r"[\0-\x08\x0e-\x19\x1c-\x1f]")


def refusal(name: str) -> BadFile:
    """Return the error for a file in this unsupported format."""
    step = "Unpack it, and send the report in it." if re.search("zip|xz|Zst|archive", name) else ""
    return BadFile(
        f"This is {name}. {step or 'Export the report as CSV, xlsx, camt.053 or JSON, then send that file.'}"
    )


def check_bytes(start: bytes) -> None:
    """Raise BadFile if these first bytes identify an unsupported binary format."""
    for pattern, name in _BINARY.items():
        if re.match(pattern, start):
            raise refusal(name)


def check_text(start: str) -> None:
    """Raise BadFile if the start of a file is binary, or identifies an unsupported text format."""
    if len(_CONTROL.findall(start)) > max(1, len(start) // 50):
        raise refusal("a binary file, not a text")
    start = start.replace("\r\n", "\n").replace("\r", "\n")
    for pattern, name in _TEXT.items():
        if re.search(pattern, start, re.MULTILINE):
            raise refusal(name)
