"""The filter form of the work list, and the links that toggle a filter."""

from dataclasses import dataclass
from html import escape
from typing import Any
from urllib.parse import urlencode

from django import forms
from django.http import QueryDict
from django.utils.safestring import SafeString

from fencewatch.dashboard.people.access import Person
from fencewatch.workitems.queries.lists import spell_window
from fencewatch.workitems.queries.overview import UNREGISTERED, WINDOWS, BadFilter, Filters, JobFacts
from fencewatch.workitems.states import TARGET_NAME, State, Target

CAUSE = ("because", "fault")
CONDITIONS = ("stalled", "without_progress", "pending", "closed")
FIELDS = ("state", *CONDITIONS, "begun", "type", *CAUSE, "target", "tenant", "hours", "order")
CHIPS = (
    *("stalled", "without_progress", "unknown", "quarantined", "failed_terminal"),
    *("claimed", "queued", "pending", "succeeded", "closed"),
)


class FilterForm(forms.Form):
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
    type = forms.CharField(label="Job type", max_length=100, required=False)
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
        choices=[(str(hours), spell_window(hours)) for hours in WINDOWS],
        coerce=int,
        empty_value=str(WINDOWS[0]),
        required=False,
    )
    order = forms.ChoiceField(
        label="Order",
        choices=[("", "Newest first"), ("oldest", "Oldest first"), ("newest", "Newest first")],
        required=False,
    )

    def filters(self) -> Filters:
        """Return the parsed filters, or raise BadFilter with the names of the invalid ones."""
        if not self.is_valid():
            parts = ", ".join(f"“{name}”" for name in self.errors)
            raise BadFilter(f"the value of the filter {parts} is not valid. Choose it again.")
        asked = self.cleaned_data
        return Filters(
            states=tuple(State(value) for value in asked["state"]),
            stalled=bool(asked["stalled"]),
            without_progress=bool(asked["without_progress"]),
            pending=bool(asked["pending"]),
            closed=bool(asked["closed"]),
            begun={"yes": True, "no": False}.get(asked["begun"]),
            job_types=(asked["type"],) if asked["type"] else (),
            because=asked["because"] or None,
            fault=asked["fault"] or None,
            targets=(asked["target"],) if asked["target"] else (),
            tenant=bytes.fromhex(asked["tenant"]) if asked["tenant"] else None,
            window_hours=int(asked["hours"]),
            order="oldest" if asked["order"] == "oldest" else "newest",
        )


class FilterBar:
    """The drop-down filters above the work list.

    This class builds their HTML itself, because Django's widgets would render two templates for each option.
    """

    def __init__(self, query: QueryDict, *, person: Person, job_types: tuple[JobFacts, ...]) -> None:
        self.query, self.job_types = query, job_types
        self.many_tenants = len(person.tenants) > 1
        names = dict.fromkeys([*(facts.name for facts in job_types), query.get("type", "")])
        self._choices = {
            "type": [("", "Any"), *((name, name) for name in names if name)],
            "tenant": [("", "All"), *((tenant.full, tenant.label) for tenant in person.tenants)],
            "order": [("", "Newest first"), ("oldest", "Oldest first")],
        }

    @property
    def kept(self) -> list[tuple[str, str]]:
        """The active filters that have no drop-down, as hidden fields, so that submitting the bar keeps them."""
        return [(name, value) for name in ("state", *CONDITIONS, *CAUSE) for value in self.query.getlist(name)]

    @property
    def selects(self) -> list[dict[str, str]]:
        """The name, label, selected value and HTML options of each drop-down."""
        names = ["begun", "type", "target", "tenant" if self.many_tenants else "", "order"]
        if State.SUCCEEDED.value in self.query.getlist("state"):
            names.append("hours")
        return [self._select(name) for name in names if name]

    def _select(self, name: str) -> dict[str, str]:
        field: Any = FilterForm.base_fields[name]
        chosen = self.query.get(name, "")
        options = "".join(
            f'<option value="{escape(value)}"{" selected" if value == chosen else ""}>{escape(text)}</option>'
            for value, text in self._choices.get(name) or field.choices
        )
        return {"name": name, "label": field.label, "chosen": chosen, "options": SafeString(options)}


@dataclass(frozen=True, kw_only=True)
class Chip:
    """A link that toggles a state or condition filter."""

    key: str
    query: str
    chosen: bool


def chips(data: QueryDict) -> list[Chip]:
    """Build the links that toggle the work list's filters: one per state, and per condition such as `stalled`.

    Several states can be selected together, whereas a condition replaces them. Every link clears the filter by failure
    cause, because a cause applies to one state only.
    """
    states = data.getlist("state")
    others = {name: values for name, values in _first_page(data).items() if name not in (*CAUSE, *CONDITIONS)}
    found = []
    for key in CHIPS:
        chosen = data.get(key) == "yes" if key in CONDITIONS else key in states
        if key in CONDITIONS:
            own = {"state": [], key: [] if chosen else ["yes"]}
        else:
            own = {"state": [state for state in states if state != key] if chosen else [*states, key]}
        found.append(Chip(key=key, query=urlencode(others | own, doseq=True), chosen=chosen))
    return found


def with_cursor(data: QueryDict, cursor: str) -> str:
    """Return the query string for the page of the work list that starts at `cursor`, keeping the filters in `data`."""
    return urlencode(_first_page(data) | {"cursor": [cursor]}, doseq=True)


def _first_page(data: QueryDict) -> dict[str, list[str]]:
    return {name: [value for value in data.getlist(name) if value] for name in FIELDS if any(data.getlist(name))}
