"""A search reads the team's table itself: by an id in any state, and by a text in the payloads."""

import json
import logging
import re
import subprocess
from typing import Any

import psycopg
import pytest
from django.conf import settings
from psycopg.conninfo import make_conninfo

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from fencewatch.dashboard.pages.work.table_search import ALL_DONE
from fencewatch.dashboard.services import table_search
from fencewatch.workitems.mirror.scanning import search
from fencewatch.workitems.mirror.scanning.limits import LIMITS
from fencewatch.workitems.mirror.table import walk
from fencewatch.workitems.mirror.writing.transaction import Transaction
from fencewatch.workitems.operations import table_search as operations
from tests.factories.api_client import api_of
from tests.factories.people import add_person, signed_in
from tests.factories.reveals import parts_of
from tests.fixtures.attach_folder import WHY, words
from tests.mirror.attached import Attached
from tests.mirror.flow_pages import by_type
from tests.mirror.retention import erase, keeper_works
from tests.mirror.searching import FIND, form_of, hits, in_payloads, open_hit, progress
from tests.mirror.shop import SHOP, add
from tests.mirror.team import Team

ADDRESS = "marker-anna@example.com"


@pytest.fixture
def shop(team: Team, attach, monkeypatch):
    """Attaches the shop's table, with the rows that the test has added by then. Searches need no pause."""
    team.run(f"{SHOP.schema}; GRANT SELECT ON jobs TO {team.role}")
    monkeypatch.setattr(operations, "COST", 0)
    return lambda profile=SHOP.profile, **options: attach(profile=profile, **options)


@pytest.fixture
def short_stretches(monkeypatch) -> None:
    """Each stretch is one statement, and that of a walk reads one page."""
    run = search.TableSearch._read_next

    def read_and_end(self: search.TableSearch, *given: Any, **more: Any) -> None:
        if self.position.walk:
            self.position.walk.size = min(self.position.walk.size, walk.PAGE)
        run(self, *given, **more)
        clock.now += search.STRETCH_SECONDS

    clock = type("Clock", (), {"now": 0.0, "monotonic": lambda self: self.now})()
    monkeypatch.setattr(search, "time", clock)
    monkeypatch.setattr(search.TableSearch, "_read_next", read_and_end)


def mail(team: Team, status: str, to: str = ADDRESS, rows: int = 1, shop: str = "north", **more: Any) -> list[str]:
    return add(team, status, rows, payload=json.dumps({"shop": shop, "to": to}), **more)


def to_the_end(client: Any, answer: Any) -> list[Any]:
    """The answers of all stretches of a search."""
    answers = [answer]
    while form := form_of(answers[-1], "further"):
        answers.append(client.post(FIND, form))
        assert answers[-1].status_code == 200
    return answers


def test_a_finished_job_is_found_by_its_id_and_its_copy_goes_after_its_time(team, shop) -> None:
    job, other = mail(team, "done", rows=2, ago="200 days")
    attached = shop()
    page = attached.ada.post(FIND, {"q": f" #{job}. "}, follow=True)
    assert (page.redirect_chain[0][0], "Succeeded" in words(page)) == (attached.page(job), True)
    assert ADDRESS in parts_of(attached.send(attached.form(job, "reveal")))["payload"]
    found = "SELECT job_type FROM audit_entry WHERE verb = 'search' AND op_digest = %s"
    assert attached.ours.execute(found, [attached.digest(job)]).fetchall() == [("email",)]
    assert len(api_of(attached.people["ada"]).post("items/find", {"q": other}).json()["items"]) == 1

    busy = add(team, "runs", 205)
    attached.scan()
    team.run("UPDATE jobs SET status = 'done'")
    attached.scan()
    keeper_works(attached)
    assert (len(attached.items().keys() & busy), attached.items()[job]) == (200, "succeeded")
    attached.ours.execute("UPDATE mirrored_row SET opened_until = opened_until - interval '30 minutes'")
    attached.scan()
    for table in ("mirrored_row", "work_item", "item_key"):
        assert not attached.ours.execute(f"SELECT FROM {table} WHERE operation_id = %s", [job]).rowcount
    assert not attached.ours.execute("SELECT FROM tombstone").rowcount


