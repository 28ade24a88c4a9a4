"""Parsing of times and durations as users type them in forms, URLs and command-line flags."""

import re
from argparse import ArgumentTypeError
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from fractions import Fraction

from fencewatch.workitems.text.invisible import visible

EXAMPLE = "2026-03-01 14:30"

_MONTHS = "january february march april may june july august september october november december".split()  # noqa: SIM905
_DAYS = (
    re.compile(r"(?P<year>\d{4})[-/.](?P<month>\d\d?)[-/.](?P<day>\d\d?)"),
    re.compile(r"(?P<day>\d\d?)\.?[- ](?P<month>[a-z]{3,9})\.?,?[- ](?P<year>\d{4})"),
    re.compile(r"(?P<month>[a-z]{3,9})\.? (?P<day>\d\d?),? (?P<year>\d{4})"),
    re.compile(r"(?P<day>\d\d?)[-/.](?P<either>\d\d?)[-/.](?P<year>\d{4})"),
)
_WEEKDAY = re.compile(r"\A(mon|tue|wed|thu|fri|sat|sun)[a-z]*,? ")
_TIME = re.compile(
    r"(?:(?:t|,? )(?P<hour>\d\d?)(?P<rest>:\d\d(?::\d\d(?:[.,]\d+)?)?) ?(?P<half>[ap]m)?)?"
    r" ?(?P<utc>z|utc|gmt)?(?P<offset>[-+]\d\d(?::?\d\d)?)?"
)
_LOST_PLUS = re.compile(r"(:\d\d(?:[.,]\d{1,9})?) {1,2}(?=\d\d(?::?\d\d)?\Z)")  # a URL's `+` arrives as a blank
_DURATION = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([a-z]*)")
_SECONDS = {"seconds": 1, "minutes": 60, "hours": 3_600, "days": 86_400, "weeks": 604_800}


def parse_time(typed: str) -> datetime:
    """Parse a time in ISO 8601 or another unambiguous format. The result is naive unless the text gives a time zone.

    Raises: ValueError, including when day and month are ambiguous.
    """
    text = " ".join(visible(typed).lower().split())
    bare = _WEEKDAY.sub("", text)
    day = next(filter(None, (pattern.match(bare) for pattern in _DAYS)), None)
    if day and (time := _TIME.fullmatch(bare, day.end())) and (time["hour"] or not time["offset"]):
        return datetime.fromisoformat(f"{_date(day.groupdict())}T{_time(time.groupdict(''))}")
    if re.match(r"\d{9}", text):  # Python would take some Unix times for dates of the 18th century
        raise ValueError("a number is no time")
    return datetime.fromisoformat(text.upper())


def in_utc(moment: datetime) -> datetime:
    """Convert a time to UTC. A naive time is assumed to be in UTC already. Raises: OverflowError."""
    return moment.astimezone(UTC) if moment.tzinfo else moment.replace(tzinfo=UTC)


def pasted_time(typed: str) -> datetime:
    """Parse a time from a URL, a form or a flag, and convert it to UTC. Raises: ValueError."""
    try:
        return in_utc(parse_time(_LOST_PLUS.sub(r"\1+", typed.strip())))
    except OverflowError as error:
        raise ValueError("the year is out of range") from error


def _date(parts: dict[str, str]) -> str:
    day, name = int(parts["day"]), parts.get("month") or parts["either"]
    month = int(name) if name.isdecimal() else [month.startswith(name) for month in _MONTHS].index(True) + 1
    if "either" in parts:
        month, day = sorted((day, month))
        if month != day <= 12:
            raise ValueError("day and month could be swapped")
    return f"{parts['year']}-{month:02}-{day:02}"


def _time(parts: dict[str, str]) -> str:
    hour = int(parts["hour"] or 0)
    if parts["half"]:
        if not 1 <= hour <= 12:
            raise ValueError("no hour of half a day")
        hour = hour % 12 + 12 * (parts["half"] == "pm")
    return f"{hour:02}{parts['rest'] or ':00'}{parts['offset'] or ('Z' if parts['utc'] else '')}"


def duration_in(unit: str, *, example: int, whole: bool = True) -> Callable[[str], float]:
    """Return an argparse type that parses a duration into a number of `unit`. Input may have its own unit, as in `36h`."""

    def read(typed: str) -> float:
        with suppress(ValueError):
            if found := _DURATION.fullmatch(visible(typed).lower()):
                given = found[2] or unit
                (seconds,) = (size for name, size in _SECONDS.items() if _is_short_for(given, name))
                number = Fraction(found[1]) * seconds / _SECONDS[unit]
                if not whole or number.denominator == 1:
                    return int(number) if whole else float(number)
            elif not whole:
                return float(typed)
            else:
                return int(typed)  # the command validates the range
        kind = "a whole number" if whole else "a number"
        raise ArgumentTypeError(f"must be {kind} of {unit}, such as {example} or {example}{unit[0]}")

    return read


def _is_short_for(given: str, unit: str) -> bool:
    return given in (unit, unit[:-1], unit[0], unit[:3], f"{unit[:3]}s")
