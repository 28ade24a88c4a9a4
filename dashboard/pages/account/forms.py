"""The forms of the account page. Templates write their fields themselves."""

from collections.abc import Iterable
from typing import Any

from django import forms
from django.contrib.auth.password_validation import validate_password

from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.access import Tenant
from fencewatch.dashboard.templating import Form

DAYS = (1, 7, 30, 90, 366)  # the lives that the page offers


class TokenForm(Form):
    """The form for a new token. `tokens.make` checks the ranges."""

    form_id = forms.UUIDField(error_messages=dict.fromkeys(("required", "invalid"), "Send the form again."))
    label = forms.CharField(error_messages={"required": "Give the token a label that says what it is for."})
    scope = forms.ChoiceField(
        choices=tokens.SCOPES.items(), error_messages=dict.fromkeys(("required", "invalid_choice"), "Choose a scope.")
    )
    days = forms.IntegerField(error_messages=dict.fromkeys(("required", "invalid"), "Choose when the token expires."))
    tenant = forms.TypedMultipleChoiceField(
        required=False, coerce=bytes.fromhex, error_messages={"invalid_choice": "Choose among your own tenants."}
    )

    def __init__(self, data: Any, *, tenants: Iterable[Tenant]) -> None:
        super().__init__(data)
        self.fields["tenant"].choices = [(one.full, one.label) for one in tenants]  # type: ignore[attr-defined]


class PasswordForm(Form):
    """The form for a new password. The view checks the current one, because that is rate-limited."""

    current = forms.CharField(strip=False, error_messages={"required": "Type your current password."})
    new = forms.CharField(strip=False, max_length=1000, error_messages={"required": "Type a new password."})
    again = forms.CharField(strip=False, required=False)

    def __init__(self, data: Any, *, user: Any) -> None:
        super().__init__(data)
        self.user = user

    def clean(self) -> None:
        if self.errors:
            return
        if self.cleaned_data["new"] != self.cleaned_data["again"]:
            raise forms.ValidationError("The two new passwords differ. Type them again.")
        if self.cleaned_data["new"] == self.cleaned_data["current"]:
            raise forms.ValidationError("The new password is the same as the current one. Choose another.")
        validate_password(self.cleaned_data["new"], self.user)


def faults_of(form: forms.Form) -> str:
    """Return a form's errors as one text."""
    return " ".join(str(error) for errors in form.errors.values() for error in errors)
