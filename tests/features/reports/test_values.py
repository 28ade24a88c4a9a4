"""Dates, amounts and words of a provider's file are understood in their usual spellings."""

import datetime
import math

import pytest

from fencewatch.workitems.features.reports.amounts import MINUS, NO_AMOUNT, PLUS, ZERO, sign_of
from fencewatch.workitems.features.reports.columns import Columns, guessed, read
from fencewatch.workitems.features.reports.provider_file import describe
from fencewatch.workitems.features.reports.timestamps import is_whole_day, moment_of, moments_in, moments_of
from fencewatch.workitems.features.reports.words import kind_of, meaning_of
from tests.factories.provider_files import AT, line, provider_file

EVENING = datetime.datetime(2026, 3, 14, 18, 5, tzinfo=datetime.UTC)
HOUR = datetime.timedelta(hours=1)


def spellings(text):
    return [each.strip() for each in text.split("|")]


def lines_in(rows, **columns):
    file = provider_file(rows)
    described = describe(file)
    return read(file, described, Columns(**{**guessed(described).stored, "time": 0, **columns}))


def test_a_time_with_a_zone_is_exact():
    texts = spellings(
        """2026-03-14T18:05:00Z | 2026-03-14 18:05:00.000+00 | 2026-03-14 19:05:00 +0100 | 2026-03-14 18:05:00 UTC
        | 2026/03/14 10:05:00 -0800 | 14.03.2026 19:05 +01:00 | 3/14/2026 6:05 PM GMT | Sat, 14 Mar 2026 18:05:00 +0000
        | Sat Mar 14 18:05:00 UTC 2026 | Sat Mar 14 2026 23:35:00 GMT+0530 (India Standard Time) | 2026-03-14t18:05z
        | 1773511500 | 1773511500.0 | 1773511500000 | 1773511500000000 | 20260314T180500Z"""
    )
    assert {text: moments_of(text) for text in texts} == dict.fromkeys(texts, (EVENING, EVENING))


def test_a_time_without_a_zone_may_be_local_anywhere():
    texts = spellings(
        """2026-03-14 18:05 | 2026-03-14 18:05:00 CET | 14.03.26 18:05:00 | 14/03/2026 18:05 | 03/14/26 06:05 p.m.
        | March 14th, 2026 at 6:05pm | 14-Mar-26 18:05 | 14. März 2026, 18:05 Uhr | mardi 14 mars 2026 18:05
        | 20260314180500 | 46095.753472222 | 2026年3月14日 18:05 | 14 de marzo de 2026 18:05 | 2026-Mar-14 18:05"""
    )
    assert {text: moments_of(text) for text in texts} == dict.fromkeys(
        texts, (EVENING - 14 * HOUR, EVENING + 12 * HOUR)
    )
    assert moments_of("3/14/2026 12:05 AM") == (EVENING - 32 * HOUR, EVENING - 6 * HOUR)


def test_a_date_lasts_a_day():
    texts = spellings("2026-03-14 | 20260314 | 14.3.2026 | 3/14/26 | 14 Mar 2026 | Mar 14, 2026 | 46095 | 2026.03.14")
    day = EVENING.replace(hour=0, minute=0)
    assert {text: moments_of(text) for text in texts} == dict.fromkeys(texts, (day - 14 * HOUR, day + 36 * HOUR))


@pytest.mark.parametrize(
    ("hours_ahead", "texts"),
    [
        (
            2,
            "2026-03-14+02:00 | 2026-03-14+0200 | 2026-03-14+02 | 20260314+0200 | 14.03.2026 +02:00 | 14 Mar 2026 GMT+2",
        ),
        (0, "2026-03-14Z | 2026-03-14+00:00 | 2026-03-14-00:00 | 20260314Z | 2026-03-14 UTC | Mar 14, 2026 GMT"),
        (-5, "2026-03-14-05:00 | 2026-03-14 -05:00 | 3/14/2026 -0500 | 2026-03-14 UTC-5"),
        (-3.5, "2026-03-14-03:30"),
        (14, "2026-03-14+14:00"),
    ],
)
def test_a_date_with_a_zone_is_the_whole_day_in_that_zone(hours_ahead, texts):
    start = EVENING.replace(hour=0, minute=0) - hours_ahead * HOUR
    for text in spellings(texts):
        assert moments_of(text) == (start, start + 24 * HOUR), text
        assert moments_in([text, text], False) == [*moment_of(text)] * 2, text
        assert is_whole_day(*moment_of(text)[2:]), text


