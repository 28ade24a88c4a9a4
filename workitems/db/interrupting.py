"""Ends a wait that no timeout of the server covers, as for a hung server or a full connection pooler."""

import contextlib
import os
import socket
from typing import Any

import psycopg


def interrupt(session: psycopg.Connection[Any]) -> None:
    """Shut the connection's socket down, so that the thread that waits on it gets psycopg.OperationalError."""
    with contextlib.suppress(psycopg.Error, OSError), socket.socket(fileno=os.dup(session.fileno())) as end:
        end.shutdown(socket.SHUT_RDWR)
