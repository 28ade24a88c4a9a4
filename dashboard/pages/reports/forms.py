"""Forms for uploading a provider's report and mapping its columns."""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from django import forms
from django.http import QueryDict

from fencewatch.dashboard.people.access import Tenant
from fencewatch.dashboard.services.report_preview import KIND_WORDS, MEANING_WORDS
from fencewatch.dashboard.templating import Form
from fencewatch.dashboard.templating.typed_times import MomentField, sent_time
from fencewatch.workitems.features.reports.columns import (
    Columns,
    direction_question,
    doubtful_letter,
    guessed,
    guessed_kinds,
    hash_of_value,
    learned_kinds,
    unused_directions,
    with_letters,
)
from fencewatch.workitems.features.reports.lines import Covered
from fencewatch.workitems.features.reports.provider_file import ENCODINGS, Described
from fencewatch.workitems.features.reports.timestamps import YEARS, moment_of
from fencewatch.workitems.features.reports.words import meaning_of
from fencewatch.workitems.queries.common.type_labels import type_label

NUMBERED = ("key", "status", "kind", "amount", "side", "time")
NOT_CHOSEN = "-1"  # the status field's value until the user picks a column or "None"
NO_SIDE = -2  # the side field's answer that the columns which look like directions are none
LEARNED = "as the lines of known items show"
ORDER_NEEDED = "Day and month could be swapped in this file. Say which comes first."


class FileForm(Form):
    """The upload form: a provider's report, with the job type and tenant that it covers."""

    type = forms.ChoiceField(label="Job type")
    tenant = forms.ChoiceField(label="Tenant", required=False)
    encoding = forms.ChoiceField(label="Characters", choices=list(ENCODINGS.items()), required=False)
    file = forms.FileField(
        label="File",
        widget=forms.FileInput(attrs={"accept": ".csv,.tsv,.tab,.txt,.xlsx,.xml,.json,.jsonl,.ndjson,text/csv"}),
        error_messages={"required": "Choose a file.", "empty": "The file is empty. Download it again."},
    )
    # Browsers send this field after the file, so its absence means that the upload was cut off.
    end = forms.CharField(
        widget=forms.HiddenInput,
        initial="yes",
        error_messages={"required": "The file did not arrive completely. Send it again."},
    )

    def __init__(self, *args: Any, job_types: tuple[str, ...], tenants: tuple[Tenant, ...], **more: Any) -> None:
        super().__init__(*args, **more)
        fields: dict[str, Any] = self.fields
        fields["type"].choices = [("", "Choose …"), *((name, type_label(name)) for name in job_types)]
        fields["tenant"].choices = [("", "All tenants"), *((one.full, one.label) for one in tenants)]
        self.many_tenants = len(tenants) > 1


def _column(label: str) -> forms.TypedChoiceField:
    return forms.TypedChoiceField(label=label, coerce=int, required=False, empty_value=None)