def test_a_queued_row_beyond_the_lists_limit_stays_open_across_scans(team, shop) -> None:
    add(team, "waits", 5, attempts=0, error=None, due_in="-1 minute")
    (job,) = add(team, "waits", attempts=0, error=None, due_in="1 day")
    attached = shop(limits={**LIMITS, "queued": 3})
    assert job not in attached.items()
    assert attached.ada.post(FIND, {"q": job}).status_code == 302
    attached.scan()
    assert attached.items()[job] == "queued"
    attached.ours.execute("UPDATE mirrored_row SET opened_until = opened_until - interval '30 minutes'")
    attached.scan()
    assert job not in attached.items()


def test_a_text_that_is_no_id_leads_to_the_search_of_payloads_and_asks_their_table_nothing(
    team, shop, monkeypatch
) -> None:
    attached, sent = shop(), []
    read = Transaction.read
    monkeypatch.setattr(Transaction, "read", lambda self, *given: sent.append(repr(given)) or read(self, *given))
    answer = attached.ada.post(FIND, {"q": ADDRESS})
    assert progress(answer).startswith("No job that you may see has this id. The payloads were not searched.")
    assert f'name="q" value="{ADDRESS}"' in answer.text
    assert sent
    assert ADDRESS not in "".join(sent)


def test_payloads_are_searched_in_every_state_and_only_an_opened_hit_is_copied(team, shop) -> None:
    jobs = [mail(team, status)[0] for status in ("done", "failed", "waits", "runs")]
    (old,) = mail(team, "failed", ago="30 days")
    mail(team, "done", "bob@example.com", 50)
    attached = shop()
    listed = attached.items()
    answer = in_payloads(attached.ada, ADDRESS.upper())
    assert hits(answer).keys() == {*jobs, old}
    assert all(ADDRESS in excerpt for excerpt in hits(answer).values())
    assert progress(answer) == "5 jobs found. The whole table was searched."
    assert attached.items() == listed
    entries = "SELECT verb, job_type, reason FROM audit_entry JOIN audit_text USING (entry_id) ORDER BY entry_id"
    assert attached.ours.execute(entries).fetchall() == [("search", None, WHY), *[("reveal", "email", WHY)] * 5]

    assert "Succeeded" in words(open_hit(attached.ada, answer, jobs[0]))
    assert attached.items() == listed | {jobs[0]: "succeeded"}
    assert "Record verdict" in words(open_hit(attached.ada, answer, old))
    assert attached.ours.execute("SELECT operation_id FROM mirrored_row WHERE is_quiet").fetchall() == [(old,)]


def test_the_hits_that_have_not_succeeded_become_a_batch(team, shop) -> None:
    failed = [*mail(team, "failed", rows=2), *mail(team, "failed", ago="30 days")]
    mail(team, "done")
    mail(team, "done", "carl@example.com")
    mail(team, "failed", "bob@example.com")
    attached = shop()
    form = form_of(in_payloads(attached.ada, ADDRESS), "many") | {"batch": "yes", "verb": "verdict"}
    assert "/batches/" in attached.ada.post(FIND, form).url
    items = "SELECT op_digest FROM batch_item ORDER BY 1"
    assert attached.ours.execute(items).fetchall() == sorted((attached.digest(job),) for job in failed)
    done = form_of(in_payloads(attached.ada, "carl@"), "many") | {"batch": "yes", "verb": "verdict"}
    assert ALL_DONE in words(attached.ada.post(FIND, done))


def test_a_text_is_found_however_json_has_spelled_it(team, shop, monkeypatch) -> None:
    spellings = {  # what is typed, and what is stored
        "anna@EXAMPLE.com": '"Anna@Example.COM"',
        "öztürk": r'"\u00d6zt\u00FCrk"',
        "иван": r'"\u0418\u0432\u0430\u043d"',
        "Ju\u0308rgen": '"JÜRGEN"',
        "hi 😀": r'"hi \ud83d\ude00"',
        "AT&T": r'"AT\u0026T"',
        "bob+shop@example.org": r'"bob\u002Bshop@example.org"',
        "Müller": r'"{\"name\": \"M\\u00fcller\"}"',
        '"invoice": 4711': '{"invoice":4711}',
        "example.com/a": r'"https:\/\/example.com\/a"',
        r'"hi" to C:\temp': r'"say \"hi\" to C:\\temp"',
        "0% o_k'; --": '"100% o_k\'; --"',
        "(a.*)[b]{2}$|": '"(a.*)[b]{2}$|"',
        "\u200bINV\u20112027-17\u00a0": '"INV-2027-17"',
        "needle": f'"{"x" * 5000}needle{"y" * 5000}"',
        "я" * 500: f'"{"Я" * 500}"',
        "Yılmaz": '"YILMAZ"',
        "IŞIK": r'"I\u015f\u0131k"',
        "izmir": '"İzmir"',
        "İSTANBUL": '"istanbul"',
        "ΟΔΥΣΣΈΑΣ": '"Οδυσσέας"',
        "STRASSE": '"Straße"',
        "Gießen": '"GIESSEN"',
        "300\u212a": '"300k"',
        "[11,22,33]": "[11, 22, 33]",
        '{"a": 1, "b": 2}': '{"a":1,"b":2}',
        "“quoted”": '"unquoted text"',
    }
    jobs = [add(team, "done", payload=f'{{"shop": "north", "to": {stored}}}') for stored in spellings.values()]
    mail(team, "done", "100x ozk abb")
    ada = shop().ada
    monkeypatch.setattr(operations, "authorise_payload_search", lambda reason: None)  # it allows only 30 a minute
    found = {typed: hits(in_payloads(ada, typed)) for typed in spellings}
    assert {typed: list(some) for typed, some in found.items()} == dict(zip(spellings, jobs, strict=True))
    (excerpt,) = found["needle"].values()
    assert ("needle" in excerpt, len(excerpt)) == (True, search.EXCERPT + 2)


