"""Once the database answers again, so does each request. A proxy plays the restart, because tests share the server."""

import contextlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from django.conf import settings
from django.db import OperationalError
from django.db.utils import ConnectionHandler

from fencewatch.dashboard.mounted.connections import OwnConnections
from fencewatch.dashboard.people import tokens
from fencewatch.workitems.conf import databases
from tests.factories.http_producers import add_sender, count_rows, message
from tests.factories.items import add_job_type
from tests.factories.people import add_person, signed_in
from tests.factories.tcp_proxy import Proxy
from tests.fixtures.cluster import ADDRESS
from tests.fixtures.processes import WAIT_SECONDS

PORT, SIZE = int(ADDRESS.rpartition(":")[2]), 8


@pytest.fixture
def proxy() -> Iterator[Proxy]:
    with contextlib.closing(Proxy(PORT)) as made:
        yield made


def urls(database, proxy: Proxy, *roles: str) -> dict[str, str]:
    names = [f"FENCEWATCH_{role}_DATABASE_URL" for role in roles]
    return {name: database.url(name).replace(ADDRESS, f"127.0.0.1:{proxy.port}") for name in names}


@pytest.fixture(params=[ConnectionHandler, OwnConnections], ids=["web", "mounted"])
def pooled(request, database, proxy, monkeypatch):
    """A connection whose pool is full of idle sessions."""
    monkeypatch.setenv(*urls(database, proxy, "WEB").popitem())
    connection = request.param({"default": {}, "pooled": databases.of_pages(pool=SIZE)["default"]})["pooled"]
    connection.pool.open()
    for session in [connection.pool.getconn(WAIT_SECONDS) for _ in range(SIZE)]:
        connection.pool.putconn(session)
    yield connection
    connection.close()
    connection.close_pool()


def ask(connection) -> None:
    with contextlib.closing(connection), connection.cursor() as cursor:
        cursor.execute("SELECT")


def test_pages_api_health_and_intake_answer_as_before(database, tenants, proxy, start_pages, start_intake):
    add_job_type()
    user, sender = add_person("ada", tenants[0]), add_sender(tenants[0])
    cookie = {"Cookie": signed_in(user).cookies[settings.SESSION_COOKIE_NAME].OutputString([])}
    token = {"Authorization": f"Bearer {tokens.make(user=user, label='tests', days=1)}"}
    pages = start_pages(**urls(database, proxy, "WEB", "ACCOUNTS"))
    intake = start_intake(FENCEWATCH_WEB_THREADS="1", **urls(database, proxy, "INTAKE"))

    for path, headers in {"/work/": cookie, "/api/v1/items": token, "/health/": {}}.items():
        client = httpx.Client(base_url=pages.url, headers=headers, timeout=WAIT_SECONDS, trust_env=False)
        with client, ThreadPoolExecutor(4) as tabs:
            for _ in range(2):
                faults = {one.text[:200] for one in tabs.map(client.get, [path] * 4) if one.status_code != 200}
                assert faults == ({"No worker reports\n"} if path == "/health/" else set())
                proxy.reset()
    for operation in ("before", "after"):
        assert sender.post(intake.url, message(operation), message_id=operation).status < 300
        proxy.reset()
    assert count_rows("work_item") == 2


def test_a_full_pool_of_dead_sessions_fails_no_request(pooled, proxy):
    proxy.reset()
    ask(pooled)


def test_a_session_that_is_lost_in_use_is_not_replaced(pooled, proxy):
    pooled.ensure_connection()
    proxy.reset()
    with pytest.raises(OperationalError):
        ask(pooled)
    ask(pooled)


@pytest.mark.long
def test_requests_during_a_long_outage_do_not_delay_the_first_one_after_it(pooled, proxy):
    proxy.to = None
    proxy.reset()
    for _ in range(SIZE + 4):  # the last four each wait for the pool's timeout
        with pytest.raises(OperationalError):
            ask(pooled)
    proxy.to = PORT
    ask(pooled)
