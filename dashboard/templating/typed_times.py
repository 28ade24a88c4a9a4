"""The one field in which pages take a date or a time.

A text without an offset is in UTC, as in the API and in commands, unless its form or URL names a zone in the parameter
`zone`. So its meaning never depends on who sends it.
"""

import datetime
from collections.abc import Mapping
from typing import Any

from django import forms
from django.utils import timezone
from django.utils.functional import lazy

from fencewatch.workitems.text.times import EXAMPLE, UnclearTime, as_typed, pasted_time, with_zone, without_zone
from fencewatch.workitems.text.zones import abbreviation, in_zone

ZONE = "zone"
LONGEST = 100  # characters
PLACEHOLDER = "YYYY-MM-DD hh:mm"
WRITE_A_TIME = f"Enter a date and time such as {EXAMPLE}."


def _with_zone_name(label: str) -> str:
    return f"{label} ({timezone.get_current_timezone_name()})"


zoned = lazy(_with_zone_name, str)
"""Add the viewer's zone to a label, when it is shown: `From (Europe/Berlin)`."""


def sent_time(data: Mapping[str, Any], name: str) -> str:
    """Return the text of a form's time field, with the form's zone, for `pasted_time`."""
    return with_zone(str(data.get(name) or ""), str(data.get(ZONE) or ""))


def shown_time(text: str) -> str:
    """Rewrite a time in the viewer's zone, to show how it was read. Keep any other text, for the user to correct."""
    try:
        return as_typed(pasted_time(text[: LONGEST + 1]), timezone.get_current_timezone()) if text else ""
    except ValueError:
        return without_zone(text)


def named_time(text: str) -> str:
    """Rewrite a time as `shown_time` does, but always with its zone: `2026-03-01 14:30 CET`."""
    try:
        at = in_zone(pasted_time(text[: LONGEST + 1]), timezone.get_current_timezone())
    except ValueError:
        return without_zone(text)
    return f"{at.replace(tzinfo=None).isoformat(' ').removesuffix(':00')} {abbreviation(at)}"


class MomentInput(forms.TextInput):
    """A text input for a time in the viewer's zone. Its form needs `{% zone_field %}`."""

    def __init__(self) -> None:
        super().__init__({"placeholder": PLACEHOLDER, "spellcheck": "false", "autocomplete": "off", "class": "time"})

    def format_value(self, value: Any) -> str | None:
        return shown_time(str(value)) if value else None

    def value_from_datadict(self, data: Mapping[str, Any], files: Any, name: str) -> str:
        return sent_time(data, name)


class MomentField(forms.CharField):
    """An optional field for a time, which it returns in UTC."""

    widget = MomentInput
    default_error_messages = {"invalid": WRITE_A_TIME}

    def __init__(self, label: str, **more: Any) -> None:
        super().__init__(label=zoned(label), max_length=LONGEST, required=False, **more)

    def clean(self, value: Any) -> datetime.datetime | None:
        """Parse the time, or raise ValidationError."""
        try:
            text = super().clean(value)
            return pasted_time(text) if text else None
        except UnclearTime as error:
            raise forms.ValidationError(str(error)) from None
        except ValueError, forms.ValidationError:
            raise forms.ValidationError(self.error_messages["invalid"]) from None
