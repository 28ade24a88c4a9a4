"""Several statements share one round trip, and the session stays usable for psycopg."""

from collections.abc import Iterator
from typing import Any

import psycopg
import pytest

from fencewatch.workitems.db import libpq

DIVIDE = "SELECT 6 / $1::int"


@pytest.fixture(params=[None, 0], ids=["unprepared", "prepared"])
def session(superuser: Any, request: pytest.FixtureRequest) -> Iterator[Any]:
    with psycopg.connect(superuser.info.dsn, password=superuser.info.password, autocommit=True) as connection:
        connection.prepare_threshold = request.param
        yield connection


def test_each_statement_has_its_row(session: Any) -> None:
    statements = [("BEGIN", []), (DIVIDE, ["2"]), ("SELECT $1::text, NULL", ["é"]), ("COMMIT", [])]

    for _ in range(2):
        assert libpq.run_all(session, statements) == [[], ["3"], ["é", None], []]

    prepared = libpq.run(session, "SELECT count(*) FROM pg_prepared_statements")
    assert prepared == ["0" if session.prepare_threshold is None else "2"]


@pytest.mark.parametrize("is_found", [True, False])
def test_a_pipeline_is_sent_without_the_gil_or_else_by_psycopg(session, is_found, monkeypatch):
    sync, calls = libpq._pipeline_sync(), []

    def counted(address):
        calls.append(address)
        return sync(address)

    monkeypatch.setattr(libpq, "_pipeline_sync", lambda: counted if is_found else None)

    assert libpq.run_all(session, [(DIVIDE, ["2"])]) == [["3"]]
    assert calls == [session.pgconn.pgconn_ptr] * is_found


def test_an_error_skips_the_commit(session: Any) -> None:
    session.execute("CREATE TEMP TABLE written (n int)")
    write = ("INSERT INTO written VALUES ($1)", ["1"])

    with pytest.raises(psycopg.errors.DivisionByZero):
        libpq.run_all(session, [("BEGIN", []), write, (DIVIDE, ["0"]), ("SELECT $1", ["a"]), ("COMMIT", [])])
    session.rollback()

    assert libpq.run_all(session, [("SELECT $1", ["a"]), ("SELECT count(*) FROM written", [])]) == [["a"], ["0"]]


def test_a_statement_outlasts_a_rollback_to_a_savepoint(session: Any) -> None:
    libpq.run_all(session, [("BEGIN", []), (DIVIDE, ["1"])])
    session.execute("SELECT %s", [1])
    session.execute("SAVEPOINT here")
    session.execute("ROLLBACK TO here")

    assert libpq.run_all(session, [(DIVIDE, ["3"])]) == [["2"]]


def test_values_may_exceed_the_sockets_buffers(session: Any) -> None:
    echo = ("SELECT $1::text", ["x" * 8_000_000])

    assert libpq.run_all(session, [echo, echo]) == [echo[1], echo[1]]


def test_a_session_that_the_server_ends_is_closed(session: Any) -> None:
    with pytest.raises(psycopg.OperationalError):
        libpq.run_all(session, [("SELECT pg_terminate_backend(pg_backend_pid())", []), ("SELECT 1", [])])

    assert session.closed
