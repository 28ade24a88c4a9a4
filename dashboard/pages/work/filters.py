"""The filter form of the work list, and the links that toggle a filter."""

import datetime
from collections.abc import Collection
from html import escape
from typing import Any
from urllib.parse import urlencode

from django import forms
from django.http import QueryDict
from django.urls import reverse
from django.utils.safestring import SafeString

from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.templatetags.states import state_mark, state_meaning, state_word
from fencewatch.dashboard.templating import Form
from fencewatch.workitems.conf.mirror import is_mirror, is_watching
from fencewatch.workitems.queries.job_facts import registered_targets
from fencewatch.workitems.queries.lists import spell_window
from fencewatch.workitems.queries.overview import UNREGISTERED, WINDOWS, BadFilter, Filters
from fencewatch.workitems.queries.scope import EVENTS, SORTS
from fencewatch.workitems.states import TARGET_NAME, State, Target
from fencewatch.workitems.text.times import EXAMPLE, pasted_time

CAUSE = ("because", "fault")
CONDITIONS = ("stalled", "without_progress", "pending", "closed")
PAST = ("worker", "since", "until", "event")
ORDER = ("order", "sort")
FIELDS = (
    "state",
    *CONDITIONS,
    "begun",
    "type",
    *CAUSE,
    "target",
    "tenant",
    "hours",
    *PAST,
    "error",
    "attempts",
    *ORDER,
)
_SEVERAL = ("state", "type")  # these may be given more than once
_OF_ANY_FORM = ("csrfmiddlewaretoken", "position")  # middleware/replicas.py adds the second
_HINTS = {
    **dict.fromkeys(("since", "until"), f"Write a time such as {EXAMPLE}, in UTC or with an offset."),
    "attempts": "Write a whole number from 1, which means at least so many.",
    "event": f"Use one of: {', '.join(EVENTS)}.",
    "sort": f"Use one of: {', '.join(SORTS)}. A minus sign before it reverses the order.",
}
CHIPS = (
    *("stalled", "without_progress", "unknown", "quarantined", "failed_terminal"),
    *("claimed", "queued", "pending", "succeeded", "closed"),
)
_NOT_WATCHED = ("pending", "succeeded", "closed")  # `fencewatch watch` does not list these


class TimeField(forms.CharField):
    """A time as people paste it, in UTC unless it has an offset."""

    def clean(self, value: Any) -> datetime.datetime | None:
        text = super().clean(value)
        try:
            return pasted_time(text) if text else None
        except ValueError:
            raise forms.ValidationError("no time") from None


class JobTypesField(forms.MultipleChoiceField):
    """Any names of job types, since a list can show unregistered ones too."""

    def to_python(self, value: Any) -> list[str]:
        return [name for text in super().to_python(value) or () if (name := text.strip())]

    def valid_value(self, value: str) -> bool:
        return len(value) <= 100 and "\0" not in value


