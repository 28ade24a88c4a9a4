"""The filter fields of the work list, and the links that toggle a filter."""

from collections.abc import Collection, Mapping
from html import escape
from urllib.parse import urlencode

from django.http import QueryDict
from django.urls import reverse
from django.utils.safestring import SafeString

from fencewatch.dashboard.pages.common.time_filters import readings
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.services.filters import FIELDS
from fencewatch.dashboard.templatetags.durations import zone_field
from fencewatch.dashboard.templatetags.states import state_mark, state_meaning, state_word
from fencewatch.dashboard.templating.typed_times import PLACEHOLDER, named_time, shown_time, zoned
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.features.foreign.job_types import TARGETS
from fencewatch.workitems.queries.common.job_facts import registered_targets
from fencewatch.workitems.queries.common.scope import FILTERS, WINDOWS
from fencewatch.workitems.queries.common.type_labels import type_label
from fencewatch.workitems.queries.status.mirror import Status
from fencewatch.workitems.queries.work.lists import window_in_words
from fencewatch.workitems.queries.work.state_counts import Count
from fencewatch.workitems.states import LEGACY, State

CAUSE = ("because", "fault")
TIMES = tuple(one.name for one in FILTERS.values() if one.kind == "time")
_LABELLED = {one.name: one for one in FILTERS.values() if one.label}
# The fields that come first above the list. The others follow as they are declared.
_FIRST = ("type", "tenant", "worker", "since", "until", "error", "attempts", "event")
CHIPS = (
    *("stalled", "without_progress", "dead", "unknown", "quarantined", "failed_terminal"),
    *("retrying", "claimed", "queued", "pending", "succeeded", "closed"),
)
CONDITIONS = tuple(key for key in CHIPS if key in FIELDS)


class FilterBar:
    """The fields above the work list.

    This class builds their HTML itself, because Django's widgets would render two templates for each option.
    """

    def __init__(
        self,
        query: QueryDict,
        *,
        person: Person,
        cause: str = "",
        absent: Collection[str] = (),
        mirror: Status | None = None,
    ) -> None:
        """`cause` has the words for the cause that the filters select, if they select one.

        `absent` names the columns that a mirrored table lacks.
        """
        can = abilities()
        self.query, self.targets, self._cause = query, registered_targets(), cause
        names = [name for name in self.targets if name != LEGACY or not (mirror and mirror.lacks_untyped_jobs)]
        self.many_tenants = len(person.tenants) > 1
        hours = [(str(hours), window_in_words(hours)) for hours in WINDOWS]
        default = hours[-1 if any(query.get(one.name) for one in FILTERS.values() if one.looks_back) else 0]
        self._choices = {
            "type": [("", "Any"), *((name, type_label(name)) for name in names)],
            "tenant": [("", "All"), *((tenant.full, tenant.label) for tenant in person.tenants)],
            "hours": [("" if one == default and one[0] != query.get("hours") else one[0], one[1]) for one in hours],
        }
        if not can.run_jobs:  # its job types come from a file
            declarable = {*TARGETS.values(), query.get("target")}
            options = _LABELLED["target"].options.items()
            self._choices["target"] = [("", "Any"), *(option for option in options if option[0] in declarable)]
        shown = {
            **{name: len(query.getlist(name)) < 2 for name, one in _LABELLED.items() if one.several},
            "tenant": self.many_tenants,
            "event": can.see_claims,
            "target": can.run_jobs or len(set(self.targets.values())) > 1 or bool(query.get("target")),
            "worker": "lease_owner" not in absent or bool(query.get("worker")),
            "attempts": "attempts" not in absent or bool(query.get("attempts")),
            "hours": State.SUCCEEDED.value in query.getlist("state") or bool(query.get("hours")),
        }
        self._names = [name for name in dict.fromkeys((*_FIRST, *_LABELLED)) if shown.get(name, True)]

    @property
    def kept(self) -> list[tuple[str, str]]:
        """The active filters that have no field, and the order, as hidden fields, so that submitting keeps them."""
        return [(name, value) for name in FIELDS if name not in self._names for value in self.query.getlist(name)]

    @property
    def fields(self) -> SafeString:
        """The labelled fields as HTML."""
        return SafeString("".join(map(self._field, self._names)) + zone_field())

    @property
    def active(self) -> list[str]:
        """The filters that are set, in words, to be shown while the fields are folded."""
        conditions = [key for key in CONDITIONS if self.query.get(key)]
        found = [state_word(key) for key in CHIPS if key in (*conditions, *self.query.getlist("state"))]
        for one in FILTERS.values():
            if one.label or (one.name in CAUSE and not self._cause):
                label, texts = one.label or "Cause", dict(self._choices.get(one.name) or one.options)
                found += [
                    f"{label}: {named_time(value) if one.kind == 'time' else texts.get(value, value)}"
                    for value in filter(None, self.query.getlist(one.name))
                ]
        return found + [f"Cause: {self._cause}"] * bool(self._cause and any(map(self.query.get, CAUSE)))

    @property
    def readings(self) -> list[tuple[str, str]]:
        """The choices for a time that the clocks show twice, each as a label and a query."""
        return readings(self.query, *TIMES)

    def _field(self, name: str) -> str:
        one = _LABELLED[name]
        label = zoned(one.label) if one.kind == "time" else one.label
        chosen, named = self.query.get(name, ""), f'name="{name}" id="id_{name}"'
        if one.options or name in self._choices:
            choices = dict(self._choices.get(name) or {"": "Any", **one.options})
            choices.setdefault(chosen, type_label(chosen) if name == "type" else chosen)
            options = "".join(
                f'<option value="{escape(value)}"{" selected" if value == chosen else ""}>{escape(text)}</option>'
                for value, text in choices.items()
                if text
            )
            control = f"<select {named}>{options}</select>"
        else:
            more = ' inputmode="numeric"' if one.kind == "count" else ""
            if one.kind == "time":
                more, chosen = f' class="time" placeholder="{PLACEHOLDER}"', shown_time(chosen)
            control = f'<input type="text" {named} value="{escape(chosen)}" spellcheck="false"{more}>'
        return f'<label class="f-{name}{" set" if chosen else ""}"><span>{label}</span>{control}</label>'


