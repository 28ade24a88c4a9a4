"""A database session backend that reads with plain SQL and keeps a copy of each session on every shard.

It avoids the ORM for speed: loading the session and user through it takes a third of the time of a 304 response. The
copies keep users signed in while a shard is unreachable. An ended session stays as an empty row, which overrides the
copy on a shard that missed the sign-out.
"""

from collections.abc import Callable
from typing import Any

from django.contrib.auth import SESSION_KEY
from django.contrib.sessions.backends import db
from django.contrib.sessions.backends.base import UpdateError
from django.db import DatabaseError, OperationalError
from django.http import HttpRequest
from django.utils import timezone

from fencewatch.compat.sessions import with_new_backend
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import execute, fetch_all
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.queries.common.reading import select

ACTED_AT = "fencewatch_acted_at"  # session key: the time of the user's last POST
SIGNED_IN_AT = "fencewatch_signed_in_at"
SEEN_AT = "fencewatch_seen_at"
ENDS_AT = "fencewatch_ends_at"  # session key: the end of a session that is shorter than usual
SECONDS = 5
_UPDATE = """
UPDATE django_session SET session_data = %(data)s, expire_date = %(until)s, user_id = %(user)s WHERE session_key = %(key)s
"""
_WRITE = """
INSERT INTO django_session AS s (session_key, session_data, expire_date, user_id)
VALUES (%(key)s, %(data)s, %(until)s, %(user)s)
    ON CONFLICT (session_key) DO UPDATE
   SET session_data = excluded.session_data, expire_date = excluded.expire_date, user_id = excluded.user_id
 WHERE s.session_data <> ''
RETURNING true
"""


class SessionStore(db.SessionStore):
    """Django's database session store, extended to shards."""

    def load(self) -> Any:
        """Return the session's data. An ended or unknown session is empty, and its key is discarded."""
        wanted = {"key": self.session_key, "now": timezone.now()}
        found = in_each_shard(
            lambda: select(self.model, "WHERE i.session_key = %(key)s AND i.expire_date > %(now)s", wanted)
        )
        copies = [copy for of_one in found for copy in of_one]
        if copies and all(copy.session_data for copy in copies):
            return with_new_backend(self.decode(max(copies, key=lambda copy: copy.expire_date).session_data))
        if any(copy.session_data for copy in copies):
            self.delete()
        self._session_key = None
        return {}

    def save(self, must_create: bool = False) -> None:
        """Save the session. Raise UpdateError if it has ended in the meantime."""
        if self.session_key is None or (must_create and not shards.is_sharded()):
            super().save(must_create)
            return
        data = self._get_session(no_load=must_create)  # type: ignore[attr-defined]
        if not self._write(self.session_key, self.encode(data), user=data.get(SESSION_KEY)):
            raise UpdateError

    def delete(self, session_key: str | None = None) -> None:
        """End this session, or the one with this key."""
        if not shards.is_sharded():
            super().delete(session_key)
        elif key := session_key or self.session_key:
            self._write(key, "")

    def _write(self, key: str, data: str, *, user: str | None = None) -> bool:
        given = {"key": key, "data": data, "until": self.get_expiry_date(expiry=None), "user": user}
        if not shards.is_sharded():
            return bool(execute(_UPDATE, given, using="accounts"))
        return all(in_each_shard(lambda: fetch_all(_WRITE, given, using="accounts")))


def in_each_shard[Found](asks: Callable[[], Found]) -> list[Found]:
    """Return the results of `asks` on the shards that answer. Raise OperationalError if none does."""
    if not shards.is_sharded():
        return [asks()]

    def ask() -> Found:
        try:
            return asks()
        except DatabaseError as error:  # such as an unmigrated or read-only shard
            raise OperationalError from error

    # Wait for a shard that has the row: the others may have been unreachable at sign-in, or added since.
    found = shards.query_each(ask, seconds=SECONDS, grace=shards.SHORT_GRACE_SECONDS, suffices=bool).found
    if not found:
        raise OperationalError("no database answers")
    return list(found.values())


def has_just_acted(request: HttpRequest) -> bool:
    """Return whether this request is a POST, or the user's last POST is so recent that cached data may predate it."""
    # The period is longer than the cache's lifetime, to allow for clock skew between web hosts.
    since: float = timezone.now().timestamp() - request.session.get(ACTED_AT, 0)
    return request.method == "POST" or since < 3 * options.SHARED_SECONDS
