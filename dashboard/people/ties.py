"""The facts that make an account count as one person with others, for an administrator (accounts/same_person.sql)."""

import datetime
import json
from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_value

_WHAT = {
    "invitation": "Invited",
    "password": "Password reset",
    "second_factor": "Second factor reset",
    "confirmed": "Confirmed",
    "separated": "Confirmed",
}
_CONFIRMATIONS = ("confirmed", "separated")


@dataclass(frozen=True, kw_only=True)
class Event:
    """An invitation, a reset or a confirmation of an account."""

    kind: str
    at: str
    by: str | None  # None: the shell, or an administrator whom the reader does not see

    @property
    def what(self) -> str:
        """The kind, in words."""
        return _WHAT[self.kind]

    @property
    def day(self) -> str:
        """The date in UTC."""
        return datetime.datetime.fromisoformat(self.at).astimezone(datetime.UTC).date().isoformat()


@dataclass(frozen=True, kw_only=True)
class Ties:
    """An account's events since the shell last confirmed it."""

    events: list[Event]
    is_unlinked: bool  # others use single sign-on, and this account is neither linked nor confirmed
    may_have_password: bool
    refusal: str | None  # why the reader may not confirm it

    @property
    def is_tied(self) -> bool:
        """True if an administrator could control the account."""
        return any(event.kind not in _CONFIRMATIONS for event in self.events)

    @property
    def is_unconfirmed(self) -> bool:
        """True if nobody has confirmed the account since its last invitation or reset."""
        return bool(self.events) and self.events[-1].kind not in _CONFIRMATIONS

    @property
    def awaits_confirmation(self) -> bool:
        """True if a confirmation would change something."""
        return self.is_unconfirmed or self.is_unlinked


def ties_of(user_id: int) -> Ties | None:
    """Return an account's ties, or None if the administrator in the context does not see the account."""
    text = fetch_value("SELECT fencewatch.ties_of(%s)::text", [user_id], using=DASHBOARD)
    if text is None:
        return None
    found = json.loads(text)
    return Ties(events=[Event(**event) for event in found.pop("ties")], **found)
