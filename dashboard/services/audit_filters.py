"""The audit log's filters. FILTERS declares them; the page's form and the API's parameters are derived from it."""

from dataclasses import dataclass
from typing import Any, Literal

from django import forms

from fencewatch.dashboard.people.names import id_of
from fencewatch.dashboard.templating import Form
from fencewatch.dashboard.templating.typed_times import MomentField
from fencewatch.workitems.features.audit.entries import COMMAND, OUTCOMES, EntryFilters
from fencewatch.workitems.features.audit.presets import PRESETS
from fencewatch.workitems.queries.common.scope import BadFilter
from fencewatch.workitems.text.invisible import plain

NOBODY = -1  # a user id that matches no entry
YES = "yes"  # the value of a flag that is set
QUERY_NAMES = {"since": "from", "until": "to"}  # `from` is a keyword in Python
PASTE_AN_ID = "Paste an item’s op_…, a tenant’s tn_…, an entry’s number, or 8 or more characters of a batch or request."
DIGEST = "[0-9a-f]{64}"
REQUEST_ID = "[!-~]([ -~]{0,98}[!-~])?"


@dataclass(frozen=True, kw_only=True)
class Filter:
    """One filter of the audit log. A text is limited by `choices`, by `pattern` or by `max_length`."""

    name: str
    label: str
    description: str
    kind: Literal["text", "time", "flag", "uuid", "number"] = "text"
    choices: tuple[str, ...] = ()
    pattern: str = ""
    max_length: int | None = None
    advice: str = "Choose it again."  # after an invalid value; a time has its own
    in_api: bool = True

    @property
    def parameter(self) -> str:
        """The name of this filter in a query string."""
        return QUERY_NAMES.get(self.name, self.name)

    def form_field(self) -> forms.Field:
        """Return the form field that validates and parses this filter."""
        common: dict[str, Any] = {"label": self.label, "required": False}
        if self.kind == "time":
            return MomentField(self.label)
        if self.kind == "uuid":
            return forms.UUIDField(**common)
        if self.kind == "number":
            return forms.IntegerField(min_value=0, max_value=10**18, **common)
        if values := (YES,) if self.kind == "flag" else self.choices:
            return forms.ChoiceField(choices=[("", "Any"), *((one, one.capitalize()) for one in values)], **common)
        if self.pattern:
            return forms.RegexField(rf"\A{self.pattern}\Z", **common)
        return forms.CharField(max_length=self.max_length, strip=self.name != "job_type", **common)


FILTERS = (
    Filter(name="kind", label="Preset", description="One of the audit log's presets.", choices=tuple(PRESETS)),
    Filter(name="people", label="People only", description="Only entries that a user made.", kind="flag"),
    Filter(name="since", label="From", description="Only entries from this time on.", kind="time"),
    Filter(name="until", label="To", description="Only entries before this time.", kind="time"),
    Filter(
        name="actor_name",
        label="Who",
        description="An entry's `who_name`, even if it looks like an id.",
        max_length=150,
    ),
    Filter(
        name="actor",
        label="User",
        description=f"An entry's `who`, or `{COMMAND}` for entries without a user. Other text is read as `actor_name`.",
        max_length=150,
    ),
    Filter(name="verb", label="Action", description="An action, such as `redrive`.", pattern="[A-Za-z0-9_.-]{1,60}"),
    Filter(name="job_type", label="Job type", description="A job type's name.", max_length=200),
    Filter(name="outcome", label="Outcome", description="The entry's outcome.", choices=OUTCOMES),
    Filter(name="tenant", label="Tenant", description="A tenant's label or digest.", pattern=DIGEST),
    Filter(name="item", label="Item", description="An item's digest.", pattern=DIGEST, advice=PASTE_AN_ID),
    Filter(name="batch", label="Batch", description="A batch's id.", kind="uuid", advice=PASTE_AN_ID),
    Filter(
        name="request", label="Request", description="An entry's `request_id`.", pattern=REQUEST_ID, advice=PASTE_AN_ID
    ),
    Filter(
        name="entry", label="Entry", description="An entry's number.", kind="number", advice=PASTE_AN_ID, in_api=False
    ),
)


_Fields: Any = type("_Fields", (Form,), {one.name: one.form_field() for one in FILTERS})


class FilterForm(_Fields):  # type: ignore[misc]
    """The form that parses FILTERS from query parameters."""

    def add_prefix(self, field_name: str) -> str:
        """Return the name of the query parameter that carries this form field."""
        return QUERY_NAMES.get(field_name, field_name)

    def filters(self) -> EntryFilters:
        """Return the parsed filters, or raise BadFilter with the names of the invalid ones."""
        if not self.is_valid():
            parts = ", ".join(f"“{self.add_prefix(name)}”" for name in self.errors)
            advice = next((self._advice(one) for one in FILTERS if one.name in self.errors), PASTE_AN_ID)
            raise BadFilter(f"the value of the filter {parts} is not valid. {advice}")
        asked = {one.name: self.cleaned_data[one.name] for one in FILTERS}
        asked["actor"] = user_id_of(asked["actor"], name=asked.pop("actor_name"))
        asked["people"] = bool(asked["people"])
        asked |= {name: bytes.fromhex(asked[name]) or None for name in ("tenant", "item")}
        return EntryFilters(**asked)

    def _advice(self, one: Filter) -> str:
        return str(self.errors[one.name][0]) if one.kind == "time" else one.advice


def user_id_of(reference: str, *, name: str) -> int | None:
    """Return the id of the user whom both arguments select: None if both are empty, NOBODY if there is no such user.

    `name` is always a username. `reference` is an id, or COMMAND, which gives 0; any other text is a username too.
    """
    found = {read(text) for read, text in ((_referred_to, reference), (_named, name)) if text}
    return NOBODY if len(found) > 1 else next(iter(found), None)


def _referred_to(text: str) -> int:
    if text == COMMAND:
        return 0
    if text.isascii() and text.isdecimal():
        return min(int(text), 2**63 - 1) or NOBODY
    return _named(text)


def _named(name: str) -> int:
    return id_of(name) or id_of(plain(name)) or NOBODY