def test_a_value_in_double_quotes_is_found_only_as_a_whole(team, shop) -> None:
    (job,) = add(team, "failed", payload='{"shop": "north", "id": "42"}')
    add(team, "failed", payload='{"shop": "north", "user_id": "421"}')
    ada = shop().ada
    assert [list(hits(in_payloads(ada, text))) for text in ('"id": "42"', '"42"')] == [[job]] * 2


@pytest.mark.parametrize("of_type", ["bytea", "blob"])
def test_a_payload_of_bytes_is_searched_as_text(team, shop, of_type: str) -> None:
    team.run("CREATE DOMAIN blob AS bytea")
    (job,) = add(team, "done", payload='{"shop": "north", "to": "Jürgen"}')
    profile = SHOP.profile.replace('payload = "payload"', f"payload = \"convert_to(payload::text, 'UTF8')::{of_type}\"")
    assert hits(in_payloads(shop(profile).ada, "JÜRGEN")).keys() == {job}


def test_a_profile_whose_unfinished_has_an_or_gives_only_true_hits(team, shop) -> None:
    mail(team, "failed", "bob@example.com")
    (job,) = mail(team, "waits")
    profile = SHOP.profile.replace("status <> 'done'", "status = 'failed' OR status = 'runs' OR status = 'waits'")
    assert hits(in_payloads(shop(profile).ada, ADDRESS)).keys() == {job}


def test_a_search_begins_again_if_the_table_is_rewritten(team, shop, short_stretches) -> None:
    gone = mail(team, "done", "bob@example.com", 300)
    (job,) = mail(team, "done")
    mail(team, "done", "bob@example.com", 300)
    ada = shop().ada
    first = in_payloads(ada, ADDRESS)
    team.run(f"DELETE FROM jobs WHERE id <= {gone[-1]}")
    team.run("VACUUM FULL jobs")
    last = to_the_end(ada, first)[-1]
    assert (last.status_code, hits(last).keys()) == (200, {job})


def test_a_match_whose_tenant_id_is_too_long_is_mentioned(team, shop) -> None:
    mail(team, "done", shop="x" * 200)
    assert "Some rows could not be read" in progress(in_payloads(shop().ada, ADDRESS))


def test_a_row_that_cannot_be_read_hides_none_at_its_place_in_another_partition(team, shop) -> None:
    team.run(f"""
        ALTER TABLE jobs RENAME TO whole;
        CREATE TABLE jobs (LIKE whole INCLUDING DEFAULTS INCLUDING IDENTITY, PRIMARY KEY (id)) PARTITION BY RANGE (id);
        CREATE TABLE first PARTITION OF jobs FOR VALUES FROM (770077007700) TO (770077007701);
        CREATE TABLE others PARTITION OF jobs DEFAULT;
        GRANT SELECT ON jobs TO {team.role}""")
    (job,) = mail(team, "done")
    add(team, "done", payload=r'{"shop": "south", "to": "\u0000"}')
    mail(team, "waits", "bob@example.com")
    attached = shop()
    assert hits(in_payloads(attached.person("nora", "north"), ADDRESS)).keys() == {job}
    attached.count()
    assert by_type(attached.ada)["email"][0] == "1+"


