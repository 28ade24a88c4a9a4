"""The overview lists health problems first, and says "All clear" only without any. Monitors use `/health/`."""

import re
from typing import Any

import psycopg
import pytest
from django.db import OperationalError, connections
from django.db.backends.postgresql.base import DatabaseWrapper
from django.test import Client
from django.urls import reverse

from fencewatch.dashboard.services.database_errors import NO_SPACE, database_problem
from fencewatch.demo import servers
from fencewatch.workitems.conf.databases import DASHBOARD, database
from fencewatch.workitems.conf.pooled_connection import PooledConnection
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.jobs.registration.job_type_table import hold
from tests.factories.items import add_job_type, enqueue
from tests.factories.people import add_person, signed_in
from tests.factories.worker_reports import report, wait_minutes

POLL = {"HX-Request": "true"}


@pytest.fixture
def client(tenants: tuple[str, str]) -> Client:
    add_job_type()
    return signed_in(add_person("noor", tenants[0]))


def shown(client: Client) -> str:
    return " ".join(client.get(reverse("overview")).content.decode().split())


def test_the_overview_is_calm_only_where_workers_run_and_take_what_is_due(
    client: Client, tenants: tuple[str, str], superuser: Any
) -> None:
    body = shown(client)
    assert "All clear" not in body
    assert "<strong>No worker reports</strong> (none has run yet)" in body
    assert "no work is done." in body
    report()
    assert "All clear" in shown(client)
    enqueue(tenants[0])
    wait_minutes(superuser, 24 * 60)
    body = shown(client)
    assert "All clear" not in body
    assert "<strong>Work of test.job waits too long</strong>" in body
    assert re.search("1 due in <a[^>]+>its queue</a>, the oldest for", body)


def test_a_hold_is_shown_with_its_end_and_reason(client: Client, tenants: tuple[str, str], superuser: Any) -> None:
    report()
    enqueue(tenants[0])
    (until,) = superuser.execute("SELECT clock_timestamp() + interval '4 hours'").fetchone()
    hold("test.job", until=until, reason="the bank is moving")
    body = shown(client)
    assert "<strong>test.job is paused</strong> until" in body
    assert "the bank is moving" not in body, "it is about all tenants"
    assert f"{until:%H:%M} UTC</time>: the bank is moving" in shown(signed_in(add_person("omar", None)))
    assert "1 due in" in body
    assert "All clear" not in body


def test_a_poll_hears_that_the_last_worker_left(client: Client, superuser: Any) -> None:
    report()
    tag = client.get(reverse("overview"), headers=POLL)["ETag"]
    superuser.execute("UPDATE worker_presence SET seen_at = seen_at - interval '2 minutes'")
    poll = client.get(reverse("overview"), headers=POLL | {"If-None-Match": tag})
    assert poll.status_code == 200
    assert "No worker reports" in poll.content.decode()


def test_a_monitor_gets_200_or_503_with_what_is_wrong_and_nothing_of_anybodys_work(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    add_job_type()
    enqueue(tenants[0])

    def asked() -> tuple[int, str]:
        answer = Client().get(reverse("health"))
        return answer.status_code, answer.content.decode()

    assert asked() == (503, "No worker reports\n")
    report()
    assert asked() == (200, "OK\n")
    report(silent=90, answers=False)
    assert asked() == (503, "The broker does not answer\n")
    connections["default"].close()
    with monkeypatch.context() as away:
        away.setitem(connections["default"].settings_dict, "PORT", str(servers.free_port()))
        assert asked() == (503, "The database does not answer\n")


def test_where_users_and_sessions_have_a_server_of_their_own_its_absence_has_its_own_sentence(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.raise_request_exception = False
    connections["accounts"].close()
    with monkeypatch.context() as away:
        away.setitem(connections["accounts"].settings_dict, "PORT", str(servers.free_port()))
        answer = client.get(reverse("overview"))
    assert (answer.status_code, answer["Refresh"]) == (503, "10")
    assert "The database of users and sessions does not answer" in answer.content.decode()
    assert "Workers are not affected" in answer.content.decode()


def test_a_server_that_goes_down_in_the_middle_of_a_session_is_called_away_and_no_broken_page(
    client: Client, superuser: Any
) -> None:
    """A server that stops sends a special message to each session."""
    client.raise_request_exception = False
    assert client.get(reverse("overview")).status_code == 200

    def end_session(execute: Any, *asked: Any) -> Any:
        superuser.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'fencewatch_web'")
        return execute(*asked)

    with connections["default"].execute_wrapper(end_session):
        answer = client.get(reverse("overview"))
    assert answer.status_code == 503
    assert "The database does not answer" in answer.content.decode()


def test_a_full_disk_fails_the_health_check_and_is_named_at_the_sign_in(client: Client, superuser: Any) -> None:
    report()
    assert Client().get("/health/").status_code == 200
    pid = fetch_value("SELECT pg_backend_pid()", using=DASHBOARD)
    temporary = f"base/pgsql_tmp/pgsql_tmp{pid}"
    superuser.execute(
        f"COPY (SELECT WHERE false) TO PROGRAM 'for n in $(seq 0 999); do ln -s /dev/full {temporary}.$n; done'"
    )
    try:
        health = Client().get("/health/")
    finally:
        superuser.execute(f"COPY (SELECT WHERE false) TO PROGRAM 'rm -f {temporary}.*'")
    assert (health.status_code, health.text) == (503, f"{NO_SPACE.title}\n")

    superuser.execute("""
        CREATE FUNCTION public.no_space() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$;
        CREATE TRIGGER no_space BEFORE INSERT ON sign_in_limit FOR EACH ROW EXECUTE FUNCTION public.no_space()""")
    answer = Client(raise_request_exception=False).post("/sign-in/", {"username": "noor", "password": "any"})
    assert (answer.status_code, "database is full" in answer.text) == (503, True)


@pytest.mark.parametrize("has_pool", [False, True])
def test_a_disk_that_is_too_full_for_a_new_connection_is_named(monkeypatch, has_pool: bool) -> None:
    def refuse(*_: Any, **__: Any) -> None:
        raise psycopg.OperationalError("connection failed: FATAL:  could not write init file: No space left on device")

    monkeypatch.setattr(psycopg.Connection, "connect", classmethod(refuse))
    monkeypatch.setattr(psycopg, "connect", refuse)
    monkeypatch.setattr(PooledConnection, "found_disk_full", False)
    monkeypatch.setenv("FULL_DATABASE_URL", "postgresql://web:secret@127.0.0.1/full")
    given = database("FULL_DATABASE_URL", "A database.", application="web", session=None, pool=int(has_pool))
    given["OPTIONS"].get("pool", {})["timeout"] = 0.3
    full = DatabaseWrapper(connections[DASHBOARD].settings_dict | given, "full")
    with pytest.raises(OperationalError) as raised:
        full.ensure_connection()
    full.close_pool()
    assert database_problem(raised.value) == NO_SPACE
