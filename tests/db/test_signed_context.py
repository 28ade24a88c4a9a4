"""The database accepts a context only if it is well-formed, current and signed with a key in use."""

import hmac
from collections.abc import Iterator
from typing import Any

import pytest

from fencewatch.workitems.conf import options
from tests.fixtures.cluster import Database, signed_in_as

USER = 7


@pytest.fixture
def web(database: Database) -> Iterator[Any]:
    with signed_in_as("web", database) as connection:
        yield connection


def user_under(web: Any, *, signature: str = "", **changed: str) -> int | None:
    """Sign a context with these fields changed, and return the user that the database finds in it."""
    pid, now = web.execute("SELECT pg_backend_pid(), extract(epoch FROM now())::bigint").fetchone()
    fields = {"version": 1, "user": USER, "scope": "some", "tenants": "ab,cd", "expiry": now + 600, "pid": pid}
    body = "|".join(str(field) for field in (fields | changed).values())
    signature = signature or hmac.new(options.CONTEXT_KEY, body.encode(), "sha256").hexdigest()
    web.execute("SELECT set_config('fencewatch.context', %s, false)", [f"{body}|{signature}"])
    return web.execute("SELECT fencewatch.context_user()").fetchone()[0]


@pytest.mark.parametrize("field", ["version", "user", "scope", "tenants", "expiry", "pid", "signature"])
def test_a_context_with_a_malformed_field_names_nobody(web: Any, field: str) -> None:
    assert user_under(web) == USER
    assert user_under(web, **{field: "x"}) is None


def test_an_expired_context_names_nobody(web: Any) -> None:
    assert user_under(web, expiry="9000000000") == USER
    assert user_under(web, expiry="1000000000") is None


def test_a_context_under_a_retired_key_names_nobody(web: Any, superuser: Any) -> None:
    assert user_under(web) == USER
    superuser.execute("UPDATE context_key SET retired_at = now()")
    assert user_under(web) is None


def test_a_shard_accepts_a_context_until_its_copy_of_the_permissions_expires(web: Any, superuser: Any) -> None:
    superuser.execute("INSERT INTO decided (version, confirmed_at, rights_limit) VALUES (1, now(), '1 hour')")
    assert user_under(web) == USER
    superuser.execute("UPDATE decided SET confirmed_at = now() - interval '61 minutes'")
    assert user_under(web) is None
