"""Tables sort by the query parameter `sort`, and keep users' text as text."""

import re

import pytest
from django.db import connections

from tests.factories.items import add_job_type
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.worker_reports import report_work


@pytest.fixture
def client(tenants):
    add_job_type()
    for worker, slots in (("b/1/aaaa", 100), ("<i>c/2/bbbb", 9), ("a/3/cccc", 20)):
        report_work(worker, slots=slots)
    return signed_in(add_person("noor", None))


@pytest.mark.parametrize(
    ("sort", "hosts", "direction", "next_sort"),
    [
        ("slots", ["&lt;i&gt;c", "a", "b"], "ascending", "-slots"),
        ("-slots", ["b", "a", "&lt;i&gt;c"], "descending", "slots"),
    ],
)
def test_a_column_sorts_by_its_value_and_its_link_reverses_the_order(client, sort, hosts, direction, next_sort):
    page = client.get(f"/workers/?sort={sort}").content.decode()
    assert re.findall(r'<th scope="row" class="c-host">(.*?)</th>', page) == hosts
    assert re.findall(r'aria-sort="(\w+)"><a [^>]*href="([^"]*)"', page) == [(direction, f"?sort={next_sort}")]
    assert f'hx-get="/workers/?sort={sort}"' in page


@pytest.mark.parametrize("sort", ["holds", "nothing", "--slots", "slots,host"])
def test_an_order_that_the_table_lacks_is_refused(client, sort):
    refused = client.get(f"/workers/?sort={sort}&foreign_sort=name")
    assert refused.status_code == 400
    assert "no such value for “sort”" in text(refused)
    assert 'href="/workers/?foreign_sort=name"' in refused.content.decode()


def test_a_boosted_request_gets_the_whole_page_and_a_poll_only_its_region(client):
    poll = {"HX-Request": "true"}
    assert b"<main" in client.get("/workers/", headers=poll | {"HX-Boosted": "true"}).content
    assert client.get("/workers/", headers=poll).content.startswith(b'<section id="workers"')


def test_the_workers_page_shows_the_release_of_a_workers_application(client):
    with connections["worker"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.report_release('b/1/aaaa', 'shop <4.2>')")
    page = client.get("/workers/?sort=-release").content.decode()
    assert re.findall(r'data-name="Release">(.*?)</td>', page) == ["shop &lt;4.2&gt;", "–", "–"]
