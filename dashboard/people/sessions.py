"""Django's sessions in the database, read by a plain statement.

Each request reads its session and its user. With the ORM, that is a third of the time of an unchanged poll.

With several databases each has a copy, so that people stay signed in while any one is away. A session that has ended
stays as an empty copy, which outweighs the copy of a database that missed the end.
"""

from collections.abc import Callable
from typing import Any

from django.conf import settings
from django.contrib.sessions.backends import db
from django.contrib.sessions.backends.base import UpdateError
from django.contrib.sessions.models import Session
from django.db import DatabaseError, OperationalError
from django.http import HttpRequest
from django.utils import timezone

from fencewatch.compat.sessions import with_new_backend
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.queries.reading import select

ACTED_AT = "fencewatch_acted_at"  # session key: the time of the user's last POST
SECONDS = 5
_WRITE = """
INSERT INTO django_session AS s (session_key, session_data, expire_date) VALUES (%(key)s, %(data)s, %(until)s)
    ON CONFLICT (session_key) DO UPDATE SET session_data = excluded.session_data, expire_date = excluded.expire_date
 WHERE s.session_data <> ''
RETURNING true
"""


class SessionStore(db.SessionStore):
    """The sessions of people who are signed in."""

    def load(self) -> Any:
        """The content of the session. If it has ended or is unknown, it is empty, and its key is not used again."""
        wanted = {"key": self.session_key, "now": timezone.now()}
        found = _in_each(lambda: select(Session, "WHERE i.session_key = %(key)s AND i.expire_date > %(now)s", wanted))
        copies = [copy for of_one in found for copy in of_one]
        if copies and all(copy.session_data for copy in copies):
            return with_new_backend(self.decode(max(copies, key=lambda copy: copy.expire_date).session_data))
        if any(copy.session_data for copy in copies):
            self.delete()
        self._session_key = None
        return {}

    def save(self, must_create: bool = False) -> None:
        """Write the session. Raises: UpdateError if it has ended meanwhile."""
        if not shards.is_sharded() or self.session_key is None:
            super().save(must_create)
        elif not self._write(self.session_key, self.encode(self._get_session(no_load=must_create))):  # type: ignore[attr-defined]
            raise UpdateError

    def delete(self, session_key: str | None = None) -> None:
        """End this session, or the one with this key."""
        if not shards.is_sharded():
            super().delete(session_key)
        elif key := session_key or self.session_key:
            self._write(key, "")

    def _write(self, key: str, data: str) -> bool:
        given = {"key": key, "data": data, "until": self.get_expiry_date(expiry=None)}
        return all(_in_each(lambda: fetch_all(_WRITE, given, using="accounts")))


def _in_each[Found](asks: Callable[[], Found]) -> list[Found]:
    if not shards.is_sharded():
        return [asks()]

    def ask() -> Found:
        try:
            return asks()
        except DatabaseError as error:  # such as a database without tables, or one that takes no writes
            raise OperationalError from error

    # No row says little: that database may have been away at the sign-in, or was added since.
    found = shards.query_each(ask, seconds=SECONDS, grace=shards.SHORT_GRACE_SECONDS, suffices=bool).found
    if not found:
        raise OperationalError("no database answers")
    return list(found.values())


def has_just_acted(request: HttpRequest) -> bool:
    """Whether this person sends a form, or did a moment ago. The moment allows for clocks of web hosts that differ."""
    since: float = timezone.now().timestamp() - request.session.get(ACTED_AT, 0)
    return request.method == "POST" or since < 3 * settings.SHARED_SECONDS
