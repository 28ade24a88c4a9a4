"""Parsing of times and durations as users type them in forms, URLs and command-line flags."""

import re
from argparse import ArgumentTypeError
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from fractions import Fraction

from fencewatch.workitems.text.invisible import visible
from fencewatch.workitems.text.zones import abbreviation, in_zone, instants, zone_named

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
_ZONE = re.compile(r"(.*)\[([^][]*)\]", re.DOTALL)  # as in RFC 9557
_ABBREVIATION = re.compile(r"(.*[\dm]) (?!utc|gmt)([a-z]{3,5})", re.IGNORECASE)
_DURATION = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([a-z]*)")
_SECONDS = {"seconds": 1, "minutes": 60, "hours": 3_600, "days": 86_400, "weeks": 604_800}


class UnclearTime(ValueError):
    """A time that the clocks of its zone show twice, at both `instants`, or never. The message says what to write."""

    def __init__(self, message: str, instants: tuple[datetime, ...] = ()) -> None:
        super().__init__(message)
        self.instants = instants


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
    """Parse a time from a URL, a form or a flag, and convert it to UTC.

    Without an offset it is in UTC, or in the zone that follows it: `2026-03-01 14:30[Europe/Berlin]`.
    Raises: ValueError, which is an UnclearTime if that zone's clocks skip or repeat the time.
    """
    text, zone, short = typed.strip(), None, ""
    if named := _ZONE.fullmatch(text):
        text, zone = named[1].strip(), zone_named(named[2])
        if zone is None:
            raise ValueError("there is no such zone")
        if abbreviated := _ABBREVIATION.fullmatch(text):
            text, short = abbreviated.groups()
    try:
        found = parse_time(_LOST_PLUS.sub(r"\1+", text))
        if zone is None or found.tzinfo:
            return in_utc(found)
        if ":" not in text and found.time() == datetime.min.time():  # a day begins even if its midnight is skipped
            return in_utc(found.replace(tzinfo=zone))
        return in_utc(_only_instant(found, zone, short))
    except OverflowError as error:
        raise ValueError("the year is out of range") from error


def with_zone(typed: str, zone: str) -> str:
    """Return a text that `pasted_time` reads in the zone with this name, unless the text has its own."""
    return f"{typed.strip()}[{zone}]" if zone and typed.strip() and not _ZONE.fullmatch(typed.strip()) else typed


def without_zone(typed: str) -> str:
    """Undo `with_zone`."""
    return named[1] if (named := _ZONE.fullmatch(typed)) else typed


def as_typed(at: datetime, zone: tzinfo) -> str:
    """Write a time as a user in `zone` would type it. One that the clocks show twice says which: `… 02:30 CEST`."""
    local = in_zone(at, zone)
    reading = local.replace(tzinfo=None)
    text = reading.isoformat(" ").removesuffix(":00")
    if local.tzinfo is not zone:
        return f"{text} UTC"
    other = local.replace(fold=1 - local.fold)
    if other.utcoffset() == local.utcoffset():
        return text
    return f"{text} {abbreviation(local)}" if abbreviation(other) != abbreviation(local) else f"{text} {local:%:z}"


def _only_instant(reading: datetime, zone: tzinfo, short: str) -> datetime:
    """Return when the clocks of `zone` show `reading`, under the abbreviation `short` if there is one."""
    found, written = instants(reading, zone), reading.isoformat(" ").removesuffix(":00")
    if not found:
        later = as_typed(in_utc(reading.replace(tzinfo=zone)), zone)
        raise UnclearTime(
            f"{written} does not exist in {zone}, because the clocks go forward. Write an earlier or a later time,"
            f" such as {later}."
        )
    fitting = [at for at in found if short.lower() in ("", abbreviation(at).lower())]
    if not fitting:
        names = " or ".join(map(abbreviation, found))
        raise UnclearTime(f"At {written}, {zone} has {names}, not {short}. For another zone, write its offset: +02:00.")
    if len(fitting) > 1:
        first, second = (as_typed(at, zone) for at in fitting)
        raise UnclearTime(
            f"{written} occurs twice in {zone}, because the clocks go back. Write {first} for the first, or {second}"
            " for the second.",
            tuple(fitting),
        )
    return fitting[0]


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
