"""An event on which a worker's main thread sleeps until a handler or the database signals it."""

import select
import socket
from contextlib import suppress


class Wakeup:
    """An event that any thread may signal. It uses a socket pair, so one wait can also watch a database connection."""

    def __init__(self) -> None:
        self._sender, self._receiver = socket.socketpair()
        self._sender.setblocking(False)
        self._is_pending = False

    def notify(self) -> None:
        """Wake the waiting thread, or make the next `wait` return at once."""
        if not self._is_pending:
            self._is_pending = True
            with suppress(OSError):  # the socket is closed
                self._sender.send(b"!")

    def wait(self, seconds: float, *, or_readable: int | None = None) -> bool:
        """Block until `notify` is called, a file descriptor has input, or `seconds` have passed. True: it has input."""
        poll = select.poll()  # `select.select` cannot handle file descriptors above 1023
        poll.register(self._receiver, select.POLLIN)
        if or_readable is not None:
            poll.register(or_readable, select.POLLIN)
        ready = {number for number, _ in poll.poll(max(seconds, 0) * 1_000)}
        if self._receiver.fileno() in ready:
            self._receiver.recv(4096)
            self._is_pending = False
        return or_readable in ready

    def close(self) -> None:
        """Close the socket pair through which this event is signalled."""
        self._sender.close()
        self._receiver.close()
