"""The checks of a name and a password that a visitor chooses."""

import re
import unicodedata

from django.contrib.auth import get_user_model
from django.contrib.auth.password_validation import validate_password
from django.core.exceptions import ValidationError
from django.views.decorators.debug import sensitive_variables

from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.features.accounts.links import REFUSALS
from fencewatch.workitems.text.invisible import hidden_in, plain

# Only ASCII, since letters of other scripts can imitate a colleague's name in the audit log.
_NAME = re.compile(r"[A-Za-z0-9@.+_-]{1,150}")


@sensitive_variables()
def account_faults(name: str, password: str, again: str, *, is_new: bool) -> dict[str, list[str]]:
    """Return the error messages by field, or {}. The name is checked only if the account `is_new`."""
    faults = {"username": _name_faults(name) if is_new else [], "password": [], "again": []}
    try:
        validate_password(password, get_user_model()(username=name))
    except ValidationError as error:
        faults["password"] = error.messages
    if "\0" in password:  # the sign-in form would refuse it
        faults["password"] = ["A password cannot contain a null character."]
    if password != again:
        faults["again"] = ["The two passwords differ."]
    return faults if any(faults.values()) else {}


def _name_faults(name: str) -> list[str]:
    if hidden := hidden_in(name):
        return [f"The name has {hidden}."]
    if not _NAME.fullmatch(name):
        return ["Use 1 to 150 of the letters A to Z, digits and @ . + - _"]
    taken = fetch_all("SELECT username FROM fencewatch.auth_user", using="accounts")
    is_taken = any(plain(unicodedata.normalize("NFKC", other)).casefold() == name.casefold() for (other,) in taken)
    return [REFUSALS["name_taken"]] if is_taken else []
