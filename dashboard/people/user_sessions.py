"""The sessions of one user: list them, and end one, all others or all.

Ending all of them sets `sessions_ended_at` in the user's row, which every request reads anyway and which syncs to all
shards. That also ends the copies on a shard that is unreachable now. The rows are ended too, because dashboards of
earlier releases know only those.
"""

import datetime
from dataclasses import dataclass, field
from typing import Any

from django.conf import settings
from django.contrib.auth import HASH_SESSION_KEY, SESSION_KEY
from django.contrib.auth.signals import user_logged_in
from django.dispatch import receiver
from django.http import HttpRequest
from django.utils import timezone
from django.utils.crypto import salted_hmac

from fencewatch.dashboard.people.sessions import ENDS_AT, SEEN_AT, SIGNED_IN_AT, SessionStore, in_each_shard
from fencewatch.dashboard.people.sign_in import client_ip
from fencewatch.dashboard.people.sign_in_flow import PROOF
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value

ENDED_BEFORE = "fencewatch_ended_before"  # session key: the user's `sessions_ended_at` when the session began
CLIENT = "fencewatch_client"  # session key: the browser and the IP address
# In this order, because Edge also claims to be Chrome, Chrome to be Safari, and Android to be Linux.
_BROWSERS = {
    "Edg": "Edge",
    "OPR/": "Opera",
    "Firefox/": "Firefox",
    "FxiOS/": "Firefox",
    "Chrome/": "Chrome",
    "CriOS/": "Chrome",
    "Safari/": "Safari",
}
_SYSTEMS = {
    "iPhone": "iOS",
    "iPad": "iPadOS",
    "Android": "Android",
    "Windows": "Windows",
    "CrOS": "ChromeOS",
    "Macintosh": "macOS",
    "Linux": "Linux",
}
_OF_USER = "SELECT session_key FROM django_session WHERE user_id = %(user)s AND expire_date > %(now)s"
_OF_NOBODY = "SELECT session_key FROM django_session WHERE user_id IS NULL AND expire_date > %(now)s"
_COPIES = "SELECT session_key, session_data, expire_date FROM django_session WHERE session_key = ANY (%s)"
_ENDED_AT = "SELECT sessions_ended_at FROM fencewatch.auth_user WHERE id = %s"
_NEXT_END = """
SELECT greatest(clock_timestamp(), sessions_ended_at + interval '1 microsecond') FROM fencewatch.auth_user WHERE id = %s
"""
_END = "UPDATE fencewatch.auth_user SET sessions_ended_at = greatest(sessions_ended_at, %s) WHERE id = %s"


@dataclass(frozen=True, kw_only=True, slots=True)
class UserSession:
    """A live session. Pages identify it by `handle`, since its key would sign anybody in."""

    key: str = field(repr=False)
    browser: str
    address: str
    signed_in_at: datetime.datetime | None
    seen_at: datetime.datetime | None
    is_current: bool

    @property
    def handle(self) -> str:
        """A keyed hash of the session's key."""
        return salted_hmac("session handle", self.key, algorithm="sha256").hexdigest()[:32]


@receiver(user_logged_in)
def _begin(request: HttpRequest, user: Any, **ignored: Any) -> None:
    if isinstance(getattr(request, "session", None), SessionStore):  # and not a host project's session
        ended_at = fetch_value(_ENDED_AT, [user.pk], using="accounts")
        request.session[ENDED_BEFORE] = ended_at.timestamp() if ended_at else 0
        note_client(request)


def note_client(request: HttpRequest) -> None:
    """Store the browser's name and the IP address in the session. No text of the request's own is stored."""
    agent = request.headers.get("User-Agent", "")
    browser, system = (
        next((name for mark, name in names.items() if mark in agent), "") for names in (_BROWSERS, _SYSTEMS)
    )
    request.session[CLIENT] = [" on ".join(filter(None, [browser or "Unknown browser", system])), client_ip(request)]


