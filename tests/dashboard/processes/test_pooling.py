"""
What stands between the pages and the database hands on nothing of one person's to the next: PgBouncer in transaction
mode, Django's own pool, persistent connections. Real gunicorn, real PgBouncer, interleaved requests of two tenants'
people.
"""

import concurrent.futures
import re
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit

import psycopg
import pytest
from django.conf import settings

from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, enqueue, make_item
from tests.factories.people import add_person, digest_of, signed_in
from tests.fixtures.cluster import ADDRESS, Database
from tests.fixtures.poolers import SERVER_CONNECTIONS, Pooler
from tests.fixtures.processes import Pages


@pytest.fixture(params=["pgbouncer", "pool", "persistent"])
def through(request: pytest.FixtureRequest, database: Database) -> dict[str, str]:
    """The variables that choose the kind of connections."""
    if request.param == "pgbouncer":
        return {"FENCEWATCH_POOL_SIZE": "0"} | request.getfixturevalue("pooler").urls(database)
    return {"FENCEWATCH_POOL_SIZE": "2" if request.param == "pool" else "0"}


def read(url: str, cookie: str) -> str:
    http_request = urllib.request.Request(url, headers={"Cookie": f"{settings.SESSION_COOKIE_NAME}={cookie}"})  # noqa: S310
    with urllib.request.urlopen(http_request, timeout=30) as answer:  # noqa: S310  # loopback http
        return str(answer.read().decode())


@pytest.mark.parametrize("requests", [36, pytest.param(120, marks=pytest.mark.long)])
def test_interleaved_requests_of_two_tenants_show_each_only_its_own_items(
    tenants: tuple[str, str],
    start_pages: Callable[..., Pages],
    through: dict[str, str],
    database: Database,
    requests: int,
) -> None:
    add_job_type()
    people = []
    for tenant_id, label, other in zip(tenants, ("North", "South"), ("South", "North"), strict=True):
        make_item(State.UNKNOWN, tenant_id)
        enqueue(tenant_id, f"only-{label}")
        person = signed_in(add_person(label.lower(), tenant_id))
        own, foreign = digest_of(tenant_id, f"only-{label}"), f"work/{digest_of(tenant_id, f'only-{label}')}/"
        people.append((label, other, person.cookies[settings.SESSION_COOKIE_NAME].value, own, foreign))
    pages = start_pages(**through)

    def look(number: int) -> tuple[str, str, str]:
        label, other, cookie, own, _ = people[number % 2]
        path = ("", "work/", f"work/{own}/")[number // 2 % 3]
        return label, other, read(f"{pages.url}/{path}", cookie)

    with concurrent.futures.ThreadPoolExecutor(8) as threads:
        answers = list(threads.map(look, range(requests)))
    assert len(answers) == requests
    for label, other, body in answers:
        assert re.search(rf"\b{label}\b", body)
        assert not re.search(rf"\b{other}\b", body)
    # The test can tell the tenants apart: a page of the other tenant's item does not exist.
    with pytest.raises(urllib.error.HTTPError, match="404"):
        read(f"{pages.url}/{people[1][4]}", people[0][2])
    assert pages.process.poll() is None
    assert "Traceback" not in Path(pages.log).read_text()

    # No context is left on the used connections.
    address = urlsplit(
        through.get("FENCEWATCH_WEB_DATABASE_URL", database.url("FENCEWATCH_WEB_DATABASE_URL"))
    ).netloc.rpartition("@")[2]
    for _ in range(2 * SERVER_CONNECTIONS):
        with psycopg.connect(
            database.url("FENCEWATCH_WEB_DATABASE_URL").replace(ADDRESS, address), autocommit=True
        ) as connection:
            context, rows = connection.execute(
                "SELECT current_setting('fencewatch.context', true), (SELECT count(*) FROM work_item)"
            ).fetchone() or (None, None)
            assert context in (None, "")
            assert rows == 0


def test_a_pooled_session_has_the_settings_of_its_role(pooler: Pooler, database: Database) -> None:
    """A pooler does not pass the options of clients on, so the timeouts have to be settings of the role."""
    with psycopg.connect(
        database.url("FENCEWATCH_WEB_DATABASE_URL").replace(ADDRESS, pooler.address), autocommit=True
    ) as connection:
        found = {
            name: connection.execute("SELECT current_setting(%s)", [name]).fetchone()
            for name in (
                "statement_timeout",
                "lock_timeout",
                "idle_in_transaction_session_timeout",
                "default_transaction_isolation",
            )
        }
    assert found == {
        "statement_timeout": ("5s",),
        "lock_timeout": ("2s",),
        "idle_in_transaction_session_timeout": ("15s",),
        "default_transaction_isolation": ("read committed",),
    }


def test_a_pooler_passes_the_settings_of_a_session_on(pooler: Pooler, database: Database) -> None:
    """This shows that the first test can fail: a context that outlives its transaction reaches the next client."""
    url = database.url("FENCEWATCH_WEB_DATABASE_URL").replace(ADDRESS, pooler.address)
    with psycopg.connect(url, autocommit=True) as one, psycopg.connect(url, autocommit=True) as two:
        one.execute("SELECT set_config('fencewatch.context', 'left behind', false)")
        seen = {two.execute("SELECT current_setting('fencewatch.context', true)").fetchone() for _ in range(3)}
    assert ("left behind",) in seen
