import re
from collections.abc import Callable
from typing import Any
from urllib.request import urlopen

import pytest
from django.db import connections
from django.test import Client
from django.test.utils import override_settings
from django.urls import reverse, set_script_prefix

from fencewatch import __version__
from fencewatch.workitems import identifiers, protocol
from fencewatch.workitems.queries.work.find import DigestQuery, find
from tests.factories.items import add_job_type, claim_one, enqueue, guard_off
from tests.factories.many_items import fill
from tests.factories.page_forms import TOKEN
from tests.factories.people import PASSWORD, add_person, digest_of, signed_in
from tests.factories.query_plans import nodes, plans
from tests.factories.readers import BOTH, EVERYBODY, add_people, reading_as
from tests.fixtures.cluster import Database
from tests.fixtures.processes import Pages

CANARY = "canary-7f3a-operation"
HOSTILE = "<script>alert(1)</script>\"'&{{ 1 }}"
POLL = {"HX-Request": "true"}


@pytest.fixture
def work(tenants: tuple[str, str]) -> tuple[str, str]:
    """In each of two tenants an unknown item that may have acted, with the same operation id."""
    add_job_type()
    for tenant_id in tenants:
        enqueue(tenant_id, CANARY, payload_ref="canary-reference")
        claim = claim_one()
        protocol.begin(claim)
        protocol.refer(claim, reference="canary-payment")
        protocol.park(claim, outcome_code="timeout")
    return tenants


@pytest.fixture
def north(work: tuple[str, str]) -> Client:
    """The client of a person who may see one of the two tenants."""
    return signed_in(add_person("noor", work[0]))


def pages_of(tenant_id: str) -> list[str]:
    return [
        reverse("overview"),
        reverse("work"),
        reverse("work") + "?state=unknown&begun=yes&order=oldest",
        reverse("item", args=[digest_of(tenant_id, CANARY)]),
        reverse("find") + "?q=" + identifiers.show(bytes.fromhex(digest_of(tenant_id, CANARY))),
    ]


def test_every_page_asks_for_a_sign_in_first_and_leads_back(work: tuple[str, str]) -> None:
    for url in pages_of(work[0]):
        answer = Client().get(url)
        assert answer.status_code == 302
        assert answer["Location"].startswith(reverse("sign-in") + "?next=/")


def test_the_overview_counts_what_its_reader_may_see_and_links_to_the_list(north: Client) -> None:
    body = north.get(reverse("overview")).content.decode()
    assert "North" in body
    assert "South" not in body
    (count,) = re.findall(r'href="/work/\?state=unknown&amp;order=oldest".*?<b>(.*?)</b> item', body, re.DOTALL)
    assert count == "1"
    assert re.search(r'data-name="May have acted">(<[^>]+>)*1<', body)


def test_the_list_and_the_item_say_state_owner_claim_and_effect(work: tuple[str, str], north: Client) -> None:
    listed = north.get(reverse("work")).content.decode()
    assert re.search(r'<span class="badge s-unknown"><svg.*?</svg>Unknown</span>', listed)
    assert "1</span> item" in listed
    body = north.get(reverse("item", args=[digest_of(work[0], CANARY)])).content.decode()
    assert "On-call, with payments" in body
    assert "The provider drops repeats for 24 h" in body
    assert re.search(r'Claim 1</strong>.*<span class="in-state s-unknown">', body)
    assert re.search(r'<time datetime="[^"]+\+00:00" title="[^"]+ UTC">\d\d:\d\d:\d\d UTC</time>', body)


READ_OF_THE_KEY = (
    "24 h",
    "scope: account",
    "same key, other payload: 422",
    "provider&#x27;s reference",
    "checked by somebody on 2026-01-01",
    "valid until 2099-01-01",
)


def test_every_job_type_says_what_may_be_claimed_and_on_what_it_rests(tenants: tuple[str, str], superuser: Any) -> None:
    """Both the page of job types and each item's page show the guarantee, how it is reconciled, and the key record."""
    claims = {
        "A": ("The database rejects writes of late workers", "no look-up"),
        "B": ("The store rejects writes of late workers", "Fencewatch asks"),
        "C": ("The provider drops repeats for", "Fencewatch asks", *READ_OF_THE_KEY),
        "D": ("A retry may send it again", "no look-up"),
    }
    for target in claims:
        attempts = 1 if target == "D" else 3
        add_job_type(f"test.{target.lower()}", target=target, max_attempts=attempts, ceiling=attempts)
        enqueue(tenants[0], target, job_type=f"test.{target.lower()}")
    client = signed_in(add_person("ada", tenants[0]))
    for target, said in claims.items():
        panel = client.get("/job-types/", {"type": f"test.{target.lower()}"}).text
        page = client.get(f"/work/{digest_of(tenants[0], target)}/").content.decode()
        for words in said:
            assert words in panel, f"{target}: {words}"
            assert words.replace("Fencewatch asks", "Fencewatch can ask") in page, f"{target}: {words}"
        assert ("same key, other payload" in panel, "same key, other payload" in page) == (
            (True, True) if target == "C" else (False, False)
        )


