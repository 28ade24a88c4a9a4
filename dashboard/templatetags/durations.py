"""Formatting of times and durations. All times come from the database's clock."""

import datetime
from html import escape

from django import template
from django.utils.html import format_html
from django.utils.safestring import SafeString

from fencewatch.workitems.onboarding.shadow.facts import format_duration as spell_briefly
from fencewatch.workitems.queries.overview import spell

register = template.Library()
register.filter("brief", spell_briefly)  # `0.4 s`, `45 s` or `12 min`

SOON_SECONDS = 300


@register.filter
def duration(seconds: float | None) -> str:
    """Format seconds as `42 s`, `17 min`, `3 h 22 min` or `2 d 4 h`, and None as ""."""
    return "" if seconds is None else spell(seconds)


@register.filter
def exact(at: datetime.datetime | None) -> str:
    """Format a time as `2026-12-01 02:11:07.123 UTC`."""
    return f"{_utc(at).isoformat(' ', 'milliseconds')[:-6]} UTC" if at else ""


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
    """Render a UTC time of day, with the date unless it is today. The exact time is a tooltip."""
    if at is None:
        return ""
    when = _utc(at)
    form = "%H:%M:%S" if now is not None and _utc(now).date() == when.date() else "%d %b %H:%M:%S"
    return _clock(when, form)


@register.simple_tag
def local(at: datetime.datetime) -> SafeString:
    """Render a date and time in its own zone, such as `Mon 01 Mar 2027 06:00 CET`. The time in UTC is a tooltip."""
    shown = at.strftime(f"%a %d %b %Y %H:%M{':%S' if at.second else ''} %Z")
    return format_html('<time datetime="{}" title="{}">{}</time>', _utc(at).isoformat(), exact(at), shown)


@register.simple_tag
def until(at: datetime.datetime | None, now: datetime.datetime) -> SafeString | str:
    """Render `until 10:36 UTC`, adding seconds if that is soon and the date unless it is today."""
    if at is None:
        return ""
    when = _utc(at)
    form = "%H:%M:%S" if (at - now).total_seconds() < SOON_SECONDS else "%H:%M"
    form = form if _utc(now).date() == when.date() else f"%d %b {form}"
    return SafeString(f"until {_clock(when, form)}")


@register.simple_tag
def since(at: datetime.datetime, now: datetime.datetime) -> SafeString:
    """Render `since 02:11 UTC`, with the date unless it is today."""
    when = _utc(at)
    form = "%H:%M" if _utc(now).date() == when.date() else "%d %b %H:%M"
    return SafeString(f"since {_clock(when, form)}")


@register.simple_tag
def as_of(at: datetime.datetime, age: str) -> SafeString:
    """Render `as of 10:36:05 UTC, 0.4 s old`. app.js keeps both values current while the page is open."""
    return format_html(
        '<span data-as-of>as of {0}, <span data-age="{1}">{1} s</span> old</span>', moment(at, at), age or "0"
    )


# These two skip format_html for speed: a list has hundreds of times, and a time needs no escaping.
def _clock(when: datetime.datetime, form: str) -> SafeString:
    return SafeString(f"<time {_attributes(when)}>{when.strftime(form)} UTC</time>")


def _time(at: datetime.datetime, *, seconds: float, word: str, count: str) -> SafeString:
    word = word and escape(word)
    return SafeString(
        f'<time {_attributes(_utc(at))} data-{count}="{int(max(0, seconds))}"'
        f' data-word="{word}">{f"{spell(seconds)} {word}".rstrip()}</time>'
    )


def _attributes(utc: datetime.datetime) -> str:
    """Return the attributes `datetime` and `title`. The title is `exact(utc)`, cut from the other to format only once."""
    iso = utc.isoformat()
    return f'datetime="{iso}" title="{iso[:10]} {iso[11:19]}.{utc.microsecond // 1000:03} UTC"'


def _utc(at: datetime.datetime) -> datetime.datetime:
    return at.astimezone(datetime.UTC)
