"""The connections of the HTTP clients that handlers share. No request disturbs another, and none is left open."""

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import httpcore
import httpx
import pytest

from fencewatch.workitems.jobs.targets.sent_once import async_http, http
from tests.fixtures.processes import wait_until


class Echo(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        self.server.connections.append(self)
        with suppress(ConnectionError):
            super().handle()
        self.server.closed.append(self)

    def do_GET(self):
        if self.path == "/drop":
            self.close_connection = True
            return
        self.send_response(200)
        self.send_header("Content-Length", str(len(self.path)))
        self.end_headers()
        self.wfile.write(self.path.encode())

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 200

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Echo)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.connections, self.closed = [], []


@pytest.fixture
def server():
    with Server() as server:
        Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


def hold(client, requests):
    """Return responses whose bodies are not read yet, so that each has a connection."""
    return [client.send(client.build_request("GET", "/"), stream=True) for _ in range(requests)]


@pytest.mark.parametrize("through_proxy", [False, True])
def test_a_call_that_ends_never_closes_the_connection_of_one_that_begins(server, monkeypatch, through_proxy):
    """The first call ends between the moment at which the pool assigns the second a connection, and its use."""
    options = {"proxy": server.url} if through_proxy else {}
    limits = httpx.Limits(max_keepalive_connections=5, keepalive_expiry=0.2)
    with http(base_url=server.url, limits=limits, **options) as client:
        first, second = hold(client, 2)
        second.read()
        send, assigned = httpcore.HTTPConnection.handle_request, []

        def overtaken(connection, request):
            assigned.append(connection)
            time.sleep(0.25)  # the connection still counts as idle, and now as expired
            first.read()
            assert not connection.is_closed()
            return send(connection, request)

        monkeypatch.setattr(httpcore.HTTPConnection, "handle_request", overtaken)
        assert client.get("/second").text.endswith("/second")
        assert len(assigned) == 1


def test_each_of_many_threads_gets_the_response_to_its_own_request(server):
    paths, interval = [f"/{number}" for number in range(1000)], sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        with http(base_url=server.url) as client, ThreadPoolExecutor(50) as threads:
            assert list(threads.map(lambda path: client.get(path).text, paths)) == paths
    finally:
        sys.setswitchinterval(interval)
    assert len(server.connections) <= 50


def test_connections_are_unlimited_by_default_and_closed_with_the_client(server):
    with http(base_url=server.url, timeout=2) as client:
        last, *others = hold(client, 111)
        for response in others:
            response.read()
        wait_until(lambda: len(server.closed) == 10, what="closed connections")
    wait_until(lambda: len(server.closed) == 110, what="closed connections")
    last.close()
    wait_until(lambda: len(server.closed) == 111, what="closed connections")


def test_idle_connections_expire_while_another_is_in_use(server):
    with http(base_url=server.url, limits=httpx.Limits(keepalive_expiry=0.1)) as client:
        for response in hold(client, 5):
            response.read()
        wait_until(
            lambda: client.get("/").is_success and len(server.connections) - len(server.closed) == 1,
            what="one open connection",
        )


def test_a_limit_of_connections_holds(server):
    limits = httpx.Limits(max_connections=1)
    with http(base_url=server.url, timeout=httpx.Timeout(5, pool=0), limits=limits) as client:
        with client.stream("GET", "/"), pytest.raises(httpx.PoolTimeout):
            client.get("/")
        assert client.get("/next").text == "/next"


def test_a_client_goes_on_after_a_failed_and_a_cancelled_call(server):
    async def call():
        async with async_http(base_url=server.url) as client:
            with pytest.raises(httpx.RemoteProtocolError):
                await client.get("/drop")
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0):
                    await client.get("/")
            return (await client.get("/next")).text

    assert asyncio.run(call()) == "/next"


def test_connections_to_two_hosts_are_both_kept(server):
    other_host = server.url.replace("127.0.0.1", "localhost")
    with http(base_url=server.url) as client:
        assert [client.get(url).text for url in [server.url, other_host] * 3] == ["/"] * 6
    assert len(server.connections) == 2


@pytest.mark.parametrize("client", [http, async_http])
def test_a_bad_proxy_is_refused_before_any_call(client):
    with pytest.raises(ValueError, match="proxy"):
        client(base_url="http://127.0.0.1", proxy="127.0.0.1")


def test_an_async_client_uses_its_connections_again_and_closes_them(server):
    paths = [f"/{number}" for number in range(20)]

    async def call():
        async with async_http(base_url=server.url) as client:
            for _ in range(3):
                assert [response.text for response in await asyncio.gather(*map(client.get, paths))] == paths

    asyncio.run(call())
    assert len(server.connections) == 20
    wait_until(lambda: len(server.closed) == 20, what="closed connections")