def test_the_copy_of_an_opened_cancelled_job_goes_after_its_time(team, shop) -> None:
    (job,) = mail(team, "cancelled")
    profile = SHOP.profile.replace("WHEN 'done'", "WHEN 'cancelled' THEN 'failed_terminal' WHEN 'done'")
    attached = shop(profile.replace("status <> 'done'", "status NOT IN ('done', 'cancelled')"))
    attached.ada.post(FIND, {"q": job})
    attached.scan()
    assert len(attached.items()) == 1
    attached.ours.execute("UPDATE mirrored_row SET opened_until = opened_until - interval '31 minutes'")
    attached.scan()
    assert not attached.items()


def test_each_post_searches_one_stretch_and_nothing_is_said_only_at_the_end(team, shop, short_stretches) -> None:
    (oldest,) = mail(team, "done")
    (waiting,) = mail(team, "waits")
    mail(team, "done", "bob@example.com", 300)
    attached = shop()
    answers = to_the_end(attached.ada, in_payloads(attached.ada, ADDRESS))
    assert len(answers) > 4
    assert [list(hits(answer)) for answer in answers] == [[waiting]] * (len(answers) - 1) + [[waiting, oldest]]
    assert re.search(r"so far\. The unfinished jobs were searched, and \d+ % of the finished", progress(answers[2]))
    assert ["data-sends-after" in answer.text for answer in answers[:2]] == [False, True]  # it stops at a new hit
    said = [progress(answer) for answer in to_the_end(attached.ada, in_payloads(attached.ada, "nobody"))]
    assert [one.startswith("Nothing found so far.") for one in said] == [True] * (len(said) - 1) + [False]
    assert said[-1].startswith("Nothing found.")


def test_a_job_that_finishes_during_a_search_is_found_and_listed_once(team, shop, short_stretches) -> None:
    mail(team, "done", "bob@example.com", 200)
    (job,) = mail(team, "waits")
    attached = shop()
    first = in_payloads(attached.ada, ADDRESS)
    team.run("UPDATE jobs SET status = 'done' WHERE status = 'waits'")
    assert progress(to_the_end(attached.ada, first)[-1]).startswith("1 job found.")
    assert list(hits(first)) == [job]


def test_a_stretch_that_fails_after_a_hit_is_searched_again(team, shop, short_stretches, monkeypatch) -> None:
    (job,) = mail(team, "done")
    mail(team, "done", "bob@example.com", 200)
    ada, run = shop().ada, search.TableSearch.run

    def run_and_lose_the_connection(self: search.TableSearch, *, most: int) -> list[search.Match]:
        if run(self, most=most):
            raise psycopg.OperationalError
        return []

    with monkeypatch.context() as patched:
        patched.setattr(search.TableSearch, "run", run_and_lose_the_connection)
        answer = in_payloads(ada, ADDRESS)
        while answer.status_code == 200:
            answer = ada.post(FIND, form_of(answer, "further"))
    assert (answer.status_code, list(hits(to_the_end(ada, answer)[-1]))) == (503, [job])


def test_a_full_list_is_followed_by_the_next_hits(team, shop, monkeypatch) -> None:
    jobs = [*mail(team, "failed", rows=5), *mail(team, "done", rows=6)]
    monkeypatch.setattr(table_search, "MOST_HITS", 4)
    attached = shop()
    lists = [list(hits(answer)) for answer in to_the_end(attached.ada, in_payloads(attached.ada, ADDRESS))]
    assert (list(map(len, lists)), sorted(job for one in lists for job in one)) == ([4, 4, 3], sorted(jobs))


def test_a_form_serves_only_its_user_and_its_text(team, shop, short_stretches, monkeypatch) -> None:
    mail(team, "done", rows=200)
    attached = shop()
    form = form_of(in_payloads(attached.ada, "nobody"), "further")
    assert attached.ada.post(FIND, form).status_code == 200
    assert attached.ben.post(FIND, form).status_code == 409
    for changed in ({"q": "anna"}, {"so_far": form["so_far"][8:]}, {"so_far": "ü"}, {"in": ""}):
        assert attached.ada.post(FIND, form | changed).status_code == 409
    monkeypatch.setattr(table_search, "VALID_SECONDS", -1)
    assert attached.ada.post(FIND, form).status_code == 409


