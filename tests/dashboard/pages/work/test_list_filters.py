"""The work list's filters and order in its URL, and in the forms and commands that take them."""

import html
import io
import json
import re
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from django.core.management import call_command
from django.core.management.base import CommandError
from django.http import QueryDict

from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.services.filters import filters_in
from fencewatch.workitems import protocol
from fencewatch.workitems.queries.common.scope import BadFilter
from fencewatch.workitems.queries.work import lists
from tests.factories.items import JOB_TYPE, add_job_type, enqueue, write_all
from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in

FIRST, SECOND = "web-1/7/aaaa", 'old "worker" <i>&+'


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    """An operator of the first tenant, which has two unknown items of FIRST and one of SECOND."""
    add_job_type(settle_seconds=0)
    held = [(tenants[0], FIRST), (tenants[0], FIRST), (tenants[0], SECOND), (tenants[1], FIRST), (tenants[1], "theirs")]
    for number, (tenant, worker) in enumerate(held):
        enqueue(tenant, f"canary-{number}")
        write_all(protocol.Verb.PARK, protocol.claim(job_type=JOB_TYPE, worker=worker), outcome_code="timeout")
    return add_person("ada", tenants[0])


def links(page: str, pattern: str) -> list[dict[str, list[str]]]:
    """The queries of the links whose markup begins like `pattern`."""
    found = re.findall(rf'{pattern}[^>]*href="([^"]*)"', page)
    assert found
    return [parse_qs(urlsplit(html.unescape(address)).query) for address in found]


@pytest.mark.parametrize(
    "pasted",
    [
        *("2026-03-01T00:00Z", "2026-03-01T00:00:00.000Z", "2026-03-01", "2026-03-01T00:00", "2026-03-01+00:00+UTC"),
        *("2026-03-01T02:00%2B02:00", "2026-03-01T02:00+02:00", "2026-03-01+05:30:00+0530", "2026-02-28T19:00-05:00"),
    ],
)
def test_a_time_is_read_as_people_paste_it(pasted: str) -> None:
    since = filters_in(QueryDict(f"since={pasted}")).since
    assert since is not None
    assert since.isoformat() == "2026-03-01T00:00:00+00:00"


@pytest.mark.parametrize(
    ("query", "words"),
    [
        ("since=yesterday", "“since” is not valid. Write a time such as"),
        ("until=0001-01-01T00:00%2B02:00", "“until” is not valid"),
        ("since=2026-03-01&until=2026-03-01", "“until” must be later than “since”"),
        ("attempts=0", "a whole number from 1"),
        ("attempts=99999999999", "a whole number from 1"),
        ("sort=owner", "Use one of: age, state"),
        ("worker=a%00", "“worker” is not valid"),
        ("type=a%00", "“type” is not valid"),
        ("worker=a&worker=b", "“worker” has several values"),
        ("wroker=a", "there is no filter “wroker”"),
    ],
)
def test_a_bad_filter_says_how_to_mend_it(query: str, words: str) -> None:
    with pytest.raises(BadFilter, match=words):
        filters_in(QueryDict(query))


def test_the_list_shows_its_workers_and_keeps_its_filters_in_every_link(ada: Any) -> None:
    client = signed_in(ada)
    asked = {"since": ["0001-01-01"], "error": ["time"], "attempts": ["1"], "type": [JOB_TYPE, "other"]}
    page = client.get("/work/", asked | {"sort": "-worker"}).text
    assert not re.search("canary|theirs|<i>", page)
    assert page.index("<h1") < page.index('id="filters"')
    assert re.findall(r'class="c-(\w+)" aria-sort="(\w+)"', page) == [("worker", "descending")]
    assert links(page, 'id="sort-worker"') == [asked | {"sort": ["worker"]}]
    assert links(page, 'class="chip s-unknown"') == [asked | {"sort": ["-worker"], "state": ["unknown"]}]
    workers = links(page, '<td class="c-worker"><a')
    assert workers == [asked | {"sort": ["-worker"], "worker": [name]} for name in (FIRST, FIRST, SECOND)]
    assert [client.get("/work/", query).text.count("<tr id=") for query in workers] == [2, 2, 1]
    assert "Nothing matches" in client.get("/work/?worker=theirs").text
    assert 'class="c-age" aria-sort="descending"' in client.get("/work/?order=oldest").text


def test_a_sort_that_takes_too_long_says_how_to_narrow_it(ada: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fencewatch.dashboard.services.items.SEARCH_MILLISECONDS", 50)
    monkeypatch.setitem(lists._SORT_KEYS, "fence", "(SELECT 1 FROM pg_sleep(60))")
    answer = signed_in(ada).get("/work/?state=unknown&sort=fence")
    assert answer.status_code == 503
    assert "Too many items had to be sorted. Choose a state, a job type" in text(answer)
    assert '<a class="button primary" href="/work/?state=unknown">Sort by time' in answer.text


def test_a_batch_honours_every_filter_and_refuses_others(ada: Any, superuser: Any) -> None:
    client, form = signed_in(ada), {"verb": "redrive", "state": "unknown", "position": ""}  # as with a replica
    group = {"verb": "approve", "of": "group", "type": JOB_TYPE}
    for address, fields in (
        ("/batches/new/", form | {"wroker": FIRST}),
        ("/batches/new/", form | {"until": "noon"}),
        ("/batches/new/?worker=x", form),
        ("/batches/new/", group | {"worker": FIRST}),
    ):
        assert client.post(address, fields).status_code == 400, (address, fields)
    for nothing in ({"worker": "x"}, {"until": "2020-01-01"}, {"error": "x"}, {"attempts": 2}, {"event": "takeover"}):
        assert client.post("/batches/new/", form | nothing)["Location"].startswith("/work/?state=unknown&")
    assert superuser.execute("SELECT count(*) FROM batch").fetchone() == (0,)
    preview = client.post("/batches/new/", form | {"worker": FIRST, "attempts": 1, "sort": "type"}, follow=True)
    assert "Run again: 2 items" in text(preview)
    again = {"verb": "redrive", "again": preview.redirect_chain[-1][0].split("/")[-2], "worker": SECOND}
    assert client.post("/batches/new/", again).status_code == 400
    assert f"Unknown, worker {FIRST}, 1 or more attempts" in text(preview)
    assert 'href="/work/?state=unknown&amp;worker=web-1%2F7%2Faaaa&amp;attempts=1"' in preview.text


def test_the_commands_take_the_same_filters(ada: Any, superuser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEWATCH_TOKEN", tokens.make(user=ada, label="test", days=1))

    def run(*arguments: str) -> Any:
        call_command(*arguments, "--json", stdout=(out := io.StringIO()))
        return json.loads(out.getvalue())

    assert run("work", "list", "--worker", FIRST, "--since", "2020-01-01", "--sort=-attempts")["count"] == 2
    assert run("work", "list", "--error", "refused")["count"] == 0
    assert run("batch", "new", "redrive", "--worker", FIRST, "--error", "time")["items"] == 2
    stored = superuser.execute("SELECT chosen_by ->> 'query' FROM batch").fetchall()
    assert stored == [("worker=web-1%2F7%2Faaaa&error=time",)]
    with pytest.raises(CommandError, match="“worker” is empty"):
        run("batch", "new", "redrive", "--state", "unknown", "--worker", "")
