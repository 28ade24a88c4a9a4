"""Formatting of times and durations. All times come from the database's clock, and are shown in the viewer's zone."""

import datetime
from html import escape
from urllib.parse import urlencode

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString
from django.utils.timezone import get_current_timezone, get_current_timezone_name

from fencewatch.dashboard.templating.typed_times import ZONE, shown_time
from fencewatch.workitems.features.shadow.facts import format_duration as spell_briefly
from fencewatch.workitems.queries.common.rows import duration_in_words
from fencewatch.workitems.text.zones import abbreviation, in_zone

register = template.Library()
register.filter("brief", spell_briefly)  # `0.4 s`, `45 s` or `12 min`
register.filter("typed", shown_time)

SOON_SECONDS = 300


@register.filter
def duration(seconds: float | None) -> str:
    """Format seconds as `42 s`, `17 min`, `3 h 22 min` or `2 d 4 h`, and None as ""."""
    return "" if seconds is None else duration_in_words(seconds)


@register.filter
def exact(at: datetime.datetime | None) -> str:
    """Format a time as `2026-12-01 02:11:07.123 UTC`, or as `2026-12-01 03:11:07.123 CET (02:11:07 UTC)`."""
    return _exact(_shown(at)) if at else ""


@register.filter
def to_minute(at: datetime.datetime) -> str:
    """Format a time as `2026-12-01 03:11 CET`."""
    when = _shown(at)
    return f"{when:%Y-%m-%d %H:%M} {abbreviation(when)}"


@register.simple_tag
def dated(at: datetime.datetime, *, seconds: bool = False) -> SafeString:
    """Render `2026-12-01 03:11 CET`, with the exact time as a tooltip."""
    return _clock(_shown(at), "%Y-%m-%d %H:%M:%S" if seconds else "%Y-%m-%d %H:%M")


@register.simple_tag
def zone_name() -> str:
    """Return the name of the viewer's zone, such as `Europe/Berlin`."""
    return get_current_timezone_name()


@register.simple_tag
def zone_field(zone: str = "") -> SafeString | str:
    """Render the hidden field that says in which zone a form's times are typed: the viewer's, unless `zone` is given."""
    zone = zone or get_current_timezone_name()
    return "" if zone == "UTC" else format_html('<input type="hidden" name="{}" value="{}">', ZONE, zone)


@register.simple_tag
def zone_parameter() -> str:
    """Return `&zone=Europe/Berlin`, to follow a day in a link, or nothing if the viewer's zone is UTC."""
    zone = get_current_timezone_name()
    return "" if zone == "UTC" else f"&{urlencode({ZONE: zone})}"


@register.simple_tag
def also_in_utc(at: datetime.datetime) -> str:
    """Return ` (02:11:07 UTC)`, or nothing if the viewer's zone is UTC."""
    return _in_utc(_shown(at))


@register.simple_tag
def ago(at: datetime.datetime | None, now: datetime.datetime, word: str = "ago") -> SafeString | str:
    """Render the time from `at` to `now`, followed by `word`, with the exact time as a tooltip."""
    return "" if at is None else _time(at, seconds=(now - at).total_seconds(), word=word, count="up")


@register.simple_tag
def left(at: datetime.datetime | None, now: datetime.datetime, word: str = "left") -> SafeString | str:
    """Render the time remaining from `now` until `at`, with the exact time as a tooltip."""
    return "" if at is None else _time(at, seconds=(at - now).total_seconds(), word=word, count="down")


@register.simple_tag
def moment(at: datetime.datetime | None, now: datetime.datetime | None = None) -> SafeString | str:
    """Render a time of day, with the date unless it is today. The exact time is a tooltip."""
    if at is None:
        return ""
    when = _shown(at)
    form = "%H:%M:%S" if now is not None and _shown(now).date() == when.date() else "%d %b %H:%M:%S"
    return _clock(when, form)


@register.simple_tag
def local(at: datetime.datetime) -> SafeString:
    """Render a date and time in its own zone, such as `Mon 01 Mar 2027 06:00 CET`. The exact time is a tooltip."""
    shown = at.strftime(f"%a %d %b %Y %H:%M{':%S' if at.second else ''} %Z")
    return format_html('<time datetime="{}" title="{}">{}</time>', _utc(at).isoformat(), exact(at), shown)


@register.simple_tag
def until(at: datetime.datetime | None, now: datetime.datetime) -> SafeString | str:
    """Render `until 10:36 UTC`, adding seconds if that is soon and the date unless it is today."""
    if at is None:
        return ""
    when = _shown(at)
    form = "%H:%M:%S" if (at - now).total_seconds() < SOON_SECONDS else "%H:%M"
    form = form if _shown(now).date() == when.date() else f"%d %b {form}"
    return SafeString(f"until {_clock(when, form)}")


@register.simple_tag
def since(at: datetime.datetime, now: datetime.datetime, word: str = "since") -> SafeString:
    """Render `since 02:11 UTC`, with the date unless it is today."""
    when = _shown(at)
    form = "%H:%M" if _shown(now).date() == when.date() else "%d %b %H:%M"
    return SafeString(f"{escape(word)} {_clock(when, form)}")


@register.simple_tag
def as_of(at: datetime.datetime, age: str) -> SafeString:
    """Render `as of 10:36:05 UTC, 0.4 s old`. app.js keeps both values current while the page is open."""
    return format_html(
        '<span data-as-of>as of {0}, <span data-age="{1}">{1} s</span> old</span>', moment(at, at), age or "0"
    )


# These two skip format_html for speed: a list has hundreds of times, and a time needs no escaping.
def _clock(when: datetime.datetime, form: str) -> SafeString:
    return SafeString(f"<time {_attributes(when)}>{when.strftime(form)} {abbreviation(when)}</time>")


def _time(at: datetime.datetime, *, seconds: float, word: str, count: str) -> SafeString:
    word = word and escape(word)
    return SafeString(
        f'<time {_attributes(_shown(at))} data-{count}="{int(max(0, seconds))}"'
        f' data-word="{word}">{f"{duration_in_words(seconds)} {word}".rstrip()}</time>'
    )


def _attributes(when: datetime.datetime) -> str:
    return f'datetime="{_utc(when).isoformat()}" title="{_exact(when)}"'


def _exact(when: datetime.datetime) -> str:
    return f"{when.isoformat(' ', 'milliseconds')[:23]} {abbreviation(when)}{_in_utc(when)}"


def _in_utc(when: datetime.datetime) -> str:
    """Return the time in UTC as a remark, with its date if that differs."""
    if when.tzname() == "UTC":
        return ""
    utc = _utc(when)
    return f" ({utc.isoformat(' ')[11 if utc.day == when.day else 0 : 19]} UTC)"


def _shown(at: datetime.datetime) -> datetime.datetime:
    return in_zone(at, get_current_timezone())


def _utc(at: datetime.datetime) -> datetime.datetime:
    return at.astimezone(datetime.UTC)
