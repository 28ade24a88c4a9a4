"""A proxy that puts a server at a distance."""

import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from queue import SimpleQueue
from threading import Thread


class Distance:
    """Delays each reply by `seconds`, without limiting how many are on their way."""

    def __init__(self, server: tuple[str, int], seconds: float) -> None:
        self._server, self._seconds = server, seconds
        self._listening = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listening.getsockname()[1]
        _start(self._accept)

    def close(self) -> None:
        self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                _start(self._serve, self._listening.accept()[0])

    def _serve(self, client: socket.socket) -> None:
        replies: SimpleQueue[tuple[float, bytes]] = SimpleQueue()
        with client, socket.create_connection(self._server) as server, suppress(OSError):
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            _start(self._collect, server, replies)
            _start(self._deliver, replies, client)
            while piece := client.recv(65_536):
                server.sendall(piece)
            server.shutdown(socket.SHUT_RDWR)

    def _collect(self, server: socket.socket, replies: SimpleQueue[tuple[float, bytes]]) -> None:
        with suppress(OSError):
            while piece := server.recv(65_536):
                replies.put((time.monotonic() + self._seconds, piece))
        replies.put((0, b""))

    def _deliver(self, replies: SimpleQueue[tuple[float, bytes]], client: socket.socket) -> None:
        with suppress(OSError):
            while (reply := replies.get())[1]:
                time.sleep(max(0, reply[0] - time.monotonic()))  # the simulated network delay
                client.sendall(reply[1])
            client.shutdown(socket.SHUT_RDWR)


def _start(target: Callable[..., None], *arguments: object) -> None:
    Thread(target=target, args=arguments, daemon=True).start()


@contextmanager
def at_a_distance(host: str, port: int, *, seconds: float) -> Iterator[Distance]:
    """Run the proxy before the server at this address. Clients connect to 127.0.0.1 at its `port`."""
    distance = Distance((host, port), seconds)
    try:
        yield distance
    finally:
        distance.close()
