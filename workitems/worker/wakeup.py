"""Bell: the main thread of a worker sleeps until a handler or the database wakes it."""

import select
import socket
from contextlib import suppress
from typing import Any


class Wakeup:
    """Any thread may ring it."""

    def __init__(self) -> None:
        self._sender, self._receiver = socket.socketpair()
        self._sender.setblocking(False)

    def notify(self) -> None:
        """Wake the thread that waits, or the next one that would."""
        with suppress(OSError):  # it rings already, or nobody will wait any more
            self._sender.send(b"!")

    def wait(self, seconds: float, *, connection: Any = None) -> None:
        """Wait until it rings, until a notification comes on a psycopg connection, or so many seconds.

        Raises: psycopg.OperationalError if that connection broke.
        """
        if connection is not None and next(connection.notifies(timeout=0), None) is not None:
            return  # it came during another statement
        sources = [self._receiver] if connection is None else [self._receiver, connection]
        poll = select.poll()  # `select.select` knows only the first thousand files of a process
        for source in sources:
            poll.register(source, select.POLLIN)
        ready = {number for number, _ in poll.poll(max(seconds, 0) * 1_000)}
        if self._receiver.fileno() in ready:
            self._receiver.recv(4096)
        if connection is not None and connection.fileno() in ready:
            for _ in connection.notifies(timeout=0):
                pass

    def close(self) -> None:
        """Free its sockets."""
        self._sender.close()
        self._receiver.close()
