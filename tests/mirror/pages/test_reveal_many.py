"""One reason reveals a cause's samples, or the ids and payloads of a list's whole page."""

import html
import json
import re
from typing import Any

import pytest
from django.conf import settings
from psycopg.conninfo import make_conninfo

from fencewatch.dashboard.pages.work.listing import ROWS
from fencewatch.dashboard.pages.work.reveal_many import SAMPLES
from fencewatch.dashboard.services.reveals import WHY_NOT
from fencewatch.workitems.mirror.writing.transaction import Transaction
from tests.factories.people import add_person, signed_in
from tests.factories.reveals import many_form, many_parts, parts_of
from tests.fixtures.attach_folder import WHY, words
from tests.mirror.shop import SHOP, add

STACK = "TypeError: no <b>id</b>\n    at sync (crm.js:12:7)\n    at run (worker.js:3:1)"
ERROR = json.dumps({"name": "TypeError", "stack": STACK, "message": "no <b>id</b>"})
PAYLOAD = '{"shop": "north", "cents": 1.10}'
LIST, URL = "/work/?dead=yes", "/work/reveal/"
AUDITED = "SELECT op_digest FROM audit_entry JOIN audit_text USING (entry_id) WHERE verb = 'reveal' AND reason = %s"


@pytest.fixture
def shop(team, attach):
    team.run(f"{SHOP.schema}; GRANT SELECT ON jobs TO {team.role}")
    return lambda **options: attach(profile=SHOP.profile, **options)


def reveal(client: Any, path: str, reason: str = WHY) -> Any:
    return client.post(URL, many_form(client.get(path)) | {"reason": reason})


def test_an_items_reveal_shows_the_message_first_then_the_trace_as_lines_and_keeps_the_raw_text(team, shop) -> None:
    (job,) = add(team, "failed", error=ERROR, payload=PAYLOAD)
    attached = shop()
    answer = attached.send(attached.form(job, "reveal"))
    shown = [html.unescape(one) for one in re.findall(r"(?s)data-(?:message|layout)[^>]*>(.*?)</p", answer.text)]
    assert shown == ["TypeError: no <b>id</b>", STACK, '{\n  "shop": "north",\n  "cents": 1.10\n}']
    assert (parts_of(answer)["error"], parts_of(answer)["payload"]) == (ERROR, PAYLOAD)
    assert {ERROR, PAYLOAD} <= set(map(html.unescape, re.findall(r'data-copy="([^"]*)"', answer.text)))
    assert "<b>id" not in answer.text


def test_a_causes_page_reveals_a_few_samples_even_if_the_table_is_read_only(team, shop) -> None:
    jobs = add(team, "failed", 5, error=ERROR, payload=PAYLOAD)
    attached = shop(may_update=False)
    cause = html.unescape(re.findall(r'href="(/causes/\?[^"#]+)"', attached.ada.get("/").text)[0])
    answer = reveal(attached.ada, cause)
    found = many_parts(answer)
    assert found.keys() == set(jobs[-SAMPLES:])
    assert all(
        one["error"].startswith("TypeError: no <b>id</b>") and "1.10" in one["payload"] for one in found.values()
    )
    assert sorted(attached.ours.execute(AUDITED, [WHY])) == sorted((attached.digest(job),) for job in found)
    assert f'href="{html.escape(cause)}"' in answer.text


def test_one_reason_reveals_a_whole_page_over_one_connection_with_an_entry_for_each_item(
    team, shop, monkeypatch
) -> None:
    add(team, "failed", ROWS + 3, payload=PAYLOAD)
    attached, connected = shop(), []
    connect = Transaction.__init__
    monkeypatch.setattr(Transaction, "__init__", lambda self, address: connect(self, connected.append(1) or address))
    found = many_parts(reveal(attached.ada, LIST))
    assert (len(found), len(connected)) == (ROWS, 1)
    assert all("1.10" in one["payload"] for one in found.values())
    assert sorted(attached.ours.execute(AUDITED, [WHY])) == sorted((attached.digest(job),) for job in found)


def test_a_reason_with_one_items_id_reveals_none_and_is_not_stored(team, shop) -> None:
    team.run("ALTER TABLE jobs ALTER id RESTART 4001")
    jobs = add(team, "failed", 3)
    attached = shop()
    answer = reveal(attached.ada, LIST, f"about {jobs[1]}")
    assert (answer.status_code, many_parts(answer), "real id" in words(answer)) == (422, {}, True)
    assert attached.ours.execute("SELECT outcome FROM audit_entry WHERE verb = 'reveal'").fetchall() == [("refused",)]
    assert not attached.ours.execute("SELECT FROM audit_text WHERE reason LIKE 'about%'").rowcount
    assert many_parts(attached.ada.post(URL, many_form(answer) | {"reason": WHY})).keys() == set(jobs)


def test_a_user_gets_only_the_items_and_fields_of_their_roles(team, shop) -> None:
    (own,), _ = add(team, "failed"), add(team, "failed", shop="south")
    attached = shop()
    form = many_form(attached.ada.get(LIST)) | {"reason": WHY}
    found = many_parts(signed_in(add_person("otto", "north")).post(URL, form))
    assert found == {own: dict.fromkeys(("error", "payload"), WHY_NOT["not_permitted"])}
    viewer = signed_in(add_person("vera", "north", role="viewer"))
    assert ("reveal-many" in viewer.get(LIST).text, viewer.post(URL, form).status_code) == (False, 403)
    assert attached.ada.post(URL, form | {"shown": [f"{n:064x}" for n in range(ROWS + 1)]}).status_code == 400


def test_the_ids_are_revealed_although_their_database_does_not_answer(team, shop) -> None:
    jobs = add(team, "failed", 2)
    attached = shop()
    settings.ATTACHED_URL = make_conninfo(team.url, dbname="missing")
    said = dict.fromkeys(("error", "payload"), "Your database does not answer.")
    assert many_parts(reveal(attached.ada, LIST)) == dict.fromkeys(jobs, said)
