"""Django's sessions in the database, read by a plain statement.

Each request reads its session and its user. With the ORM, that is a third of the time of an unchanged poll.
"""

from typing import Any

from django.contrib.sessions.backends import db
from django.contrib.sessions.models import Session
from django.utils import timezone

from fencewatch.workitems.queries.reading import select


class SessionStore(db.SessionStore):
    """The sessions of people who are signed in."""

    def load(self) -> Any:
        """The content of the session. If it has ended or is unknown, it is empty, and its key is not used again."""
        wanted = {"key": self.session_key, "now": timezone.now()}
        for session in select(Session, "WHERE i.session_key = %(key)s AND i.expire_date > %(now)s", wanted):
            return self.decode(session.session_data)
        self._session_key = None
        return {}
