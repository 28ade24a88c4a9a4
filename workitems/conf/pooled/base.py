"""Django's PostgreSQL backend, with a pool that hands out no dead connection. Django requires the module name `base`.

CONN_HEALTH_CHECKS would not do: the pool pauses longer after each failed check, and times out at the fifth.
"""

from typing import Any

import psycopg
from django.db.backends.postgresql import base


class DatabaseWrapper(base.DatabaseWrapper):
    """A connection that is tested before its first statement, so that no statement ever has to be repeated."""

    def get_new_connection(self, conn_params: dict[str, Any]) -> Any:
        """Return a live connection. Raise psycopg.OperationalError if the server is down or the pool is exhausted."""
        pool = self.pool
        for dead in range(pool.max_size if pool else 0):
            if self._answers(session := super().get_new_connection(conn_params)):
                return session
            if not dead:  # fail at once if the server is still down, which the pool would report only as a timeout
                psycopg.connect(**conn_params).close()
        return super().get_new_connection(conn_params)

    def _answers(self, session: psycopg.Connection[Any]) -> bool:
        """Return whether a session from the pool is alive. If it is not, the pool replaces it."""
        self.connection = session  # where other threads find it, to end the wait for a silent shard or replica
        try:
            session.execute("", prepare=False)
        except psycopg.Error:
            session.close()
            self.close()
            return False
        self.connection = None
        return True
