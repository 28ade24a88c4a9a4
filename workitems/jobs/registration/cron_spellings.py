"""Translation of other schedulers' cron spellings into those of cronsim, and the warning about a sixth field.

A job type stores the translation, so every release can read it. An expression that cronsim accepts stays as it is,
and so does its job type's fingerprint.
"""

import re
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

from fencewatch.workitems.jobs.schedule import Schedule

_SHORTHANDS = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_MONTHS = [
    *("JANUARY", "FEBRUARY", "MARCH", "APRIL", "MAY", "JUNE"),
    *("JULY", "AUGUST", "SEPTEMBER", "OCTOBER", "NOVEMBER", "DECEMBER"),
]
_DAYS = ["SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY"]
# Each field's values in the order in which they repeat, and their names.
_FIELDS: dict[str, tuple[range, list[str]]] = {
    "second": (range(60), []),
    "minute": (range(60), []),
    "hour": (range(24), []),
    "day of month": (range(1, 32), []),
    "month": (range(1, 13), _MONTHS),
    "day of week": (range(7), _DAYS),
}
_RANGE = re.compile(r"(\w+)-(\w+)(?:/(\d+))?", re.ASCII)


def translated(cron: str) -> str:
    """Return an expression without shorthands, long names and wrapping ranges. Errors are left for cronsim to find."""
    fields = _SHORTHANDS.get(cron.strip().lower(), cron).split()
    if len(fields) not in (5, 6):
        return " ".join(fields)
    return " ".join(
        ",".join(_unwrapped(term, values, names) for term in _abbreviated(field, names).split(","))
        for field, (values, names) in zip(fields, list(_FIELDS.values())[-len(fields) :], strict=True)
    )


def _abbreviated(field: str, names: list[str]) -> str:
    """Cut names such as `monday` and `sept` to three letters."""

    def short(word: re.Match[str]) -> str:
        return next((name[:3] for name in names if name.startswith(word[0].upper())), word[0])

    return re.sub("[A-Za-z]{4,}", short, field)


def _unwrapped(term: str, values: range, names: list[str]) -> str:
    """Split a range that ends before it starts, such as `22-2`. A step counts on across the end, as in Celery."""
    found = _RANGE.fullmatch(term)
    if found is None:
        return term
    numbers = {name[:3]: value for name, value in zip(names, values, strict=False)}
    start, end = (int(word) if word.isdigit() else numbers.get(word.upper(), -1) for word in found.group(1, 2))
    step = int(found[3] or 1)
    highest = 7 if names is _DAYS else values[-1]  # Sunday is both 0 and 7
    if not values[0] <= end < start <= highest or step == 0:
        return term
    parts = [range(start, values.stop), range(values.start, end + 1)]
    if step > 1:
        return ",".join(map(str, [*parts[0], *parts[1]][::step]))
    return ",".join(f"{part[0]}-{part[-1]}" if len(part) > 1 else str(part[0]) for part in parts if part)


def seconds_warning(schedule: Schedule) -> str | None:
    """Return how an expression of six fields is read, or None if the place of the seconds makes no difference."""
    fields = schedule.cron.split()
    if len(fields) != len(_FIELDS) or len(set(fields)) == 1:
        return None
    times: list[str] = []
    time: datetime | None = datetime.now(UTC)
    while time and len(times) < 3 and (time := schedule.next_after(time)):
        times.append(f"{time.astimezone(ZoneInfo(schedule.timezone)):%a %Y-%m-%d %H:%M:%S}")
    meaning = ", ".join(f"{name} {field}" for name, field in zip(_FIELDS, fields, strict=True))
    return (
        f"cron {schedule.cron!r} has six fields, and the seconds come first: {meaning}. It next runs on"
        f" {', '.join(times)} in {schedule.timezone}. If it comes from croniter or procrastinate, which put the"
        " seconds last, move its last field to the front."
    )
