"""Typed times and durations: a spelling with one meaning is read, and a refusal shows an example."""

from argparse import ArgumentTypeError

import pytest

from fencewatch.workitems.text.times import duration_in, parse_time

SPELLINGS = {
    "2026-03-01 14:30:00": [
        *("2026-03-01T14:30", "2026/3/1 14:30", "1 Mar 2026, 14:30", "01-MAR-2026 14:30:00", "20260301T1430"),
        *("March 1, 2026 2:30\u202fPM", "\ufeff2026-03-01\u00a0 14:30\u200b "),
    ],
    "2026-03-01 14:30:00+00:00": ["2026-03-01t14:30z", "2026-03-01 14:30:00 UTC", "Sun, 01 Mar 2026 14:30:00 GMT"],
    "2026-03-01 04:30:00.500000+01:00": ["2026-03-01 4:30:00.5 +0100", "2026-03-01 04:30:00,5+01"],
    "2026-03-01 00:05:00": ["2026-03-01 12:05 am"],
    "2026-03-25 00:00:00": ["2026-03-25", "25.03.2026", "3/25/2026", "25/3/2026", "Wednesday, 25 March 2026"],
    "2026-03-03 00:00:00": ["03/03/2026"],
}


def test_spellings_with_one_meaning_are_read() -> None:
    for right, spellings in SPELLINGS.items():
        assert {text: str(parse_time(text)) for text in spellings} == dict.fromkeys(spellings, right)


@pytest.mark.parametrize(
    "text",
    [
        *("01/03/2026", "1.3.2026", "25/03/26", "2026-02-30", "1 Mai 2026", "2026-03-01 14:30 CET", "yesterday", ""),
        *("2026-03-01 14:30 pm", "1701011200000", "2026-03-01T14:30 01:00", "2026-03-01+01:00 x"),
    ],
)
def test_others_are_refused(text: str) -> None:
    with pytest.raises(ValueError):
        parse_time(text)


def test_a_duration_may_have_a_unit() -> None:
    days = duration_in("days", example=30)
    assert [days(text) for text in ("30", "30d", " 30 Days", "2w", "48h", "30.0", "-1")] == [30, 30, 30, 14, 2, 30, -1]
    hours = duration_in("hours", example=2, whole=False)
    assert [hours(text) for text in ("1.5", "90 min", "90m", "1 day", "1e1")] == [1.5, 1.5, 1.5, 24, 10]


@pytest.mark.parametrize("text", ["36h", "1,5", "1 month", "1mo", "soon", ""])
def test_a_refused_duration_shows_examples(text: str) -> None:
    with pytest.raises(ArgumentTypeError, match=r"^must be a whole number of days, such as 30 or 30d$"):
        duration_in("days", example=30)(text)