class FilterForm(Form):
    """The form that parses the work list's filters from the query string.

    An invalid value is an error, because ignoring it would list more items than the user asked for.
    """

    state = forms.MultipleChoiceField(choices=[(state.value, state.value) for state in State], required=False)
    stalled = forms.ChoiceField(choices=[("yes", "yes")], required=False)
    without_progress = forms.ChoiceField(choices=[("yes", "yes")], required=False)
    pending = forms.ChoiceField(choices=[("yes", "yes")], required=False)
    closed = forms.ChoiceField(choices=[("yes", "yes")], required=False)
    begun = forms.ChoiceField(
        label="Effect", choices=[("", "Any"), ("yes", "May have acted"), ("no", "Has not acted")], required=False
    )
    type = JobTypesField(label="Job type", required=False)
    because = forms.CharField(max_length=100, required=False, strip=False)
    fault = forms.CharField(max_length=200, required=False, strip=False)
    target = forms.ChoiceField(
        label="Target",
        choices=[
            ("", "Any"),
            *((target.value, f"{target.value} · {TARGET_NAME[target]}") for target in Target),
            (UNREGISTERED, "Unregistered"),
        ],
        required=False,
    )
    tenant = forms.RegexField(label="Tenant", regex=r"\A[0-9a-f]{64}\Z", required=False)
    hours = forms.TypedChoiceField(
        label="Finished within",
        choices=[("", ""), *((str(hours), spell_window(hours)) for hours in WINDOWS)],
        coerce=int,
        empty_value=None,
        required=False,
    )
    worker = forms.CharField(label="Worker", max_length=200, required=False)
    since = TimeField(label="Since", max_length=100, required=False)
    until = TimeField(label="Until", max_length=100, required=False)
    event = forms.ChoiceField(label="Event", choices=[("", "Any"), *EVENTS.items()], required=False)
    error = forms.CharField(label="Error", max_length=200, required=False)
    attempts = forms.IntegerField(label="Min. attempts", min_value=1, max_value=2**31 - 1, required=False)
    order = forms.ChoiceField(choices=[(order, order) for order in ("", "oldest", "newest")], required=False)
    sort = forms.ChoiceField(choices=[(way + name, name) for name in SORTS for way in ("", "-")], required=False)

    def __init__(self, data: Any) -> None:
        # Django would copy each field, which takes longer than the parsing.
        self.base_fields = {}  # type: ignore[misc]
        super().__init__(data)
        self.fields = type(self).base_fields

    def filters(self) -> Filters:
        """Return the parsed filters, or raise BadFilter with the names of the invalid ones."""
        if not self.is_valid():
            parts = ", ".join(f"“{name}”" for name in self.errors)
            hints = dict.fromkeys(_HINTS.get(name, "Choose it again.") for name in self.errors)
            raise BadFilter(f"the value of the filter {parts} is not valid. {' '.join(hints)}")
        for name, values in self.data.lists() if isinstance(self.data, QueryDict) else ():
            if name in FIELDS and name not in _SEVERAL and len(set(values)) > 1:
                raise BadFilter(f"the filter “{name}” has several values. Keep one.")
        asked = self.cleaned_data
        optional: dict[str, Any] = {name: asked[name] or None for name in (*CAUSE, *PAST, "error", "attempts")}
        return Filters(
            states=tuple(State(value) for value in asked["state"]),
            stalled=bool(asked["stalled"]),
            without_progress=bool(asked["without_progress"]),
            pending=bool(asked["pending"]),
            closed=bool(asked["closed"]),
            begun={"yes": True, "no": False}.get(asked["begun"]),
            job_types=tuple(dict.fromkeys(asked["type"])),
            targets=(asked["target"],) if asked["target"] else (),
            tenant=bytes.fromhex(asked["tenant"]) if asked["tenant"] else None,
            window_hours=asked["hours"],
            **optional,
        ).in_order(asked["sort"] or ("-age" if asked["order"] == "oldest" else "age"))


def filters_in(data: QueryDict, *, besides: Collection[str] = ()) -> Filters:
    """Parse the work list's filters from a query or a form, whose other fields are named in `besides`.

    Raise BadFilter for an invalid value or an unknown name.
    """
    refuse_unknown(data, known=FIELDS, besides=besides)
    return FilterForm(data).filters()


def refuse_unknown(data: QueryDict, *, known: Collection[str], besides: Collection[str]) -> None:
    """Raise BadFilter if a query or a form has a field that is neither a `known` filter nor named in `besides`."""
    if unknown := [name for name in data if name not in (*known, *besides, *_OF_ANY_FORM)]:
        names = ", ".join(f"“{name[:60]}”" for name in unknown[:5])
        raise BadFilter(f"there is no filter {names} here. {f'Use: {", ".join(known)}.' if known else 'Remove it.'}")


def pairs_in(data: QueryDict) -> list[tuple[str, str]]:
    """Return the filters that are set in a query or a form, without the order, as (name, value)."""
    return [(name, value) for name in FIELDS if name not in ORDER for value in data.getlist(name) if value]