def why_ended(session: Any, user: Any, *, now: float) -> str:
    """Return "revoked", "idle", "too-long" or "short" if a session of this user, as `get_user` loads it, has ended, else ""."""
    ended_at = getattr(user, "sessions_ended_at", None)
    if ended_at and ended_at.timestamp() > session.get(ENDED_BEFORE, 0):
        return "revoked"
    if not settings.PASSWORDS and session.get(PROOF, {}).get("method") not in ("oidc", "link"):
        return "passwords-off"
    if now - session.get(SEEN_AT, now) > settings.SESSION_IDLE_SECONDS:
        return "idle"
    if now - session.get(SIGNED_IN_AT, now) > settings.SESSION_ABSOLUTE_SECONDS:
        return "too-long"
    if now > session.get(ENDS_AT, now):
        return "short"
    return ""


def sessions_of(request: HttpRequest) -> list[UserSession]:
    """Return the live sessions of the request's user: this one first, then the most recently used."""
    current, now = request.session.session_key or "", timezone.now().timestamp()
    stored = _stored(int(request.session[SESSION_KEY]), _OF_USER) | {current: dict(request.session.items())}
    password = request.session.get(HASH_SESSION_KEY)  # a session from before a password change has ended
    return [
        UserSession(
            key=key,
            browser=data.get(CLIENT, ["Unknown browser"])[0],
            address=data.get(CLIENT, [""])[-1],
            signed_in_at=_moment(data.get(SIGNED_IN_AT)),
            seen_at=_moment(data.get(SEEN_AT)),
            is_current=key == current,
        )
        for key, data in sorted(stored.items(), key=lambda one: (one[0] != current, -one[1].get(SEEN_AT, 0)))
        if data.get(HASH_SESSION_KEY) == password and not why_ended(data, request.user, now=now)
    ]


def end_one(request: HttpRequest, handle: str) -> bool:
    """End another session of the request's user. Return False if there is none with this handle."""
    keys = [one.key for one in sessions_of(request) if one.handle == handle and not one.is_current]
    for key in keys:
        SessionStore().delete(key)
    return bool(keys)


def end_others(request: HttpRequest) -> None:
    """End all sessions of the request's user except this one. Call it on the shard `main`, then sync."""
    user_id = int(request.session[SESSION_KEY])
    ended_at = fetch_value(_NEXT_END, [user_id], using="accounts")
    request.session[ENDED_BEFORE] = ended_at.timestamp()
    request.session.save()  # first, so that a poll in another tab does not find this session ended
    execute(_END, [ended_at, user_id], using="accounts")
    _delete(user_id, but=request.session.session_key)


def end_all(user_id: int) -> None:
    """End all sessions of a user for good. Call it on the shard `main`, then sync."""
    execute("SELECT fencewatch.end_sessions(%s)", [user_id], using="accounts")
    _delete(user_id)


def _delete(user_id: int, *, but: str | None = None) -> None:
    # A session that only an earlier release has saved names its user in its data alone.
    for key in _stored(user_id, f"{_OF_USER} UNION ALL {_OF_NOBODY}").keys() - {but}:
        SessionStore().delete(key)


def _stored(user_id: int, candidates: str) -> dict[str, dict[str, Any]]:
    """Return the data of this user's sessions by key, among those that the query `candidates` selects."""
    wanted = {"user": user_id, "now": timezone.now()}
    found = in_each_shard(lambda: fetch_all(candidates, wanted, using="accounts"))
    keys = list({key for rows in found for (key,) in rows})
    copies = [row for rows in in_each_shard(lambda: fetch_all(_COPIES, [keys], using="accounts")) for row in rows]
    ended = {key for key, data, _ in copies if not data}
    newest = {key: data for key, data, _ in sorted(copies, key=lambda row: row[2]) if key not in ended}
    decoded = {key: SessionStore().decode(data) for key, data in newest.items()}
    return {key: data for key, data in decoded.items() if data.get(SESSION_KEY) == str(user_id)}


def _moment(timestamp: float | None) -> datetime.datetime | None:
    return None if timestamp is None else datetime.datetime.fromtimestamp(timestamp, datetime.UTC)
