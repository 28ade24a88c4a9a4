"""The audit log's filter form."""

import datetime
import re
from typing import Any
from urllib.parse import urlencode

from django import forms
from django.http import QueryDict

from fencewatch.dashboard.people.access import Tenant
from fencewatch.dashboard.people.names import id_of
from fencewatch.dashboard.templating import Form
from fencewatch.workitems.audit import short_ids
from fencewatch.workitems.audit.entries import COMMAND, OUTCOMES, EntryFilters
from fencewatch.workitems.audit.presets import PRESETS
from fencewatch.workitems.audit.rights_history import RIGHTS_VERBS
from fencewatch.workitems.queries.scope import BadFilter
from fencewatch.workitems.text.invisible import plain
from fencewatch.workitems.text.times import EXAMPLE, in_utc, parse_time
from fencewatch.workitems.verbs import VERBS

FIELDS = ("kind", "people", "from", "to", "actor", "verb", "outcome", "id", *short_ids.FILTERS)
IN_BAR = ("since", "until", "actor", "verb", "outcome", "tenant", "id")
WITHOUT_FIELD = ("item", "batch", "request", "entry")  # set by a link, or by an id once it has been looked up
QUERY_NAMES = {"since": "from", "until": "to"}  # `from` is a keyword in Python
# Actions that only commands perform, so they have no button label.
ADMINISTRATION = (
    *(verb for verb in RIGHTS_VERBS if not verb.endswith("_change")),
    *("search", "tokens_end", "mark_entry", "sign_off", "double_effect", "export_ids"),
    *("second_factor_on", "second_factor_off", "second_factor_reset", "recovery_code_use", "recovery_codes_renew"),
    *("decisions_lost", "rights_limit", "adopt_again", "adopt_undo"),
    *("suspend", "restored", "seals_lost", "end_resend_period", "attach", "resume"),
    *("job_type_put", "job_type_retire", "propose_lossless", "confirm_lossless", "withdraw_lossless"),
    *("move_begin", "move_out", "move_in", "move_undo", "move_erase", "tenant_lost", "tenant_recover"),
    *("rotate_key", "redigest", "retire_key", "export_audit", "end_export", "drill_record"),
)
SUGGESTED = {code: verb.button for code, verb in VERBS.items()} | dict.fromkeys(
    ("webhook", "void", *ADMINISTRATION), ""
)
NOBODY = -1
WRITE_A_TIME = f"Enter a date and time such as {EXAMPLE}."
PASTE_AN_ID = "Paste an item’s op_…, a tenant’s tn_…, an entry’s number, or 8 or more characters of a batch or request."
_COMPLETE = {
    "item": r"[0-9a-f]{64}",
    "tenant": r"[0-9a-f]{64}",
    "batch": r"[0-9a-f]{32}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}",
    "request": r"[ -~]{1,100}",
    "entry": r"[0-9]{1,18}",
}


class MomentInput(forms.DateTimeInput):
    """A date and time input, in UTC."""

    input_type = "datetime-local"

    def __init__(self) -> None:
        super().__init__(attrs={"step": "1"})

    def format_value(self, value: Any) -> str | None:
        """Format the value for `datetime-local`, or return None if it is invalid."""
        try:
            return in_utc(parse_time(str(value))).strftime("%Y-%m-%dT%H:%M:%S") if value else None
        except (ValueError, OverflowError):
            return None


class MomentField(forms.CharField):
    """A timestamp field. Values without a time zone are read as UTC."""

    widget = MomentInput

    def clean(self, value: Any) -> datetime.datetime | None:
        """Parse the timestamp, or raise ValidationError."""
        try:
            text = super().clean(value)
            return in_utc(parse_time(text)) if text else None
        except (ValueError, OverflowError, forms.ValidationError):
            raise forms.ValidationError(WRITE_A_TIME) from None