def test_a_search_of_payloads_needs_the_permission_and_a_reason_without_the_text(team, shop) -> None:
    (job,) = mail(team, "done")
    mail(team, "failed")
    attached = shop()
    otto = signed_in(add_person("otto", "north"))
    assert "Search payloads</button>" not in otto.get(FIND).text
    refused = [
        in_payloads(otto, ADDRESS),
        in_payloads(attached.ada, ADDRESS, " "),
        in_payloads(attached.ada, ADDRESS, f"asked by {ADDRESS.upper()}"),
        in_payloads(attached.ada, "an"),
        in_payloads(attached.ada, "anna\0"),
    ]
    assert [(answer.status_code, hits(answer)) for answer in refused] == [(n, {}) for n in (403, 422, 422, 400, 400)]
    entries = "SELECT outcome_reason FROM audit_entry WHERE verb = 'search' ORDER BY entry_id"
    assert attached.ours.execute(entries).fetchall() == [("not_permitted",), ("reason_missing",)]
    assert otto.post(FIND, {"q": job}).status_code == 302


@pytest.mark.every_commit
def test_a_user_of_one_tenant_learns_nothing_of_anothers_hits_or_size(team, shop, short_stretches, monkeypatch) -> None:
    (own,) = mail(team, "failed")
    theirs = mail(team, "done", rows=300, shop="south")
    mail(team, "failed", rows=9, shop="south")
    mail(team, "done", "only-south", shop="south")
    add(team, "done", payload=r'{"shop": "\u0000"}')
    monkeypatch.setattr(table_search, "MOST_HITS", 5)
    attached = shop()
    nora = attached.person("nora", "north")
    monkeypatch.setattr(operations, "authorise_payload_search", lambda reason: None)  # it allows only 30 a minute
    answers = to_the_end(nora, in_payloads(nora, ADDRESS))
    assert {job for answer in answers for job in hits(answer)} == {own}
    assert progress(answers[-1]) == "1 job found. The whole table was searched."
    assert not any("%" in progress(answer) for answer in answers)
    assert len({len(form_of(answer, "further")["so_far"]) for answer in answers[:-1]}) == 1
    of_south, of_nobody = (to_the_end(nora, in_payloads(nora, text)) for text in ("only-south", "nobody"))
    assert list(map(progress, of_south)) == list(map(progress, of_nobody))
    assert progress(nora.post(FIND, {"q": theirs[0]})) == progress(nora.post(FIND, {"q": "17"}))
    assert theirs[0] not in attached.items()


def test_the_payloads_of_another_producer_team_are_not_searched(team, shop) -> None:
    (own,), (theirs,) = mail(team, "done"), mail(team, "done", of="charge")
    mail(team, "failed", "bob@example.com")
    attached = shop()
    attached.declare('[job_types.charge]\nproducer_team = "billing"')
    bill = attached.person("bill", "north")
    attached.ours.execute(
        "INSERT INTO team_member (user_id, team) VALUES (%s, 'billing')", [attached.people["bill"].pk]
    )
    answer = in_payloads(attached.ada, ADDRESS)
    assert (hits(answer).keys(), "other producer teams were left out" in progress(answer)) == ({own}, True)
    assert hits(in_payloads(bill, ADDRESS)).keys() == {own, theirs}


def test_a_row_that_cannot_be_read_hides_no_other_and_is_mentioned(team, shop) -> None:
    jobs = mail(team, "done")
    add(team, "done", payload=r'{"shop": "\u0000", "to": "marker-anna@example.com"}')
    jobs += mail(team, "done")
    answer = in_payloads(shop().ada, ADDRESS)
    assert (hits(answer).keys(), "Some rows could not be read" in progress(answer)) == (set(jobs), True)


def test_an_erased_item_is_not_found_and_does_not_come_back(team, shop) -> None:
    job, other = mail(team, "done", rows=2)
    attached = shop()
    before = in_payloads(attached.ada, ADDRESS)
    open_hit(attached.ada, before, job)
    erase(attached, ids=job)
    keeper_works(attached)
    assert job not in attached.items()
    assert hits(in_payloads(attached.ada, ADDRESS)).keys() == {other}
    assert "This item was removed" in words(attached.ada.post(FIND, {"q": job}))
    assert open_hit(attached.ada, before, job).status_code == 404
    assert job not in attached.items()


