"""Who may read `/metrics`, and how seldom it asks the database."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from typing import Any

import pytest
from django.db import connections
from django.test import Client

from fencewatch.dashboard.pages.status import metrics
from fencewatch.workitems.features.alerting.metrics import exposition
from fencewatch.workitems.features.project.database_setup import new_secrets
from fencewatch.workitems.features.project.environment_file import needed_by
from tests.factories.people import add_person, signed_in

TOKEN = "a-token-of-32-characters-or-more"
BEARER = f"Bearer {TOKEN}"


@pytest.fixture(autouse=True)
def with_token(settings_of_pages: Any) -> Iterator[None]:
    metrics.kept.forget()
    yield
    metrics.kept.forget()


@pytest.fixture
def settings_of_pages(monkeypatch: pytest.MonkeyPatch) -> Any:
    from django.conf import settings

    monkeypatch.setattr(settings, "METRICS_TOKEN", TOKEN)
    return settings


def test_prometheus_reads_the_metrics_with_the_token(database: Any) -> None:
    answer = Client().get("/metrics", headers={"Authorization": BEARER})
    assert (answer.status_code, answer["Content-Type"]) == (200, "text/plain; version=0.0.4; charset=utf-8")
    assert b"\nfencewatch_build_info{version=" in answer.content
    assert answer.content.endswith(b"\n")
    assert not answer.cookies


@pytest.mark.parametrize("given", ["", TOKEN, f"Basic {TOKEN}", "Bearer ", f"{BEARER}x", BEARER[:-1], "Bearer \u00e4"])
def test_without_the_token_nothing_is_said(database: Any, given: str) -> None:
    answer = Client().get("/metrics", headers={"Authorization": given} if given else {})
    assert (answer.status_code, answer["WWW-Authenticate"], answer.content) == (401, "Bearer", b"")
    assert not answer.cookies


def test_a_person_who_is_signed_in_needs_the_token_too(tenants: tuple[str, str]) -> None:
    assert signed_in(add_person("ada", tenants[0])).get("/metrics").status_code == 401


def test_without_a_token_in_the_settings_there_is_no_such_page(database: Any, settings_of_pages: Any) -> None:
    settings_of_pages.METRICS_TOKEN = ""
    answers = [Client().get(address, headers={"Authorization": BEARER}) for address in ("/metrics", "/nowhere")]
    assert [answer.status_code for answer in answers] == [404, 404]
    assert answers[0].content == answers[1].content


def test_the_set_up_makes_a_token_that_only_the_pages_get() -> None:
    made = new_secrets()
    assert len(made["FENCEWATCH_METRICS_TOKEN"]) >= 32
    get_it = [
        name for name in ("pages", "worker", "keeper", "intake") if "FENCEWATCH_METRICS_TOKEN" in needed_by(name, made)
    ]
    assert get_it == ["pages"]


def test_many_requests_at_once_ask_the_database_once(database: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    asked, goes_on = [], Event()

    def slow() -> str:
        asked.append(1)
        assert goes_on.wait(30)
        return "numbers\n"

    monkeypatch.setattr(metrics, "exposition", slow)
    monkeypatch.setattr(metrics, "CACHE_SECONDS", 3_600)
    with ThreadPoolExecutor(8) as pool:
        answers = [pool.submit(metrics.kept.answer) for _ in range(50)]
        goes_on.set()
        assert {answer.result() for answer in answers} == {(200, "numbers\n")}
    assert len(asked) == 1
    monkeypatch.setattr(metrics, "CACHE_SECONDS", 0)
    metrics.kept.forget()
    assert [metrics.kept.answer(), metrics.kept.answer()] == [(200, "numbers\n")] * 2
    assert len(asked) == 3


def test_a_database_that_takes_too_long_gives_a_sentence_and_no_numbers(
    database: Any, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(metrics, "CACHE_SECONDS", 600)
    with monkeypatch.context() as patch, superuser.transaction():
        patch.setattr(exposition, "TIMEOUT_MILLISECONDS", 100)  # only for the request that waits for the lock
        superuser.execute("LOCK TABLE event_total")
        answer = Client().get("/metrics", headers={"Authorization": BEARER})
    assert (answer.status_code, answer.content) == (503, b"The database took too long.\n")
    assert Client().get("/metrics", headers={"Authorization": BEARER}).status_code == 503  # the answer is kept
    metrics.kept.forget()
    assert Client().get("/metrics", headers={"Authorization": BEARER}).status_code == 200
    connections["default"].close()
