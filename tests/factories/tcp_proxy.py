"""A TCP proxy on the loopback address that can fall silent, break its connections, or lead to another server."""

import socket
from contextlib import suppress
from threading import Event, Thread

from fencewatch.demo import servers


class Proxy:
    """Clients connect to `port`. While `flows` is not set, all bytes wait. While `to` is None, nobody is let through."""

    def __init__(self, to: int | None) -> None:
        self.to, self.port, self.flows = to, servers.free_port(), Event()
        self.flows.set()
        self._sockets: set[socket.socket] = set()
        self._listening = socket.create_server(("127.0.0.1", self.port), backlog=256)
        Thread(target=self._accept, daemon=True).start()

    def reset(self) -> None:
        """Break all connections. Bytes that wait are lost."""
        _shut(*self._sockets.copy())

    def close(self) -> None:
        self.to = None
        _shut(self._listening)
        self._listening.close()
        self.reset()
        self.flows.set()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                Thread(target=self._serve, args=[self._listening.accept()[0]], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, socket.socket() as server, suppress(OSError):
            if (to := self.to) is None:
                return
            server.connect(("127.0.0.1", to))
            self._sockets.update((client, server))
            if self.to == to:  # otherwise `reset` may have missed this connection
                back = Thread(target=self._pass_on, args=[server, client], daemon=True)
                back.start()
                self._pass_on(client, server)
                back.join()
            self._sockets.difference_update((client, server))

    def _pass_on(self, source: socket.socket, sink: socket.socket) -> None:
        try:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while piece := source.recv(65_536):
                self.flows.wait()
                sink.sendall(piece)
            self.flows.wait()
            sink.shutdown(socket.SHUT_WR)
        except OSError:
            _shut(source, sink)


def _shut(*sockets: socket.socket) -> None:
    for each in sockets:
        with suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)
