from typing import Any

import pytest
from django.db import connections
from django.test import Client
from django.urls import reverse

from tests.factories.items import add_job_type, claim_one, enqueue
from tests.factories.people import add_person, signed_in
from tests.factories.worker_reports import pass_minutes, report, report_work


@pytest.fixture
def client(tenants: tuple[str, str]) -> Client:
    add_job_type()
    return signed_in(add_person("noor", tenants[0]))


def shown(client: Client) -> str:
    return " ".join(client.get(reverse("workers")).content.decode().split())


def test_without_a_worker_the_page_says_how_to_start_one(client: Client, superuser: Any) -> None:
    assert "Start a worker with <code>fencewatch worker</code>." in shown(client)
    report_work()
    assert "fencewatch worker" not in shown(client)
    pass_minutes(superuser, 1)
    assert "The log of the last one says why it ended" in shown(client)


def test_a_worker_is_shown_with_links_to_what_it_holds(client: Client, tenants: tuple[str, str]) -> None:
    report_work("north-3/4711/aaaa", slots=50, rate=1234.56)
    enqueue(tenants[0], "canary-operation")
    claim_one("north-3/4711/aaaa")
    body = shown(client)
    for words in ("north-3</th>", ">4711</td>", ">50</td>", ">1,234.6</td>"):
        assert words in body
    assert '<a href="/work/?state=claimed&amp;type=test.job">1 test.job</a>' in body
    assert "canary-operation" not in body
    assert "Silent" not in body


def test_a_worker_under_celery_is_marked(client: Client) -> None:
    report("host/1/aaaa", slots=200, rate=2.5)
    body = shown(client)
    for words in ("Celery</span>", ">200</td>", ">2.5</td>"):
        assert words in body


def test_pages_cannot_read_how_many_items_of_all_tenants_a_worker_holds(client: Client) -> None:
    with connections["default"].cursor() as cursor:
        cursor.execute("SELECT has_column_privilege('fencewatch.worker_presence', 'held', 'SELECT')")
        assert cursor.fetchone() == (False,)