class EntryFilterForm(Form):
    """The form that parses the audit log page's filters from the query string."""

    since = MomentField(label="From (UTC)", max_length=40, required=False)
    until = MomentField(label="To (UTC)", max_length=40, required=False)
    actor = forms.CharField(label="Who", max_length=150, required=False)
    verb = forms.RegexField(label="Action", regex=r"\A[\w.-]{1,60}\Z", required=False)
    outcome = forms.ChoiceField(
        label="Outcome",
        choices=[("", "Any"), *((outcome, outcome.capitalize()) for outcome in OUTCOMES)],
        required=False,
    )
    tenant = forms.RegexField(label="Tenant", regex=r"\A[0-9a-f]{64}\Z", required=False, widget=forms.Select)
    id = forms.CharField(label="Id", max_length=0, required=False)  # the view looks it up, so none may remain
    item = forms.RegexField(regex=rf"\A{_COMPLETE['item']}\Z", required=False)
    batch = forms.UUIDField(required=False)
    request = forms.RegexField(regex=rf"\A{_COMPLETE['request']}\Z", required=False)
    entry = forms.IntegerField(min_value=0, max_value=10**18, required=False)
    kind = forms.ChoiceField(choices=[(code, code) for code in PRESETS], required=False)
    people = forms.ChoiceField(choices=[("yes", "yes")], required=False)

    def __init__(self, data: QueryDict, *, tenants: tuple[Tenant, ...]) -> None:
        pasted = data.copy()
        for name in data.keys() & {"verb", "item", "batch"}:
            pasted[name] = plain(str(data[name]))
        super().__init__(pasted)
        hints = {"actor": f"name, or {COMMAND}", "verb": "revoke", "id": "op_…, batch, request, entry"}
        for name, hint in hints.items():
            self.fields[name].widget.attrs |= {"placeholder": hint, "spellcheck": "false", "autocomplete": "off"}
        del self.fields["id"].widget.attrs["maxlength"]
        self.fields["verb"].widget.attrs["list"] = "verbs"
        self.fields["tenant"].widget.choices = [("", "All"), *((tenant.full, tenant.label) for tenant in tenants)]
        self.tenants = tenants
        chosen = str(data.get("tenant", ""))
        if re.fullmatch(_COMPLETE["tenant"], chosen) and all(tenant.full != chosen for tenant in tenants):
            self.fields["tenant"].widget.choices += [(chosen, short_ids.Match("tenant", chosen).shown)]  # an erased one

    def add_prefix(self, field_name: str) -> str:
        """Return the name of the query parameter that carries this form field."""
        return QUERY_NAMES.get(field_name, field_name)

    def filters(self) -> EntryFilters:
        """Return the parsed filters, or raise BadFilter with the names of the invalid ones."""
        if not self.is_valid():
            parts = ", ".join(f"“{self.add_prefix(name)}”" for name in self.errors)
            advice = WRITE_A_TIME if self.errors.keys() & QUERY_NAMES.keys() else "Choose it again."
            advice = PASTE_AN_ID if self.errors.keys() & {"id", *WITHOUT_FIELD} else advice
            raise BadFilter(f"the value of the filter {parts} is not valid. {advice}")
        asked = self.cleaned_data
        return EntryFilters(
            since=asked["since"],
            until=asked["until"],
            actor=user_id_of(asked["actor"]),
            verb=asked["verb"],
            outcome=asked["outcome"],
            tenant=bytes.fromhex(asked["tenant"]) if asked["tenant"] else None,
            item=bytes.fromhex(asked["item"]) if asked["item"] else None,
            batch=asked["batch"],
            request=asked["request"],
            entry=asked["entry"],
            kind=asked["kind"],
            people=bool(asked["people"]),
        )

    def looked_up(self) -> tuple[str, set[short_ids.Match]] | None:
        """Look up the first incomplete id, and return its parameter with its matches. None if there is no such id."""
        for name in ("id", *short_ids.FILTERS):
            text = plain(str(self.data.get(name, "")))
            if not text or (name != "id" and re.fullmatch(_COMPLETE[name], text)):
                continue
            among = short_ids.FILTERS if name == "id" else (name,)
            labelled = (one for one in self.tenants if "tenant" in among and one.label.lower() == text.lower())
            found = {short_ids.Match("tenant", tenant.full) for tenant in labelled}
            if readings := short_ids.guesses(text, among=among):
                return name, found | short_ids.matches(readings)
            if found:
                return name, found
        return None

    @property
    def shown(self) -> list[forms.BoundField]:
        """The fields of the audit log's filter bar. The tenant field appears only if the user sees several tenants."""
        return [self[name] for name in IN_BAR if name != "tenant" or len(self.tenants) > 1 or self[name].data]

    @property
    def ids(self) -> list[short_ids.Match]:
        """The valid filters by id that have no field in the filter bar."""
        valid = (name for name in WITHOUT_FIELD if self[name].data and name not in self.errors)
        return [short_ids.Match(name, self[name].data) for name in valid]

    @property
    def hidden(self) -> list[tuple[str, str]]:
        """The parameters that the filter bar sends along unchanged."""
        return [*self.ids, *((name, self.data[name]) for name in ("kind", "people", "sort") if self.data.get(name))]


def query(data: QueryDict, **changes: str | None) -> str:
    """Return a query string with the audit log's filters and order in `data`. None in `changes` removes a parameter."""
    pairs = {**dict(kept(data)), "sort": data.get("sort"), **changes}
    return urlencode({name: value for name, value in pairs.items() if value})


def kept(data: QueryDict) -> list[tuple[str, str]]:
    """Return the audit log filters that are set in `data` as name-value pairs, for the export form to resend."""
    return [(name, str(data[name])) for name in FIELDS if data.get(name)]


def user_id_of(text: str) -> int | None:
    """Return the user id for the audit log's user filter, which accepts an id or a username.

    A command that ran without a user counts as user 0. An unknown name gives an id that matches no entry.
    """
    if not text:
        return None
    if text == COMMAND:
        return 0
    if text.isascii() and text.isdecimal():
        return min(int(text), 2**63 - 1) or NOBODY
    return id_of(text) or id_of(plain(text)) or NOBODY