def chips(data: QueryDict, counts: Mapping[str, Count] = {}, *, mirror: Status | None = None) -> SafeString:
    """Render the links that toggle the work list's filters: one per state, and per condition such as `stalled`.

    Several states can be selected together, whereas a condition replaces them. Every link clears the filter by failure
    cause, because a cause applies to one state only. States that the `mirror` cannot have get no link.
    """
    states = data.getlist("state")
    others = {name: values for name, values in _first_page(data).items() if name not in (*CAUSE, *CONDITIONS)}
    pairs = {name: urlencode({name: values}, doseq=True) for name, values in others.items()}
    found, url = [], reverse("work")
    can = abilities()
    offered = {"pending": can.run_jobs, "succeeded": can.list_finished, "closed": can.list_finished}
    offered["dead"] = bool((mirror and mirror.has_dead_rows) or data.get("dead"))
    offered["quarantined"] = not (mirror and mirror.lacks_quarantine) or "quarantined" in states
    for key in [key for key in CHIPS if offered.get(key, True)]:
        chosen = data.get(key) == "yes" if key in CONDITIONS else key in states
        if key in CONDITIONS:
            own = {"state": [], key: [] if chosen else ["yes"]}
        else:
            own = {"state": [state for state in states if state != key] if chosen else [*states, key]}
        merged = pairs | {name: urlencode({name: values}, doseq=True) for name, values in own.items()}
        query = "&".join(filter(None, merged.values()))
        found.append(
            _chip(key, f"{url}?{query}" if query else url, counts[key].text if key in counts else "", chosen=chosen)
        )
    return SafeString("\n    ".join(found))


def _chip(key: str, url: str, count: str, *, chosen: bool) -> str:
    current, said = (' aria-current="true"', '<span class="visually-hidden">, selected</span>') if chosen else ("", "")
    number = f' <span class="figures{" none" * (count == "0")}">{count}</span>' if count else ""
    return (
        f'<a class="chip s-{key}" href="{escape(url)}"{current} id="chip-{key}" title="{escape(state_meaning(key))}">'
        f"{state_mark(key)}{escape(state_word(key))}{number}{said}</a>"
    )


def changed(data: QueryDict, **values: str) -> str:
    """Return the query string of the work list with the filters in `data` and these `values`. An empty one removes."""
    merged = _first_page(data) | {name: [value] if value else [] for name, value in values.items()}
    return urlencode(merged, doseq=True)


def _first_page(data: QueryDict) -> dict[str, list[str]]:
    return {name: [value for value in data.getlist(name) if value] for name in FIELDS if any(data.getlist(name))}
