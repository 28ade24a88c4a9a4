"""The lines of a provider's file as they were understood: what each says, and the time that they cover together."""

import datetime
import math
import operator
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import compress

from fencewatch.workitems.operations.reports.amounts import MINUS, NO_AMOUNT, PLUS, ZERO
from fencewatch.workitems.operations.reports.timestamps import DATE_ORDERS, DAY, in_time

type Covered = tuple[datetime.datetime, datetime.datetime]
"""From when until when a file names everything that happened."""
MANY_LINES = 20
_NO_PAYMENT = ("did_not_happen", "fee", "reversal")  # the status "refunded" stands on the payment's own line


@dataclass(frozen=True, kw_only=True)
class Lines:
    """Each sequence has one entry for each line, and `moments` has the four numbers of a `Moment` for each."""

    numbers: Sequence[int]
    keys: list[bytes]  # hashes; empty: the line has no key
    meanings: list[str]  # of the status; or of the type: reversal, fee, not_known
    signs: Sequence[int]
    moments: "array[float]"
    sign: int = PLUS  # of a payment; ZERO: not known
    chosen_order: str = ""

    @cached_property
    def says(self) -> list[str]:
        """For each line: happened, did_not_happen, neither, negative (money that went back), fee, or not_known."""
        said = {pair: _says(*pair, of_payments=self.sign) for pair in set(zip(self.meanings, self.signs, strict=True))}
        return [said[pair] for pair in zip(self.meanings, self.signs, strict=True)]

    @cached_property
    def date_orders(self) -> tuple[str, ...]:
        """The orders of day and month that fit. Two: the person has to choose. None: the dates contradict each other."""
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
        """The time of each line as it is written, in Unix seconds. NaN: not known."""
        if len(self.date_orders) != 1:
            return [math.nan] * len(self.keys)
        return self.moments[DATE_ORDERS.index(self.date_orders[0]) :: 4]

    @cached_property
    def covers(self) -> Covered | None:
        """The time that the lines cover for certain. Refunds, fees, lines without a key and stray lines stretch nothing."""
        counts = (key and says not in ("negative", "fee") for key, says in zip(self.keys, self.says, strict=True))
        if not (known := sorted(filter(math.isfinite, compress(self.times, counts)))):
            return None
        first, last = _without_strays(known)
        since = first + self.moments[4 * self.times.index(first) + 3]
        until = last - self.moments[4 * self.times.index(last) + 2]
        # A time in the future is a date of another kind, such as when a payment is due. It says nothing about the file.
        is_past = until < datetime.datetime.now(datetime.UTC).timestamp()
        return (in_time(since), in_time(until)) if since < until and is_past else None

    def to_explain(self, since: datetime.datetime | None) -> list[int]:
        """The number of each line that may be a payment, and 0 for each other line. `since`: earlier ones are none."""
        start = since.timestamp() if since else -math.inf
        lines = zip(self.numbers, self.meanings, self.signs, self.times, self.moments[3::4], strict=True)
        return [
            0 if meaning in _NO_PAYMENT or sign * self.sign == MINUS or at + after < start else number
            for number, meaning, sign, at, after in lines
        ]


def _says(meaning: str, sign: int, *, of_payments: int) -> str:
    if meaning == "fee":
        return meaning
    # Whatever its status: a refund that failed is no failed payment.
    if meaning in ("refund", "reversal") or sign == -(of_payments or PLUS):
        return "negative"
    if of_payments == ZERO:
        return "not_known"
    return {ZERO: "neither", NO_AMOUNT: "not_known"}.get(sign, meaning) if meaning == "happened" else meaning


def _without_strays(times: Sequence[float]) -> tuple[float, float]:
    """The first and the last of these sorted times that belong to the export.

    It begins with the densest half, and grows over each gap that is at most a day, or at most as long as itself.
    In a file of many lines, the first and the last one never count alone.
    """
    times = times[1:-1] if len(times) >= MANY_LINES else times
    half = len(times) // 2
    spans = list(map(operator.sub, times[half:], times))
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