def test_a_key_record_that_has_to_be_read_again_says_so(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    enqueue(tenants[0])
    superuser.execute("UPDATE job_type SET key_expires_on = '2026-01-02' WHERE name = 'test.job'")
    client = signed_in(add_person("ada", tenants[0]))
    for address in ("/job-types/?type=test.job", f"/work/{digest_of(tenants[0])}/"):
        assert "expired on 2026-01-02: check it again" in client.get(address).content.decode()


@pytest.mark.parametrize("flags", ["01", "00"])
def test_an_item_leads_to_the_trace_of_its_producer_if_that_was_recorded(flags: str, tenants: tuple[str, str]) -> None:
    trace = "4bf92f3577b34da6a3ce929d0e0e4736"
    add_job_type()
    with connections["worker"].cursor() as cursor:
        ask = "SELECT fencewatch.enqueue(%s, 'op-1', 'x', 'ref', 'test.job', trace => %s)"
        cursor.execute(ask, [tenants[0], f"00-{trace}-00f067aa0ba902b7-{flags}"])
    page = f"/work/{digest_of(tenants[0])}/"
    client = signed_in(add_person("ada", tenants[0]))
    assert (f'data-copy="{trace}"' in client.get(page).content.decode()) == (flags == "01")
    with override_settings(TRACE_URL="https://traces.example/trace/{trace_id}?a=1&b=2"):
        linked = f'<a href="https://traces.example/trace/{trace}?a=1&amp;b=2">' in client.get(page).content.decode()
    assert linked == (flags == "01")


def test_no_page_holds_a_raw_identifier(work: tuple[str, str], north: Client) -> None:
    for url in pages_of(work[0]):
        body = north.get(url, follow=True).content.decode()
        assert "op_" in body
        for raw in (CANARY, "canary-reference", "canary-payment", "tenant-north", "tenant-south"):
            assert raw not in body, url


def test_a_foreign_item_and_one_that_never_was_get_the_same_answer(work: tuple[str, str], north: Client) -> None:
    foreign = north.get(reverse("item", args=[digest_of(work[1], CANARY)]))
    absent = north.get(reverse("item", args=["0" * 64]))
    assert (foreign.status_code, absent.status_code) == (404, 404)
    assert TOKEN.sub(b"", foreign.content) == TOKEN.sub(b"", absent.content)


def test_a_foreign_tenant_as_a_filter_finds_nothing(work: tuple[str, str], north: Client) -> None:
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT encode(tenant_digest, 'hex') FROM tenant WHERE tenant_id = %s", [work[1]])
        (south,) = cursor.fetchone()
    body = north.get(reverse("work"), {"tenant": south}).content.decode()
    assert "Nothing matches" in body


def test_pages_refuse_to_be_written_to(work: tuple[str, str], north: Client) -> None:
    for url in (reverse("overview"), reverse("work"), reverse("item", args=[digest_of(work[0], CANARY)])):
        for method in (north.post, north.put, north.patch, north.delete):
            assert method(url).status_code == 405


def test_hostile_words_are_shown_as_words(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(HOSTILE, owner=HOSTILE, producer_team=HOSTILE, system_owner=HOSTILE)
    enqueue(tenants[0], job_type=HOSTILE)
    protocol.park(claim_one(worker=HOSTILE, job_type=HOSTILE), outcome_code=HOSTILE)
    superuser.execute("UPDATE tenant SET label = %s WHERE tenant_id = %s", [HOSTILE, tenants[0]])
    client = signed_in(add_person(HOSTILE.replace('"', ""), *tenants))
    for url in (reverse("overview"), reverse("work"), reverse("item", args=[digest_of(tenants[0])])):
        body = client.get(url).content.decode()
        assert "<script>alert" not in body, url
        assert "&lt;script&gt;alert(1)&lt;/script&gt;" in body, url
        assert "{{ 1 }}" in body, url


@pytest.mark.parametrize(
    "query",
    [
        "state=nothing",
        "begun=perhaps",
        "tenant=short",
        "type=%00",
        "hours=5",
        "cursor=forged",
        "stalled=yes&state=queued",
    ],
)
def test_a_filter_that_is_not_understood_is_refused_and_never_widened(
    work: tuple[str, str], north: Client, query: str
) -> None:
    answer = north.get(reverse("work") + "?" + query)
    assert answer.status_code == 400
    body = answer.content.decode()
    assert "This filter does not work" in body
    assert "badge s-unknown" not in body


def test_a_chip_adds_a_state_keeps_the_filters_and_goes_to_the_first_page(work: tuple[str, str], north: Client) -> None:
    body = north.get(reverse("work"), {"state": "unknown", "begun": "yes"}).content.decode()
    hrefs = re.findall(r'class="chip s-(\w+)" href="([^"]*)"( aria-current="true")?', body)
    links = {key: (href.replace("&amp;", "&"), bool(chosen)) for key, href, chosen in hrefs}
    assert links["unknown"] == ("/work/?begun=yes", True)
    assert links["queued"] == ("/work/?state=unknown&state=queued&begun=yes", False)
    assert links["stalled"] == ("/work/?begun=yes&stalled=yes", False)


def test_a_cause_stays_with_other_filters_and_goes_with_its_state(work: tuple[str, str], north: Client) -> None:
    body = north.get(reverse("work"), {"state": "unknown", "because": "timeout", "begun": "yes"}).content.decode()
    assert digest_of(work[0], CANARY) in body
    assert '<input type="hidden" name="because" value="timeout">' in body
    links = re.findall(r'class="chip s-\w+" href="([^"]*)"', body)
    assert links
    assert not [link for link in links if "because" in link]
    assert "Nothing matches" in north.get(reverse("work"), {"because": "other"}).content.decode()


def test_newer_and_older_go_through_the_list_without_loss(tenants: tuple[str, str]) -> None:
    add_job_type()
    for number in range(120):
        enqueue(tenants[0], f"op-{number}")
    client = signed_in(add_person("noor", tenants[0]))
    url, seen, back = reverse("work"), [], ""
    while url:
        body = client.get(url).content.decode()
        seen += re.findall(r'href="/work/([0-9a-f]{64})/"', body)
        onward = re.search(r'rel="next" href="([^"]+)"', body)
        newer = re.search(r'rel="prev" href="([^"]+)"', body)
        back = newer[1].replace("&amp;", "&") if newer else ""
        url = onward[1].replace("&amp;", "&") if onward else ""
    assert len(seen) == len(set(seen)) == 120
    assert re.findall(r'href="/work/([0-9a-f]{64})/"', client.get(back).content.decode()) == seen[75:100]


def test_a_poll_gets_the_region_alone_and_304_while_nothing_changed(work: tuple[str, str], north: Client) -> None:
    for url in pages_of(work[0])[:4]:
        page = north.get(url)
        poll = north.get(url, headers=POLL)
        assert poll.content.strip().startswith(b"<section id=")
        assert b"<html" not in poll.content
        assert "HX-Request" in poll["Vary"]
        assert poll["Fencewatch-Version"] == __version__
        assert f'data-stamp="{poll["ETag"]}"' in poll.content.decode().replace("&quot;", '"')
        assert page["Cache-Control"] == "no-store"
    # the stamp steps with the clock: at the turn of a step one answer in between may differ
    answers = [north.get(url, headers=POLL | {"If-None-Match": poll["ETag"]}).status_code for _ in range(2)]
    poll = north.get(url, headers=POLL)
    answers.append(north.get(url, headers=POLL | {"If-None-Match": poll["ETag"]}).status_code)
    assert 304 in answers
    assert set(answers) <= {200, 304}


def test_an_expired_session_answers_a_poll_with_the_way_to_sign_in(work: tuple[str, str]) -> None:
    answer = Client().get(reverse("work"), headers=POLL)
    assert answer.status_code == 401
    assert answer["HX-Redirect"].startswith(reverse("sign-in"))
    assert b"<form" not in answer.content


@pytest.mark.parametrize("asked", ["{full}", " {full} ", "{FULL}"])
def test_a_full_digest_leads_to_its_item(work: tuple[str, str], north: Client, asked: str) -> None:
    full = digest_of(work[0], CANARY)
    answer = north.post(reverse("find"), {"q": asked.format(full=full, FULL=full.upper())})
    assert answer["Location"] == reverse("item", args=[full])


@pytest.mark.parametrize("length", [4, 9, 16])
def test_a_short_digest_lists_what_begins_so_and_opens_nothing(
    work: tuple[str, str], north: Client, length: int
) -> None:
    shown = identifiers.show(bytes.fromhex(digest_of(work[0], CANARY)))
    part = shown.removeprefix("op_").replace("-", "")[:length].lower()
    answer = north.post(reverse("find"), {"q": f" OP_{part} "}, follow=True)
    assert answer.status_code == 200
    assert shown in answer.content.decode()


def test_a_short_digest_never_finds_a_foreign_item(work: tuple[str, str], north: Client) -> None:
    foreign = identifiers.show(bytes.fromhex(digest_of(work[1], CANARY)))
    body = north.get(reverse("find"), {"q": foreign}).content.decode()
    assert "Nothing found for" in body


@pytest.mark.parametrize(
    "asked", ["op_AB", "op_0189", "x" * 200, HOSTILE, "0" * 63, "0" * 64, "0" * 65, "PAY7", "é\u0301"]
)
def test_what_names_nothing_is_answered_with_what_to_paste_and_never_repeated(
    work: tuple[str, str], north: Client, asked: str
) -> None:
    answer = north.post(reverse("find"), {"q": asked})
    assert answer.status_code == 200
    body = answer.content.decode()
    assert "Nothing found" in body
    assert asked not in body


@pytest.mark.parametrize("asked", ["", "  ", "\x00", "x" * 1_001])
def test_what_can_be_no_identifier_is_refused_with_the_reason(north: Client, asked: str) -> None:
    answer = north.post(reverse("find"), {"q": asked})
    assert answer.status_code == 400
    assert "This is not a digest or an operation id:" in answer.content.decode()


@pytest.mark.parametrize("asked", ["", "op_AB", CANARY, "x" * 200, "\x00"])
def test_an_address_never_searches_for_a_raw_id(work: tuple[str, str], north: Client, asked: str) -> None:
    answer = north.get(reverse("find"), {"q": asked})
    assert answer.status_code == 400
    body = answer.content.decode()
    assert "This is not a digest. Search for" in body
    if len(asked) > 5:
        assert asked not in body


def test_a_wrong_password_and_an_unknown_name_read_the_same(database: Database) -> None:
    add_person("noor")
    bodies = {
        TOKEN.sub(b"", Client().post(reverse("sign-in"), {"username": name, "password": "wrong"}).content).replace(
            name.encode(), b""
        )
        for name in ("noor", "nemo")
    }
    assert len(bodies) == 1
    assert b"Wrong name or password" in bodies.pop()


def test_an_invisible_character_in_a_name_is_pointed_out(database: Database) -> None:
    refused = Client().post(reverse("sign-in"), {"username": "noor\u200b", "password": "wrong"})
    assert b"The name has an invisible character, U+200B" in refused.content


def test_signing_in_leads_back_but_never_to_another_host(database: Database) -> None:
    add_person("noor")
    given = {"username": "noor", "password": PASSWORD}
    back = Client().post(reverse("sign-in"), given | {"next": "/work/?state=unknown"})
    assert back["Location"] == "/work/?state=unknown"
    away = Client().post(reverse("sign-in"), given | {"next": "https://elsewhere.example/"})
    assert away["Location"] == reverse("overview")


def test_signing_out_ends_the_session_and_says_so(north: Client) -> None:
    answer = north.post(reverse("sign-out"), follow=True)
    assert "You are signed out." in answer.content.decode()
    assert north.get(reverse("overview")).status_code == 302


def test_somebody_without_a_membership_is_told_so_and_sees_nothing(work: tuple[str, str]) -> None:
    client = signed_in(add_person("nobody"))
    for url in (reverse("overview"), reverse("work")):
        body = client.get(url).content.decode()
        assert "Ask an administrator" in body
        assert "badge s-unknown" not in body


def test_a_form_without_its_token_changes_nothing_and_says_so(work: tuple[str, str]) -> None:
    strict = signed_in(add_person("noor", work[0]), enforce_csrf_checks=True)
    answer = strict.post(reverse("sign-out"))
    assert answer.status_code == 403
    assert "Nothing was done" in answer.content.decode()
    assert strict.get(reverse("overview")).status_code == 200


def test_below_a_sub_path_every_link_keeps_it(work: tuple[str, str]) -> None:
    client = signed_in(add_person("noor", work[0]))
    urls = pages_of(work[0])
    set_script_prefix("/ops/board/")  # a server does so for each request, the test client does not
    try:
        for url in urls:
            path, _, query = url.partition("?")
            answer = client.get(path, QUERY_STRING=query, SCRIPT_NAME="/ops/board")
            links = re.findall(r'(?:href|src|action|hx-get)="([^"]*)"', answer.content.decode())
            links = [link for link in links if not link.startswith("/static/")]  # a process knows one static address
            assert len(links) > 5
            assert [link for link in links if not link.startswith(("/ops/board/", "#", "?"))] == []
    finally:
        set_script_prefix("/")


def test_below_a_sub_path_a_server_finds_its_own_style_sheets(start_pages: Callable[..., Pages]) -> None:
    server = start_pages(FENCEWATCH_SCRIPT_NAME="/ops/board")  # the proxy takes the prefix away
    with urlopen(f"{server.url}/sign-in/") as answer:  # noqa: S310  # loopback http
        links = re.findall(r'(?:href|src|action)="([^"]*)"', answer.read().decode())
    assert [link for link in links if not link.startswith(("/ops/board/", "#", "?"))] == []
    sheet = next(link for link in links if link.endswith(".css"))
    with urlopen(server.url + sheet.removeprefix("/ops/board")) as answer:  # noqa: S310
        assert answer.status == 200


def test_a_page_that_breaks_asks_the_database_nothing_and_shows_no_detail(
    north: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    def breaks(*args: object) -> None:
        raise RuntimeError(CANARY)

    monkeypatch.setattr("fencewatch.dashboard.pages.overview.snapshot.overview", breaks)
    north.raise_request_exception = False
    answer = north.get(reverse("overview"))
    assert answer.status_code == 500
    body = answer.content.decode()
    assert "This page has an error" in body
    assert CANARY not in body


@pytest.mark.parametrize("alias", ["default", "accounts"])
def test_a_page_that_gets_no_connection_says_so_and_what_to_do(north: Client, superuser: Any, alias: str) -> None:
    role = connections[alias].settings_dict["USER"]
    (limit,) = superuser.execute("SELECT rolconnlimit FROM pg_roles WHERE rolname = %s", [role]).fetchone()
    connections[alias].close()
    north.raise_request_exception = False
    superuser.execute(f"ALTER ROLE {role} CONNECTION LIMIT 0")
    try:
        answer = north.get(reverse("overview"))
    finally:
        superuser.execute(f"ALTER ROLE {role} CONNECTION LIMIT {limit}")
    assert answer.status_code == 503
    assert "all connections are in use. Wait a few seconds" in answer.content.decode()


def test_a_stalled_and_a_lying_item_show_it_before_their_state(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type()
    for number in range(2):
        enqueue(tenants[0], f"op-{number}")
        claim_one()
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '17 min' WHERE operation_id = 'op-0'"
        )
        superuser.execute(
            "UPDATE work_item SET claimed_at = clock_timestamp() - interval '9 min', progress_at = NULL,"
            " lease_expires_at = clock_timestamp() + interval '1 min' WHERE operation_id = 'op-1'"
        )
    client = signed_in(add_person("noor", tenants[0]))
    body = client.get(reverse("work"), {"stalled": "yes"}).content.decode()
    assert body.count('<span class="badge s-stalled">') == 1
    assert body.count('<span class="badge s-without_progress">') == 1
    assert "lease ran out <time" in body
    assert "17 min ago" in body
    assert "no progress for" in body


def test_a_short_digest_is_looked_up_by_the_index_on_digests(tenants: tuple[str, str], superuser: Any) -> None:
    add_people()
    add_job_type()
    fill(superuser, rows=20_000)
    for user_id in (EVERYBODY, BOTH):
        found: list[dict[str, Any]] = []
        with reading_as(user_id) as person, plans(found):
            assert len(find(person.scope, DigestQuery(short="op_ABCD")).rows) == 0
            assert find(person.scope, DigestQuery(short="op_A")).more
        read = {node.get("Index Name") for plan in found for node in nodes(plan)}
        assert "item_key_pkey" in read


def test_a_page_says_what_an_item_waits_for_and_counts_only_attempts_that_count(tenants: tuple[str, str]) -> None:
    add_job_type(max_attempts=3, ceiling=6)
    enqueue(tenants[0])
    protocol.release(claim_one(), away="payloads")
    page = signed_in(add_person("noor", tenants[0])).get(f"/work/{digest_of(tenants[0])}/").content.decode()
    assert "The payload store did not answer, so it did not run." in page
    assert "0 of 3" in page
    assert "1 more claim did not count" in page
