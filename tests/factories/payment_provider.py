"""A payment provider that knows idempotency keys, and the faults that a test can plan for it."""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import unquote


@dataclass
class Provider:
    """A provider that drops repeats of a key. `answers` holds the planned answers of the next requests."""

    url: str = ""
    requests: list[tuple[str, str]] = field(default_factory=list)  # method and key, as they came in
    effects: dict[str, object] = field(default_factory=dict)  # by key: the body of the first request
    repeats: int = 0
    answers: list[Answering] = field(default_factory=list)

    def act(self, key: str, body: object) -> None:
        if key in self.effects:
            self.repeats += 1
        else:
            self.effects[key] = body


class Server(ThreadingHTTPServer):
    request_queue_size = 128  # workers connect many times at once


type Answering = Callable[[BaseHTTPRequestHandler, "Provider", str, object], None]


def reply(
    handler: BaseHTTPRequestHandler, status: int, body: object = None, headers: Mapping[str, str] | None = None
) -> None:
    content = json.dumps(body).encode()
    handler.send_response(status)
    handler.send_header("Content-Type", "application/json")
    for name, value in (headers or {}).items():
        handler.send_header(name, value)
    handler.send_header("Content-Length", str(len(content)))
    handler.end_headers()
    handler.wfile.write(content)


def act_and_answer(handler: BaseHTTPRequestHandler, provider: Provider, key: str, body: object) -> None:
    provider.act(key, body)
    reply(handler, 201, {"paid": True})


def act_and_hang_up(handler: BaseHTTPRequestHandler, provider: Provider, key: str, body: object) -> None:
    provider.act(key, body)
    handler.close_connection = True


def hang_up(handler: BaseHTTPRequestHandler, provider: Provider, key: str, body: object) -> None:
    handler.close_connection = True


def answer(status: int, body: object = None, headers: Mapping[str, str] | None = None) -> Answering:
    return lambda handler, provider, key, content: reply(handler, status, body, headers)


def say_nothing(handler: BaseHTTPRequestHandler, provider: Provider, key: str, body: object) -> None:
    """Wait until the caller gives up and closes the connection."""
    handler.connection.recv(1)
    handler.close_connection = True


# Faults after which some clients send a request again by themselves.
TROUBLE: dict[str, Answering] = {
    "a reset": hang_up,
    "a timeout": say_nothing,
    "429": answer(429, headers={"Retry-After": "0"}),
    "500": answer(500),
    "502": answer(502),
    "503 with Retry-After": answer(503, headers={"Retry-After": "0"}),
    "504": answer(504),
}


def timeout_for(trouble: str) -> float:
    """A client's timeout in seconds. It is short only where no answer comes, so that none is ever too late."""
    return 0.5 if TROUBLE.get(trouble) is say_nothing else 60


@contextmanager
def provider() -> Iterator[Provider]:
    """
    POST /payments acts; GET /payments/<key> looks up, and GET /payments?key=<key> lists. Without a planned answer it acts
    and answers 201.
    """
    made = Provider()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            key = self.headers.get("Idempotency-Key", "")
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            made.requests.append(("POST", key))
            planned = made.answers.pop(0) if made.answers else act_and_answer
            planned(self, made, key, body)

        def do_GET(self) -> None:
            key = self.path.rpartition("/")[2]
            made.requests.append(("GET", key))
            if "?key=" in self.path:
                wanted = unquote(self.path.partition("?key=")[2])
                reply(self, 200, [{"id": "re_1"}] if wanted in made.effects else [])
            elif made.answers:
                made.answers.pop(0)(self, made, key, None)
            elif key in made.effects:
                reply(self, 200, {"paid": True})
            else:
                reply(self, 404)

        def log_message(self, *_: object) -> None:
            pass

    server = Server(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    thread = Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True)
    thread.start()
    made.url = f"http://127.0.0.1:{server.server_port}"
    try:
        yield made
    finally:
        server.shutdown()
        server.server_close()
        thread.join()
