"""A provider report's interpreted lines: the meaning of each, and the period that they cover."""

import datetime
import math
import operator
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import compress

from fencewatch.workitems.features.reports.amounts import MINUS, NO_AMOUNT, PLUS, ZERO
from fencewatch.workitems.features.reports.timestamps import DATE_ORDERS, DAY, in_time

type Covered = tuple[datetime.datetime, datetime.datetime]
"""The period for which a report lists everything that happened."""
MANY_LINES = 20
# "refund" is absent, because the status "refunded" appears on the payment's own line.
_NO_PAYMENT = ("did_not_happen", "fee", "reversal")


@dataclass(frozen=True, kw_only=True)
class Lines:
    """A provider report's interpreted lines, as parallel sequences: line numbers, hashed ids, meanings and so on."""

    numbers: Sequence[int]
    keys: list[bytes]  # hashes; empty if the line has no key
    other_keys: Sequence[tuple[int, bytes]] = ()  # the index of a line, and a further hash that may name its item
    meanings: list[str]  # from the status, or from the type (reversal, fee, not_known)
    signs: Sequence[int]
    moments: array[float]  # four numbers per line: its `Moment`
    sign: int = PLUS  # the sign of payments; ZERO if unknown
    chosen_order: str = ""

    @cached_property
    def says(self) -> list[str]:
        """The meaning of each line of a provider report, as one word.

        It is `happened`, `did_not_happen`, `neither` (such as pending), `negative` (money returned), `fee` or
        `not_known`.
        """
        said = {pair: _says(*pair, of_payments=self.sign) for pair in set(zip(self.meanings, self.signs, strict=True))}
        return [said[pair] for pair in zip(self.meanings, self.signs, strict=True)]

    @cached_property
    def date_orders(self) -> tuple[str, ...]:
        """The date orders (day-first, month-first) that fit all of a report's dates. If both do, a user must pick."""
        one, other = self.moments[0::4], self.moments[1::4]
        if one.tobytes() == other.tobytes():
            return (self.chosen_order or DATE_ORDERS[0],)
        unread = {(math.isnan(first), math.isnan(second)) for first, second in zip(one, other, strict=True)}
        fitting = [
            order
            for order, fault in zip(DATE_ORDERS, [(True, False), (False, True)], strict=True)
            if fault not in unread
        ]
        return (self.chosen_order,) if self.chosen_order in fitting else tuple(fitting)

    @cached_property
    def times(self) -> Sequence[float]:
        """The time of each report line as written there, in Unix seconds, or NaN if unknown."""
        if len(self.date_orders) != 1:
            return [math.nan] * len(self.keys)
        return self.moments[DATE_ORDERS.index(self.date_orders[0]) :: 4]

    @cached_property
    def covers(self) -> Covered | None:
        """The period that the report certainly covers, judged by its payments' dates without outliers, or None."""
        # Refunds, fees and lines without an id do not count.
        counts = (key and says not in ("negative", "fee") for key, says in zip(self.keys, self.says, strict=True))
        if not (known := sorted(filter(math.isfinite, compress(self.times, counts)))):
            return None
        first, last = without_strays(known)
        since = first + self.moments[4 * self.times.index(first) + 3]
        until = last - self.moments[4 * self.times.index(last) + 2]
        # A future time must be another kind of date, such as a due date, and says nothing about the period.
        is_past = until < datetime.datetime.now(datetime.UTC).timestamp()
        return (in_time(since), in_time(until)) if since < until and is_past else None

    def to_explain(self, since: datetime.datetime | None) -> list[int]:
        """Return one number per report line: its line number if it may be a payment made after `since`, or else 0.

        The comparison checks that each such payment matches an item. An unmatched payment may be an unknown item's,
        listed under another id. An item's absence from the report then proves nothing.
        """
        start = since.timestamp() if since else -math.inf
        lines = zip(self.numbers, self.meanings, self.signs, self.times, self.moments[3::4], strict=True)
        return [
            0 if meaning in _NO_PAYMENT or sign * self.sign == MINUS or at + after < start else number
            for number, meaning, sign, at, after in lines
        ]


def _says(meaning: str, sign: int, *, of_payments: int) -> str:
    if meaning == "fee":
        return meaning
    # Regardless of status, since a failed refund is not a failed payment.
    if meaning in ("refund", "reversal") or sign * of_payments == MINUS:
        return "negative"
    if of_payments == ZERO:
        return "not_known"
    return {ZERO: "neither", NO_AMOUNT: "not_known"}.get(sign, meaning) if meaning == "happened" else meaning


def without_strays(times: Sequence[float]) -> tuple[float, float]:
    """Return the first and last of these sorted times, excluding outliers."""
    times = times[1:-1] if len(times) >= MANY_LINES else times  # ignore both extremes
    # Start with the shortest range that holds half of the times. Then extend it across gaps of at most a day, or of
    # at most the range's own length if that is longer.
    half = len(times) // 2
    spans = list(map(operator.sub, times[half:], times, strict=False))
    first = spans.index(min(spans))
    last = first + half
    while True:
        reach, before = max(DAY, times[last] - times[first]), (first, last)
        while (further := bisect_left(times, times[first] - reach)) < first:
            first = further
        while (further := bisect_right(times, times[last] + reach) - 1) > last:
            last = further
        if (first, last) == before:
            return times[first], times[last]
