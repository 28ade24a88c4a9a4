"""The class of a pool's connections. A pool that cannot connect only times out, so this class notes a full disk."""

from typing import Any, ClassVar, Self

import psycopg

NO_SPACE_LEFT = "No space left on device"  # a refused connection has no SQLSTATE, only the server's message


class PooledConnection(psycopg.Connection[Any]):
    """A connection that remembers whether a server's full disk has refused this process's last attempt to connect."""

    found_disk_full: ClassVar[bool] = False

    @classmethod
    def connect(cls, conninfo: str = "", **options: Any) -> Self:
        """Connect as psycopg does."""
        try:
            connection = super().connect(conninfo, **options)
        except psycopg.OperationalError as error:
            cls.found_disk_full = NO_SPACE_LEFT in str(error)
            raise
        cls.found_disk_full = False
        return connection
