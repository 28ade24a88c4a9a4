"""A provider's file is read as it is, or refused with the line and the next step."""

import io
from dataclasses import replace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from fencewatch.workitems.features.reports.columns import Columns, guessed, hash_of_value, moments_of, read
from fencewatch.workitems.features.reports.provider_file import BadFile, describe
from tests.factories.provider_files import HEADINGS, covering, line, provider_file

ODD = "=1+1|+1|-1|@x|'; DROP TABLE report; --|💶|a\tb|a\nb|" + "x" * 10_000


def refusal(content: bytes, **more: str) -> str:
    with pytest.raises(BadFile) as refused:
        describe(io.BytesIO(content), **more)
    return str(refused.value)


@pytest.mark.parametrize("separator", [",", ";", "\t", "|"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_separators_and_marked_encodings_are_recognised(separator: str, encoding: str) -> None:
    lines = covering(line("one", amount="1,50"), line("zwei\nZeilen; €"))
    described = describe(provider_file(lines, encoding=encoding, delimiter=separator))
    assert (described.separator, described.lines, tuple(described.headings)) == (separator, 4, HEADINGS)


def test_odd_texts_are_only_texts() -> None:
    texts = ODD.split("|")
    file = provider_file([line(text, text[:50]) for text in texts])
    described = describe(file)
    assert described.lines == len(texts)
    assert len(set(read(file, described, Columns(key=1, status=3)).keys)) == len(texts)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "The file is empty"),
        (b"\n\n", "The file is empty"),
        (b"key,status\n", "no line below"),
        (b"key,status\na,paid\n\nb\n", "Line 4 has 1 field, but the headings have 2"),
        (b"key,status\na,paid,1\n", "Line 2 has 3 fields, but the headings have 2"),
        (b"2026-12-20,paid\n2026-12-21,paid\n", "Line 1 has values, but no headings"),
        (b"0f8fad5b-d9cb-469f-a165-70867728950e,paid\na,b\n", "Line 1 looks like a payment"),
        (b"key,status\na,pa\x00id\n", "Line 2 has a NUL character"),
        ("key,status\na,paid\n".encode("utf-16")[:-1], "The file is not whole"),
        (b'key,status\na,"paid\nb,paid\n', "Line 2: a quotation mark is opened, and not closed"),
        (b'key,status\na,"' + b"x" * 200_000 + b'"\n', "Line 2: a field has more than 131,072 characters"),
        (b"key,status\n" + b"x" * 2_000_000 + b",1\n", "Line 2 has more than 1,000,000 characters"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_file_that_does_not_fit_is_refused_with_the_line(content: bytes, message: str) -> None:
    assert message in refusal(content)


def test_what_a_line_says_comes_from_its_status_and_its_amount() -> None:
    file = provider_file(
        [
            line("1"),
            line("2", " paid "),
            line("3", "failed"),
            line("4", amount="-1.00"),
            line("5", amount="(1.00)"),
            line("6", "new"),
        ]
    )
    meanings = {hash_of_value("paid"): "happened", hash_of_value("failed"): "did_not_happen"}
    described = describe(file)
    says = read(file, described, Columns(key=1, status=3, amount=2, meanings=meanings)).says
    assert says == ["happened", "happened", "did_not_happen", "negative", "negative", "not_known"]
    assert read(file, described, Columns(key=1)).says == ["happened"] * 6


def test_a_time_without_a_zone_covers_less() -> None:
    """It may be local anywhere on earth, so that a day from its two ends is not certain."""
    plain = provider_file([("2026-01-01 00:00", "a", "1", "paid"), ("2026-01-05 00:00", "b", "1", "paid")])
    covers = read(plain, describe(plain), Columns(key=1, time=0)).covers
    assert covers is not None
    assert [at.isoformat() for at in covers] == ["2026-01-01T12:00:00+00:00", "2026-01-04T10:00:00+00:00"]
    due = provider_file([("2026-01-01 00:00", "a", "1", "paid"), ("2999-01-05 00:00", "b", "1", "paid")])
    assert read(due, describe(due), Columns(key=1, time=0)).covers is None, "dates when payments are due"
    assert moments_of("0001-01-01") is None
    assert moments_of("yesterday") is None


def test_the_columns_are_guessed_from_headings_and_values() -> None:
    lines = [("pay_1", "3.50 €", "DECLINED", "2026-01-01"), ("pay_2", "4.50 €", "odd", "2026-01-02")]
    guess = guessed(describe(provider_file(lines, headings=("Transaction ID", "Gross", "Result", "Day"))))
    assert (guess.key, guess.amount, guess.status, guess.time) == (0, 1, 2, 3)
    assert guess.meanings == {hash_of_value("DECLINED"): "did_not_happen"}


def test_a_file_that_an_earlier_release_described_with_other_columns_is_not_read_by_them() -> None:
    file = io.BytesIO(b'{"booked": [{"id": "a", "value": "1.00"}]}')
    with pytest.raises(BadFile, match="Send it again"):
        read(file, replace(describe(file), headings=["id", "value"]), Columns(key=0, amount=1))


def test_keys_and_names_are_shortened_in_the_sample() -> None:
    described = describe(
        provider_file([line("f" * 64), ("2026-01-01", "re_3PqX7", "1.00", "Jane Doe"), line("DE89370400440532013000")])
    )
    assert [list(fields[1:]) for fields in described.sample] == [
        ["fff…", "12.50", "paid"],
        ["re_…", "1.00", "Jan…"],
        ["DE8…", "12.50", "paid"],
    ]


PIECES = [
    b",",
    b";",
    b"\n",
    b"\r",
    b'"',
    b"\x00",
    b"\xff",
    b"\xfe\xff",
    b"\xef\xbb\xbf",
    b"a",
    b"-1.5",
    b"paid",
    b"\xf0\x9f\x92\xb6",
]


@given(st.lists(st.sampled_from(PIECES), max_size=30).map(b"".join) | st.binary(max_size=60))
@example(b"a,b\n2026-01-01,paid\n")
def test_any_bytes_are_read_or_refused(content: bytes) -> None:
    file = io.BytesIO(content)
    try:
        described = describe(file)
    except BadFile:
        return
    assert len(read(file, described, guessed(described)).keys) == described.lines
