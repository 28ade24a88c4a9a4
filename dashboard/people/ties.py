"""An account's invitations, resets and confirmations, for administrators and auditors (features/accounts/confirmations.sql).

Call these functions inside the reader's `operator_context`, on the shard `main`.
"""

import datetime
import json
import shlex
from dataclasses import dataclass
from typing import Literal, NamedTuple

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value

type State = Literal["unconfirmed", "legacy", "not_linked", "confirmed_once", "confirmed"]

_WHAT = {
    "invitation": "Invited",
    "password": "Password reset",
    "second_factor": "Second factor reset",
    "confirmed": "Confirmed",
    "separated": "Confirmed",
}


@dataclass(frozen=True, kw_only=True)
class Event:
    """An invitation, a reset or a confirmation of an account."""

    tie_id: int
    kind: str
    at: str
    by: str | None  # None: the shell, or a user whom the reader does not see
    invited_as: str | None  # the person whom an invitation named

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
    """An account's standing as a second approver, with the events that led to it."""

    user_id: int
    username: str
    state: State
    events: list[Event]
    refusal: str | None  # why the reader may not confirm it
    has_confirmer: bool  # some administrator or auditor may
    waits_for_author: bool  # its inviter, resetter or first confirmer is unconfirmed
    is_own_word: bool  # it is confirmed only by the reader
    may_have_password: bool

    @property
    def command(self) -> str:
        """The shell command that confirms the account. The name is quoted, since its holder may have chosen it."""
        return f'fencewatch user confirm {shlex.quote(self.username)} --reason "…"'

    @property
    def seen(self) -> int:
        """The id of the newest event. The form sends it, so that a confirmation covers no later reset."""
        return self.events[-1].tie_id if self.events else 0


class Waiting(NamedTuple):
    """An account for which a confirmation would change something."""

    user_id: int
    username: str
    state: State


def ties_of(user_id: int) -> Ties | None:
    """Return an account's ties, or None unless the reader administers or audits one of its tenants."""
    sql = "SELECT fencewatch.confirmation_of(%s)::text"
    text = fetch_value(sql, [user_id], using=DASHBOARD) if user_id < 2**63 else None
    if text is None:
        return None
    found = json.loads(text)
    return Ties(events=[Event(**event) for event in found.pop("events")], **found)


def waiting(*, limit: int) -> list[Waiting]:
    """Return the reader's accounts that are not confirmed for every approver, the unconfirmed ones first."""
    sql = "SELECT user_id, username, state FROM fencewatch.accounts_to_confirm(%s)"
    return [Waiting(*row) for row in fetch_all(sql, [limit], using=DASHBOARD)]


def first_waiting() -> list[Ties]:
    """Return the ties of the first few accounts of `waiting`, for a note that says how to confirm them."""
    return [found for account in waiting(limit=5) if (found := ties_of(account.user_id))]


def without_confirmer() -> list[Ties]:
    """Return those of the first waiting accounts that are unconfirmed, and that only the shell can confirm."""
    return [one for one in first_waiting() if one.state == "unconfirmed" and not one.has_confirmer]
