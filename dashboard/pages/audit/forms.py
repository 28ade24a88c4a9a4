"""The audit log's filter form."""

import datetime
from typing import Any
from urllib.parse import urlencode

from django import forms
from django.contrib.auth import get_user_model
from django.http import QueryDict

from fencewatch.dashboard.people.access import Tenant
from fencewatch.workitems.audit.entries import COMMAND, OUTCOMES, EntryFilters
from fencewatch.workitems.queries.scope import BadFilter
from fencewatch.workitems.text.invisible import plain
from fencewatch.workitems.text.times import EXAMPLE, in_utc, parse_time
from fencewatch.workitems.verbs import VERBS

FIELDS = ("from", "to", "actor", "verb", "outcome", "tenant", "item", "batch")
QUERY_NAMES = {"since": "from", "until": "to"}  # `from` is a keyword in Python
# Actions that only commands perform, so they have no button label.
ADMINISTRATION = (
    *("search", "member_add", "member_remove", "team_add", "team_remove", "tokens_end", "right_give", "right_take"),
    *("decisions_lost", "rights_limit", "adopt_again", "adopt_undo"),
    *("suspend", "restored", "seals_lost", "end_resend_period"),
    *("job_type_put", "job_type_retire", "propose_lossless", "confirm_lossless", "withdraw_lossless"),
    *("move_begin", "move_out", "move_in", "move_undo", "move_erase", "tenant_lost", "tenant_recover"),
    *("rotate_key", "redigest", "retire_key", "export_audit", "end_export", "drill_record"),
)
SUGGESTED = {code: verb.button for code, verb in VERBS.items()} | dict.fromkeys(
    ("webhook", "void", *ADMINISTRATION), ""
)
NOBODY = -1
WRITE_A_TIME = f"Enter a date and time such as {EXAMPLE}."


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


class EntryFilterForm(forms.Form):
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
    item = forms.RegexField(label="Item’s full digest", regex=r"\A[0-9a-f]{64}\Z", required=False)
    batch = forms.UUIDField(label="Batch", required=False)

    def __init__(self, data: QueryDict, *, tenants: tuple[Tenant, ...]) -> None:
        pasted = data.copy()
        for name in data.keys() & {"verb", "item", "batch"}:
            pasted[name] = plain(str(data[name]))
        super().__init__(pasted)
        hints = {"actor": f"name, or {COMMAND}", "verb": "revoke", "item": "64 hex digits", "batch": "batch id"}
        for name, hint in hints.items():
            self.fields[name].widget.attrs |= {"placeholder": hint, "spellcheck": "false", "autocomplete": "off"}
        self.fields["verb"].widget.attrs["list"] = "verbs"
        self.fields["tenant"].widget.choices = [("", "All"), *((tenant.full, tenant.label) for tenant in tenants)]
        self.many_tenants = len(tenants) > 1

    def add_prefix(self, field_name: str) -> str:
        """Return the name of the query parameter that carries this form field."""
        return QUERY_NAMES.get(field_name, field_name)

    def filters(self) -> EntryFilters:
        """Return the parsed filters, or raise BadFilter with the names of the invalid ones."""
        if not self.is_valid():
            parts = ", ".join(f"“{self.add_prefix(name)}”" for name in self.errors)
            advice = WRITE_A_TIME if self.errors.keys() & QUERY_NAMES.keys() else "Choose it again."
            raise BadFilter(f"the value of the filter {parts} is not valid. {advice}")
        asked = self.cleaned_data
        return EntryFilters(
            since=asked["since"],
            until=asked["until"],
            actor=_user_id(asked["actor"]),
            verb=asked["verb"],
            outcome=asked["outcome"],
            tenant=bytes.fromhex(asked["tenant"]) if asked["tenant"] else None,
            item=bytes.fromhex(asked["item"]) if asked["item"] else None,
            batch=asked["batch"],
        )

    @property
    def shown(self) -> list[forms.BoundField]:
        """The fields of the audit log's filter bar. The tenant field appears only if the user sees several tenants."""
        return [self[name] for name in self.fields if name != "tenant" or self.many_tenants]


def query(data: QueryDict, *, cursor: str = "") -> str:
    """Return a query string with the audit log filters in `data`, for the first page or for the page at `cursor`."""
    return urlencode([*kept(data), *([("cursor", cursor)] if cursor else [])])


def kept(data: QueryDict) -> list[tuple[str, str]]:
    """Return the audit log filters that are set in `data` as name-value pairs, for the export form to resend."""
    return [(name, str(data[name])) for name in FIELDS if data.get(name)]


def _user_id(text: str) -> int | None:
    """Return the user id for the audit log's user filter, which accepts an id or a username.

    A command that ran without a user counts as user 0. An unknown name gives an id that matches no entry.
    """
    if not text:
        return None
    if text == COMMAND:
        return 0
    if text.isascii() and text.isdecimal():
        return min(int(text), 2**63 - 1) or NOBODY
    numbers = get_user_model().objects.using("accounts").values_list("pk", flat=True)
    found = numbers.filter(username=text).first() or numbers.filter(username=plain(text)).first()
    return NOBODY if found is None else int(found)