def test_a_hyphen_before_a_time_or_a_serial_number_starts_no_zone():
    at = EVENING.replace(hour=5, minute=0)
    for text in spellings("14.03.2026-05:00 | 2026-03-14 - 05:00 | 2026-03-14-05:00:00"):
        assert moments_of(text) == (at - 14 * HOUR, at + 12 * HOUR), text
    assert moments_of("2026-03-14-18:05") == (EVENING - 14 * HOUR, EVENING + 12 * HOUR)
    assert moments_of("2026-03-14-100") is None


def test_other_texts_are_no_times():
    texts = spellings(
        """ | soon | 18:05 | 2026-13-14 | 31.02.2026 | 14/14/2026 | 12.50 | 2026 | 99999999999 | 1999-01-01 | March 2026
        | 2026-03-14 25:00 | 3/14/2026 13:05 PM | ######## | 1.77351E+09 | 00000 | ²²²²² | 1 2 3 4 | 1.234.567"""
    )
    assert [text for text in (*texts, "9" * 100_000) if moments_of(text)] == []


def test_the_order_of_day_and_month_comes_from_the_whole_file():
    def orders(*days, **columns):
        return lines_in([(f"{day}/2026", "key", "1", "paid") for day in days], **columns).date_orders

    assert orders("03/04", "05/04") == ("day-first", "month-first")
    assert orders("03/04", "05/04", date_order="month-first") == ("month-first",)
    assert orders("03/04", "13/04") == orders("03/04", "13/04", date_order="month-first") == ("day-first",)
    assert orders("03/04", "03/13") == ("month-first",)
    assert orders("13/04", "03/13", date_order="day-first") == ()
    assert len(orders("03/03", "04/04")) == 1
    assert lines_in([(f"{day}/2026", "key", "1", "paid") for day in ("03/04", "09/04")]).covers is None
    assert math.isnan(moment_of("13/04/2026")[1])


def test_a_heading_can_name_the_zone():
    file = provider_file([("2026-03-14 18:05", "a"), ("2026-03-14 19:05", "b")], headings=("Created (UTC)", "id"))
    assert read(file, describe(file), Columns(key=1, time=0)).covers == (EVENING, EVENING + HOUR)


@pytest.mark.parametrize(
    "stray",
    [
        line("old", hours=-60),
        line("late", "failed", hours=60),
        line("refund", amount="-1", hours=-5),
        line("", hours=20),
    ],
)
def test_a_stray_line_stretches_no_time(stray):
    day = [line(f"key {hours}", hours=hours) for hours in (0, 4, 9)]
    assert lines_in([stray, *day]).covers == (AT, AT + 9 * HOUR)


def test_among_many_lines_one_alone_stretches_no_time_and_a_weekend_is_no_end():
    week = [line(f"key {hours}", hours=hours) for hours in (*range(0, 100, 5), 160, 161, 170)]
    assert lines_in([line("old", hours=-3), *week]).covers == (AT, AT + 161 * HOUR)


def test_the_sign_of_an_amount():
    right = {
        PLUS: "25 | +25 | 7.5 | 1.234,50 | 1,234.50 | 1 234,50 € | 1'234.50 | CHF 12.- | 25,– € | $.50 | 2.5E-3 | 25.00 CR | 25 H | ２５．５０",
        MINUS: "-25 | −1.234,50 | 25.00- | (25.00) | EUR -25 | -$25 | ($1,234.50) | 25.00 DR | 25,00 S | \u200e-25 | -1.2E+3",
        ZERO: "0 | 0,00 | -0.00 | 0.00 EUR",
        NO_AMOUNT: " | n/a | - | #VALUE! | #DIV/0! | 2026-03-14 | 1-2",
    }
    for sign, texts in right.items():
        assert {text: sign_of(text) for text in spellings(texts)} == dict.fromkeys(spellings(texts), sign)


def test_a_line_without_money_is_no_payment_and_a_failed_refund_is_no_failed_payment():
    rows = [
        line("a", amount="0.00"),
        line("b", amount=""),
        line("c", "failed", amount="-1"),
        line("d", "failed", amount=""),
    ]
    assert lines_in(rows, amount=2).says == ["neither", "not_known", "negative", "did_not_happen"]
    assert lines_in(rows, amount=2, sign="minus").says == ["neither", "not_known", "did_not_happen", "did_not_happen"]


def test_usual_words_are_proposed_and_doubtful_ones_are_not():
    assert [meaning_of(word) for word in ("PAID_OUT", "Échoué", "Authorised", "partially_refunded", "Stripe fee")] == [
        "happened", "did_not_happen", "neither", "refund", "fee",
    ]  # fmt: skip
    assert {meaning_of(word) for word in ("unpaid", "not paid", "payment", "charge", "sent", "refund failed", "")} == {
        ""
    }
    assert [kind_of(word) for word in ("Mass Payment", "Payment Refund", "Rücklastschrift", "Payout fee", "T1107")] == [
        "payment", "refund", "refund", "fee", "refund",
    ]  # fmt: skip
