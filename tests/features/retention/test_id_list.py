"""A list of ids means the same however it was saved, and no line means another id than the person sees in it."""

import io

import pytest

from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.features.retention import id_list
from fencewatch.workitems.text.files import BadText

IDS = ["loan-31", "loan-32"]


def reached(content: str | bytes, *stored: str) -> tuple[list[str], list[str]]:
    """The ids that a list matches if these are stored, and the remarks on its other lines."""
    listed = id_list.read(io.BytesIO(content.encode() if isinstance(content, str) else content))
    taken = {one.line: next((form for form in one.forms if form in stored), None) for one in listed}
    unknown = [one.line for one in listed if taken[one.line] is None and not one.is_layout]
    said = [f"{one.line}: {one.shown} {one.says}" for one in id_list.remarks(listed, unknown)]
    return [form for form in taken.values() if form], [one for one in said if "for a heading" not in one]


@pytest.mark.parametrize(
    "content",
    [
        *("\ufeffloan-31\r\nloan-32\r\n".encode(name) for name in ("utf-8", "utf-16-le", "utf-16-be", "utf-32-le")),
        "loan-31\nloan-32".encode("utf-16-le"),
        "Name;Operation ID\r\nRenée;loan-31\r\nJörg;loan-32\r\n".encode("cp1252"),
        "loan-31\rloan-32\r\x1a",
        "\n loan-31\u00a0\n\n\ufeff\u202aloan\u201132\u202c\t\n\u200b\n",
        '"loan-31"\n"loan-32"\n"loan-32"',
        "'loan-31',\n\u201cloan-32\u201d,",
        'sep=;\n"OrderId";;\n"loan-31";;\n;;\n="loan-32";;',
        ",id,\n,loan-31,\n,loan-32,",
        '[\n  "loan-31",\n  "loan\\u002d32"\n]',
        " operation_id \n--------------\n loan-31\n loan-32\n(2 rows)\n",
        " n | operation_id \n---+---------\n 1 | loan-31  \n 2 | loan-32\n(2 rows)\n",
        '#TYPE Selected.Row\n"id","operation_id"\n"7","loan-31"\n"8","loan-32"',
        'note,operation_id\n"two\n7\nlines, too",loan-31,\n,loan-32,\nnote,operation_id\n',
        ",operation_id\n7,loan-31\n8,loan-32",
        "operation id\tsum\nloan-31\t7\nloan-32",
    ],
)
def test_a_list_is_read_however_it_was_saved(content: str | bytes) -> None:
    assert reached(content, *IDS, "7", "8") == (IDS, [])


@pytest.mark.parametrize(
    "odd", ['"a"', "a,", "a;b", "a ", " a", "\u200ba", "a\u2011b", "id", "sep=;", "--", '["a","b"]', "1.2E+15", '"a']
)
def test_an_id_that_exists_as_it_is_written_wins(odd: str) -> None:
    assert reached(f"{odd}\n", odd, "a", "b", "a-b") == ([odd], [])


@pytest.mark.parametrize(
    ("line", "meant"),
    [('"a,b",', "a,b"), ("a,;", "a,"), ('"a""b"', 'a"b'), ('" a"', " a"), ('"a\\r\\n"', "a\r\n"), ('"\'-5"', "-5")],
)
def test_a_field_is_the_id_that_its_quotation_marks_or_separators_enclose(line: str, meant: str) -> None:
    assert reached(line, meant, "a", "b", 'a""b') == ([meant], [])


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ("7,8", "1: 7,8 was not found. It has several fields."),
        ("id,name\n7,x", "1: id,name was not found. It has several fields."),
        ("\t7\nx\t8", "1: <U+0009>7 was not found. It has several fields."),
        ("7;\n8;x", "1: 7; was not found. It has several fields."),
        ("operation_id\tsum\n\t7", "2: <U+0009>7 was not found. Its column of ids is empty."),
        ("operation_id,note\n7,8,x", "2: 7,8,x was not found. It has more fields than the others."),
        ("operation_id,note\nx,7", "2: x was not found."),
        ("7,12E+15", "1: 7,12E+15 was not found. A spreadsheet has rounded it."),
        ('["7","8"]', '1: ["7","8"] was not found. It looks like JSON.'),
        ("op_AAAA-BBBB-CCCC-DDDD", "1: op_AAAA-BBBB-CCCC-DDDD was not found. It looks like a digest."),
        ("x\x1b[2J\u202e", "1: x<U+001B>[2J<U+202E> was not found."),
    ],
)
def test_a_doubtful_line_reaches_nothing_and_is_named(content: str, said: str) -> None:
    taken, remarks = reached(content, "7", "8")
    assert (taken, remarks[0][: len(said)]) == ([], said)


@pytest.mark.parametrize(
    ("content", "fault"),
    [
        (b"PK\x03\x04\x14\x00", r"is an Excel workbook \(xlsx\)"),
        (b"%PDF-1.7\n7\n", "is a PDF"),
        ('<?xml version="1.0"?>\n7', "is XML"),
        ('{"tags": [\n"7"\n]}', "is JSON with objects"),
        ('a,"street\n7\ntown"', "Line 1: a field goes on in the next line"),
        ('operation_id,note\na,"open\nb,x', "Line 2: a field is too long, or its quotation marks"),
        ("operation_id,Operation ID\n7,8", "several columns have this heading"),
        ("\ufeff7\n".encode("utf-16-le") + b"8", "not valid UTF-16"),
        (b"\0" * (id_list.MAX_BYTES + 1), "is larger than 5 MiB"),
        ("\n" * id_list.MAX_LINES + "7", "more than 100,000 lines"),
        ("\n".join("-" * size for size in range(1, 102)), "more than 100 kinds of headings"),
    ],
    ids=lambda value: ascii(value[:20]),
)
def test_another_format_and_a_list_beyond_a_limit_are_refused_by_name(content: str | bytes, fault: str) -> None:
    with pytest.raises((BadText, BadIdentifier), match=fault):
        reached(content)