class FilterBar:
    """The fields above the work list.

    This class builds their HTML itself, because Django's widgets would render two templates for each option.
    """

    def __init__(self, query: QueryDict, *, person: Person) -> None:
        self.query, self.targets = query, registered_targets()
        self.many_tenants = len(person.tenants) > 1
        hours = [(str(hours), spell_window(hours)) for hours in WINDOWS]
        default = hours[-1 if any(query.get(name) for name in PAST) else 0]
        self._choices = {
            "type": [("", "Any"), *((name, name) for name in self.targets)],
            "tenant": [("", "All"), *((tenant.full, tenant.label) for tenant in person.tenants)],
            "hours": [("" if one == default and one[0] != query.get("hours") else one[0], one[1]) for one in hours],
        }
        shown = {
            "type": len(query.getlist("type")) < 2,
            "tenant": self.many_tenants,
            "event": not is_mirror(),  # scans record none of the workers' events
            "hours": State.SUCCEEDED.value in query.getlist("state") or bool(query.get("hours")),
        }
        names = ("type", "tenant", "worker", "since", "until", "error", "attempts", "event", "begun", "target", "hours")
        self._names = [name for name in names if shown.get(name, True)]

    @property
    def kept(self) -> list[tuple[str, str]]:
        """The active filters that have no field, and the order, as hidden fields, so that submitting keeps them."""
        return [(name, value) for name in FIELDS if name not in self._names for value in self.query.getlist(name)]

    @property
    def fields(self) -> SafeString:
        """The labelled fields as HTML."""
        return SafeString("".join(map(self._field, self._names)))

    def _field(self, name: str) -> str:
        field: Any = FilterForm.base_fields[name]
        chosen, named = self.query.get(name, ""), f'name="{name}" id="id_{name}"'
        if isinstance(field, forms.ChoiceField) or name in self._choices:
            choices = dict(self._choices.get(name) or field.choices)
            choices.setdefault(chosen, chosen)
            options = "".join(
                f'<option value="{escape(value)}"{" selected" if value == chosen else ""}>{escape(text)}</option>'
                for value, text in choices.items()
                if text
            )
            control = f"<select {named}>{options}</select>"
        else:
            more = ' inputmode="numeric"' if name == "attempts" else ""
            if isinstance(field, TimeField):
                more, chosen = ' placeholder="YYYY-MM-DD hh:mm"', _in_utc(chosen)
            control = f'<input type="text" {named} value="{escape(chosen)}" spellcheck="false"{more}>'
        label = f"{field.label} (UTC)" if isinstance(field, TimeField) else field.label
        return f'<label class="f-{name}{" set" if chosen else ""}"><span>{label}</span>{control}</label>'


def _in_utc(text: str) -> str:
    """Rewrite a pasted time in UTC, to show how it was read. Keep a text that is no time, for the user to correct."""
    try:
        return pasted_time(text[:101]).replace(tzinfo=None).isoformat(" ").removesuffix(":00") if text else ""
    except ValueError:
        return text


def chips(data: QueryDict) -> SafeString:
    """Render the links that toggle the work list's filters: one per state, and per condition such as `stalled`.

    Several states can be selected together, whereas a condition replaces them. Every link clears the filter by failure
    cause, because a cause applies to one state only.
    """
    states = data.getlist("state")
    others = {name: values for name, values in _first_page(data).items() if name not in (*CAUSE, *CONDITIONS)}
    pairs = {name: urlencode({name: values}, doseq=True) for name, values in others.items()}
    found, url = [], reverse("work")
    hidden = _NOT_WATCHED if is_watching() else ("pending",) * is_mirror()
    for key in [key for key in CHIPS if key not in hidden]:
        chosen = data.get(key) == "yes" if key in CONDITIONS else key in states
        if key in CONDITIONS:
            own = {"state": [], key: [] if chosen else ["yes"]}
        else:
            own = {"state": [state for state in states if state != key] if chosen else [*states, key]}
        merged = pairs | {name: urlencode({name: values}, doseq=True) for name, values in own.items()}
        query = "&".join(filter(None, merged.values()))
        found.append(_chip(key, f"{url}?{query}" if query else url, chosen=chosen))
    return SafeString("\n    ".join(found))


def _chip(key: str, url: str, *, chosen: bool) -> str:
    current, said = (' aria-current="true"', '<span class="visually-hidden">, selected</span>') if chosen else ("", "")
    return (
        f'<a class="chip s-{key}" href="{escape(url)}"{current} id="chip-{key}" title="{escape(state_meaning(key))}">'
        f"{state_mark(key)}{escape(state_word(key))}{said}</a>"
    )


def changed(data: QueryDict, **values: str) -> str:
    """Return the query string of the work list with the filters in `data` and these `values`. An empty one removes."""
    merged = _first_page(data) | {name: [value] if value else [] for name, value in values.items()}
    return urlencode(merged, doseq=True)


def _first_page(data: QueryDict) -> dict[str, list[str]]:
    return {name: [value for value in data.getlist(name) if value] for name in FIELDS if any(data.getlist(name))}