class ColumnsForm(Form):
    """The form that maps a report's columns, and each value of its status and type columns, to a meaning."""

    key = forms.TypedChoiceField(label="Idempotency key, or the provider’s reference", coerce=int)
    status = _column("Status")
    kind = _column("Type of line")
    amount = _column("Amount")
    side = _column("Debit or credit, or the debits alone")
    sign = forms.ChoiceField(
        label="A payment of this job type has",
        required=False,
        choices=[
            ("", "The sign of the items that succeeded"),
            ("plus", "No minus, or is a credit"),
            ("minus", "A minus, or is a debit"),
        ],
    )
    letter = forms.ChoiceField(
        required=False,
        choices=[("", "Choose …"), ("minus", "A debit: money left"), ("plus", "A credit: money came in")],
    )
    time = _column("Time of the payment")
    date_order = forms.ChoiceField(
        label="Order of day and month",
        required=False,
        choices=[
            ("", "Choose …"),
            ("day-first", "Day first: 03/04 is 3 April"),
            ("month-first", "Month first: 03/04 is March 4"),
        ],
    )
    since = MomentField("From")
    until = MomentField("Until")
    complete = forms.BooleanField(label="This export is complete, and includes pending payments", required=False)

    def __init__(
        self,
        described: Described,
        columns: Columns,
        data: QueryDict | None = None,
        *,
        typed: Mapping[str, Any] | None = None,
        is_guess: bool = False,
    ) -> None:
        """Build the form that asks what the columns of a provider's report mean, prefilled with the mapping `columns`.

        `described` holds the uploaded file's headings and values, and `typed` holds earlier input for the other fields.
        `is_guess` means that no user has confirmed `columns` yet.
        """
        self.described, self.columns = described, columns
        first = {name: getattr(columns, name) for name in (*NUMBERED, "sign", "date_order")}
        first |= {name: sent_time(typed or {}, name) for name in ("since", "until")}
        first["complete"] = (typed or {}).get("complete")
        self.question = direction_question(described, columns)
        if columns.not_sides and not self.question and columns.side is None:
            first["side"] = NO_SIDE
        is_open = is_guess and columns.status is None
        super().__init__(data, initial=first | ({"status": NOT_CHOSEN} if is_open else {}))
        numbers = [(str(number), text or f"Column {number + 1}") for number, text in enumerate(described.headings)]
        fields: dict[str, Any] = self.fields
        for name in NUMBERED:
            fields[name].choices = numbers if name == "key" else [("", "None"), *numbers]
        unchosen = [(NOT_CHOSEN, "Choose …")] if is_open or self.data.get("status") == NOT_CHOSEN else []
        fields["status"].choices = [*unchosen, ("", "None: each line happened"), *numbers]
        if doubtful := unused_directions(described, Columns(key=-1)):  # whatever the other fields will say
            names = " and ".join(f"“{described.headings[number]}”" for number in doubtful)
            no_side = (str(NO_SIDE), f"None: ignore {names}")
            fields["side"].choices = [("", "Choose …" if self.question else "None"), no_side, *numbers]
        letter = doubtful_letter(described, columns)
        fields["letter"].label, fields["letter"].initial = f"{letter.upper()} marks", columns.letters.get(letter)
        for name, value in self._statuses.items():
            first_choice = columns.meanings.get(hash_of_value(value)) or meaning_of(value, self.status_name)
            self._ask(name, value, {"": "Choose …", **MEANING_WORDS}, first_choice)
        kinds = {} if columns.kind is None else {**guessed_kinds(described, columns.kind), **columns.kinds}
        learned = {} if columns.kind is None else learned_kinds(described, columns.kind)
        for name, value in self._kinds.items():
            self._ask(name, value, KIND_WORDS, kinds[hash_of_value(value)])
            fields[name].hint = LEARNED if hash_of_value(value) in learned else ""

    @property
    def status_name(self) -> str:
        """The heading of the column that holds each line's status in the provider's report."""
        return "" if self.columns.status is None else self.described.headings[self.columns.status]

    @property
    def kind_name(self) -> str:
        """The heading of the column that holds each line's type in the provider's report."""
        return "" if self.columns.kind is None else self.described.headings[self.columns.kind]

    @property
    def meanings(self) -> list[forms.BoundField]:
        """The form fields that ask what each distinct value in the status column of a provider's report means."""
        return [self[name] for name in self._statuses]

    @property
    def kinds(self) -> list[forms.BoundField]:
        """The form fields that ask what each distinct value in the type column of a provider's report means."""
        return [self[name] for name in self._kinds]

    @property
    def letters(self) -> list[forms.BoundField]:
        """The form field that asks whether a letter with two meanings marks a debit or a credit, if there is one."""
        return [self["letter"]] if doubtful_letter(self.described, self.columns) else []

    @property
    def asks_order(self) -> bool:
        """True if the report's dates are ambiguous between day-first and month-first."""
        times = (moment_of(text) for _, fields in self.described.first_rows for text in fields if not text.isdigit())
        pairs = (found[:2] for found in times)
        return bool(self["date_order"].errors or self["date_order"].value()) or any(
            math.isfinite(one + other) and one != other for one, other in pairs
        )

    def clean(self) -> dict[str, Any]:
        """Validate the user's choice of status and type columns for a provider's report, and the period it covers."""
        found = super().clean() or {}
        if self.data.get("status", NOT_CHOSEN) == NOT_CHOSEN:
            raise forms.ValidationError(
                {
                    "status": "Choose the column that says how a payment ended. Choose “None” only if no line can have failed."
                }
            )
        for name, what in (("status", "a status"), ("kind", "a type")):
            if found.get(name) is not None and self.described.values[found[name]] is None:
                raise forms.ValidationError({name: f"This column has too many different values for {what}."})
        times = [at for at in (found.get("since"), found.get("until")) if at is not None]
        if len(times) == 1 or times != sorted(set(times)) or any(at.year not in YEARS for at in times):
            raise forms.ValidationError({"until": "Enter both times, the earlier one first, or none."})
        if not self.errors and (question := direction_question(self.described, self.chosen)):
            self.question = ""  # the error takes its place
            raise forms.ValidationError({"side" if self.chosen.side is None else "letter": question})
        return found

    @property
    def chosen(self) -> Columns:
        """The meaning that the user chose for each column of a provider's report. The form must be valid."""
        found, guess = self.cleaned_data, guessed(self.described)
        columns = Columns(
            **{name: found[name] for name in (*NUMBERED, "sign", "date_order")},
            meanings={hash_of_value(value): found[name] for name, value in self._statuses.items()},
            kinds={hash_of_value(value): found[name] for name, value in self._kinds.items()},
            proposed=[guess.status, guess.kind],
        )
        columns = _with_answer(self.described, columns)
        if found["letter"] and (letter := doubtful_letter(self.described, columns)):
            return replace(columns, letters={letter: found["letter"]})
        return with_letters(self.described, columns)

    @property
    def covers(self) -> Covered | None:
        """The period that the report covers, if the user entered one."""
        found = self.cleaned_data
        return (found["since"], found["until"]) if found["since"] else None

    @property
    def _statuses(self) -> dict[str, str]:
        return self._values(self.columns.status, "value")

    @property
    def _kinds(self) -> dict[str, str]:
        return self._values(self.columns.kind, f"kind-{self.columns.kind}")

    def _values(self, column: int | None, prefix: str) -> dict[str, str]:
        """Return the distinct values in a column of a provider's report, ignoring case, keyed by form field name."""
        values = () if column is None else self.described.values[column] or ()
        once = {hash_of_value(value): value for value in values}
        return {f"{prefix}-{place}": value for place, value in enumerate(once.values())}

    def _ask(self, name: str, value: str, words: Mapping[str, str], first: str) -> None:
        self.fields[name] = forms.ChoiceField(label=value or "(empty)", choices=list(words.items()), initial=first)


