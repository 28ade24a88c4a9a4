"""An event on which a worker's main thread sleeps until a handler or the database signals it."""

import select
import socket
from contextlib import suppress
from typing import Any


class Wakeup:
    """An event that any thread may signal. It uses a socket pair, so one wait can also watch a database connection."""

    def __init__(self) -> None:
        self._sender, self._receiver = socket.socketpair()
        self._sender.setblocking(False)

    def notify(self) -> None:
        """Wake the waiting thread, or make the next `wait` return at once."""
        with suppress(OSError):  # a wakeup is already pending, or the socket is closed
            self._sender.send(b"!")

    def wait(self, seconds: float, *, connection: Any = None) -> None:
        """Block until `notify` is called, the psycopg `connection` gets a notification, or `seconds` have passed.

        Raises: psycopg.OperationalError if the connection is broken.
        """
        if connection is not None and next(connection.notifies(timeout=0), None) is not None:
            return  # it arrived during another statement
        sources = [self._receiver] if connection is None else [self._receiver, connection]
        poll = select.poll()  # `select.select` cannot handle file descriptors above 1023
        for source in sources:
            poll.register(source, select.POLLIN)
        ready = {number for number, _ in poll.poll(max(seconds, 0) * 1_000)}
        if self._receiver.fileno() in ready:
            self._receiver.recv(4096)
        if connection is not None and connection.fileno() in ready:
            for _ in connection.notifies(timeout=0):
                pass

    def close(self) -> None:
        """Close the socket pair through which this event is signalled."""
        self._sender.close()
        self._receiver.close()