def test_an_erased_tenant_does_not_come_back_by_a_search_or_a_count(team, shop) -> None:
    job, other = mail(team, "failed")[0], mail(team, "done")[0]
    attached = shop()
    attached.let_settle()
    attached.act(job, "verdict", verdict="cannot_tell")
    attached.count()
    assert attached.ben.post(f"{erase(attached, whole='1')}agree/", {"reason": "checked"}).status_code == 303
    keeper_works(attached)
    attached.count()
    assert progress(in_payloads(attached.ada, ADDRESS)).startswith("Nothing found.")
    assert progress(attached.ada.post(FIND, {"q": other})).startswith("No job that you may see")
    assert not attached.ours.execute("SELECT FROM tenant UNION ALL SELECT FROM name_in_use").rowcount
    assert attached.ours.execute("SELECT DISTINCT tenant_digest FROM finished_count").fetchall() == [(b"",)]


def test_all_searches_share_one_budget_and_a_new_one_may_borrow(team, shop, short_stretches, monkeypatch) -> None:
    (job,) = mail(team, "done", rows=200)[:1]
    attached, clock = shop(), iter(range(1000))
    monkeypatch.setattr(operations, "COST", 10)
    monkeypatch.setattr(operations, "time", type("Clock", (), {"monotonic": lambda: 2 * next(clock)}))
    first = in_payloads(attached.ada, "nobody")
    owed = "SELECT date_part('epoch', searches_paid_at - clock_timestamp()) FROM attachment"
    assert 0 < attached.ours.execute(owed).fetchone()[0] <= 20
    attached.ours.execute("UPDATE attachment SET searches_paid_at = clock_timestamp() + interval '25 seconds'")
    assert attached.ben.post(FIND, {"q": job}).status_code == 302
    attached.ours.execute("UPDATE attachment SET searches_paid_at = clock_timestamp() + interval '5 minutes'")
    too_soon = attached.ada.post(FIND, form_of(first, "further"))
    assert progress(too_soon) == progress(first)
    assert int(re.findall(r'data-sends-after="(\d+)"', too_soon.text)[0]) > 200
    assert progress(in_payloads(attached.ben, ADDRESS)).startswith("Other searches are running.")
    attached.ours.execute("UPDATE attachment SET searches_paid_at = clock_timestamp()")
    assert progress(attached.ada.post(FIND, form_of(too_soon, "further"))) != progress(first)


def test_a_database_that_does_not_answer_gives_an_error_and_not_nothing_found(team, shop) -> None:
    attached = shop()
    settings.ATTACHED_URL = make_conninfo(team.url, dbname="missing")
    for answer in (in_payloads(attached.ada, ADDRESS), attached.ada.post(FIND, {"q": "17"})):
        assert (answer.status_code, "does not answer" in answer.text, "Nothing found" in answer.text) == (
            503,
            True,
            False,
        )
    assert api_of(attached.people["ada"]).post("items/find", {"q": "17"}).json()["more"] is True


def test_an_id_is_found_under_a_mapping_in_each_tenant_that_has_it(team, attach) -> None:
    for tenant in ("acme", "zenith"):
        team.add("succeeded", tenant=tenant)
    team.run("UPDATE work_item SET operation_id = 'refund-1'")
    attached = attach()
    assert "2 items found" in words(attached.ada.post(FIND, {"q": "refund-1"}))
    assert "read.payload" in words(attached.ada.post(FIND, {"q": "refund-2"}))


@pytest.mark.programs
def test_a_text_that_was_searched_for_is_in_no_log_url_or_dump(team, shop, cluster, caplog) -> None:
    caplog.set_level(logging.DEBUG)
    (job,), _ = mail(team, "done"), mail(team, "failed")
    attached: Attached = shop()
    answers = [attached.ada.post(FIND, {"q": ADDRESS}), found := in_payloads(attached.ada, ADDRESS)]
    answers += [in_payloads(attached.ada, "marker-nobody"), in_payloads(attached.ada, ADDRESS, ADDRESS)]
    answers += [open_hit(attached.ada, found, job)]
    answers += [attached.ada.post(FIND, form_of(found, "many") | {"batch": "yes", "verb": "verdict"}, follow=True)]
    urls = [url for answer in answers for url in re.findall(r'(?:href|action|address|hx-get)="([^"]*)"', answer.text)]
    url = make_conninfo(cluster.superuser_url, dbname=attached.ours.info.dbname)
    dump = subprocess.check_output([_postgres_binaries() / "pg_dump", url], text=True)
    assert (WHY in dump, FIND in urls, len(hits(found))) == (True, True, 2)
    assert "marker-" not in dump.replace("marker-id", "") + caplog.text + "".join(urls)
    assert all("no-store" in answer["Cache-Control"] for answer in answers)