def _with_answer(described: Described, columns: Columns) -> Columns:
    """Turn the side field's NO_SIDE into the list of columns that it is about."""
    if columns.side != NO_SIDE:
        return columns
    columns = replace(columns, side=None)
    return replace(columns, not_sides=unused_directions(described, columns))


def sent_form(described: Described, data: QueryDict) -> ColumnsForm:
    """Return the form that maps the columns of a provider's report (`described`), bound to the submitted `data`.

    If the user picked another status or type column, return it unbound, to ask what that column's values mean.
    """
    first = ColumnsForm(described, Columns(key=0), data)
    first.is_valid()
    asked = {name: first.cleaned_data.get(name) for name in (*NUMBERED, "sign", "date_order")}
    columns = Columns(**{"key": 0, **{name: value for name, value in asked.items() if value not in (None, -1)}})
    columns = _with_answer(described, columns)
    form = ColumnsForm(described, columns, data)
    has_statuses = data.get("values_of", "") == data.get("status", "") or columns.status is None
    # The question about directions depends on the meanings of values, for which `first` has no fields.
    has_errors = first.errors.keys() - {"side", "letter"}
    if has_errors or (has_statuses and all(field.name in data for field in form.kinds)):
        return form
    again = ColumnsForm(described, columns, typed=data)
    for field in (*(again.meanings if has_statuses else ()), *again.kinds, *again.letters):
        field.field.initial = data.get(field.name) or field.field.initial
    return again
