"""Only Reveal shows an attached table's error texts, ids and payloads: no hash, code, cursor or reason gives them away."""

import base64
import csv
import hashlib
import io
import json
import re
from collections.abc import Iterator
from importlib import import_module
from pkgutil import iter_modules
from typing import Any
from urllib.parse import urlencode

import pytest

from fencewatch.workitems import migrations
from tests.factories.api_client import Api, api_of, every
from tests.factories.people import add_person
from tests.mirror.attached import Attached
from tests.mirror.crawling import crawl
from tests.mirror.queues import MAILS
from tests.mirror.team import Team

SECRET = re.compile("(?i)zebedee|77123")
CODES = {
    "timed out for zebedee@example.org": None,
    "bad_currency_77123": "bad_currency",
    "declined:zebedee": "declined",
    "card_declined": "card_declined",
    "ORA-00060": "ORA-00060",
}
ORDER = "3f2b8c1e-5a47-4d09-9e61-7c0d2a4b6e88"


def viewer(attached: Attached) -> Api:
    assert attached.ada
    return api_of(add_person("vic", None, role="viewer"))


def answers(api: Api) -> Iterator[Any]:
    """All that the API tells of jobs, causes and requests, and the content of each cursor."""
    for state in ("queued", "claimed", "unknown", "quarantined", "failed_terminal", "succeeded"):
        query = {"state": state, "sort": "situation", "limit": 1}
        while (page := api.get("items", **query).json())["items"]:
            yield api.get(f"items/{page['items'][0]['digest']}").json()
            yield page["items"]
            if not page["next"]:
                break
            yield base64.urlsafe_b64decode(page["next"].partition(":")[0] + "==").decode()
            query["cursor"] = page["next"]
    yield api.get("causes").json()["causes"]
    yield api.get("requests").json()["requests"]


def exported(attached: Attached, query: str) -> list[dict[str, str]]:
    fields = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', attached.ada.get(f"/work/ids/?{query}").text)
    text = attached.send(("/work/ids/", dict(fields)), format="csv").getvalue().decode("utf-8-sig")
    return list(csv.DictReader(io.StringIO(text)))


def with_codes(team: Team, attach, kind: str) -> Attached:
    """Attach a table that has each of CODES on a row that needs a decision, and on one that waits."""
    if kind == "mapping":
        team.add("unknown", len(CODES), name="a")
        team.add("queued", len(CODES), name="b")
        for number, code in enumerate(CODES, 1):
            team.superuser.execute(
                "UPDATE work_item SET outcome_code = %s WHERE operation_id ~ %s", [code, f"-{number}"]
            )
        return attach()
    rows = f"""TRUNCATE mails; INSERT INTO mails (id, status, attempts, last_error)
        SELECT n + first, status, 1, code FROM unnest(ARRAY{list(CODES)}) WITH ORDINALITY c (code, n),
               (VALUES (0, 'failed'), (10, 'queued')) s (first, status)"""
    return MAILS.attached(team, attach, rows, profile=MAILS.profile.replace("\nerror =", "\noutcome_code ="))


@pytest.mark.parametrize("kind", ["mapping", "profile"])
def test_only_reveal_shows_free_text_or_an_id_in_an_outcome_code(team: Team, attach, kind: str) -> None:
    attached = with_codes(team, attach, kind)
    api, first, prefix = viewer(attached), *(("a-1", None) if kind == "mapping" else ("1", "gave_up"))
    expected = sorted(":".join(filter(None, (prefix, code))) for code in CODES.values())
    assert sorted(one["outcome_code"] or "" for one in every(api, "items", "items", state="unknown")) == expected
    assert sorted(row["outcome_code"] for row in exported(attached, "state=unknown")) == expected
    assert "zebedee@example.org" in attached.send(attached.form(first, "reveal"), field="error").text

    def found(**query: str) -> int:
        return len(every(api, "items", "items", **query))

    for state in ("unknown", "queued"):
        assert [found(state=state, error=text) for text in ("zebedee", "77123", "card_decl", "ora-0")] == [0, 0, 1, 1]
    guesses = (":".join(filter(None, (prefix, code))) for code in ("declined:zebedee", "card_declined"))
    assert [found(state="unknown", because=guess) for guess in guesses] == [0, 1]

    attached.let_settle()
    attached.deny(first)
    attached.send(attached.form(first, "redrive"))
    done = "UPDATE work_item SET state = 'succeeded' WHERE operation_id IN ('a-2', 'a-3')"
    team.run(done if kind == "mapping" else "UPDATE mails SET status = 'done' WHERE id IN (2, 3)")
    attached.scan()
    told = [json.dumps(answer) for answer in answers(api)]
    pages = crawl(attached, [f"/work/?{urlencode({'state': 'succeeded'})}", *map(attached.page, attached.items())], 1)
    told += [page.text for page in pages.values() if not page.streaming]
    without_digests = [re.sub(r"[\w-]{32,}", "", text) for text in told]
    assert [text[match.start() - 80 : match.end()] for text in without_digests if (match := SECRET.search(text))] == []
    assert sum("card_declined" in text for text in told) > 4


def test_free_text_in_a_column_that_no_action_can_write_names_no_cause(team: Team, attach) -> None:
    team.add("claimed")
    team.run("ALTER TABLE work_item DROP outcome_code")
    team.run("ALTER TABLE work_item ADD outcome_code text GENERATED ALWAYS AS ('timed out for zebedee') STORED")
    attached = attach()
    attached.act("claimed-1", "revoke")
    api = viewer(attached)

    def causes() -> list[tuple[str, bool]]:
        return [(one["error_kind"], "zebedee" in json.dumps(one)) for one in api.get("causes").json()["causes"]]

    assert causes() == [("timeout", False)]
    with attached.ours.transaction():  # as schema 34 stores it
        attached.ours.execute("SET LOCAL ROLE fencewatch_owner; SET LOCAL fencewatch.syncs = 'on'")
        attached.ours.execute("UPDATE work_item SET fault = '', state = state")
    (migration,) = (one.name for one in iter_modules(migrations.__path__) if one.name.endswith("_id_forms"))
    attached.ours.execute(import_module(f"{migrations.__name__}.{migration}").RELABEL)
    attached.scan()
    assert causes() == [("timeout", False)]


def test_the_api_gives_a_payloads_hash_only_to_a_user_who_may_reveal_the_payload(team: Team, attach) -> None:
    attached = MAILS.attached(team, attach, """UPDATE mails SET payload = '{"code": "493817"}'""")
    digest = hashlib.sha256(b'{"code": "493817"}').hexdigest()
    attached.let_settle()
    attached.deny("4")
    attached.send(attached.form("4", "redrive"))

    def hashes(api: Api) -> list[str]:
        item, (request,) = api.get(f"items/{attached.digest('4').hex()}").json(), api.get("requests").json()["requests"]
        alone = api.get(f"requests/{request['request']}").json()
        return [one["payload_hash"] for one in (item, *item["requests"], request, alone)]

    api = viewer(attached)
    assert hashes(api) == [""] * 4
    assert digest[:12] not in json.dumps(list(answers(api)))
    assert hashes(api_of(attached.people["ada"])) == [digest] * 4
    assert hashes(api_of(attached.people["ada"], scope="read")) == [""] * 4


@pytest.mark.parametrize("field", ["reason", "evidence"])
def test_a_text_that_names_a_finished_job_is_refused_and_not_stored(team: Team, attach, field: str) -> None:
    team.add("unknown", name="order")
    team.add("succeeded")
    team.run("UPDATE work_item SET operation_id = 'order-77123' WHERE state = 'succeeded'")
    attached = attach()
    attached.let_settle()
    assert list(attached.items()) == ["order-1"]
    given = {"verdict": "did_not_happen", "evidence": "not on the statement"}
    answer = attached.send(attached.form("order-1", "verdict"), **given | {field: "only Order-77123 was paid"})
    assert (answer.status_code, "real id" in answer.text) == (422, True)
    attached.act("order-1", "verdict", **given | {field: "see INC-77124"})
    stored = str(attached.ours.execute("SELECT reason, evidence FROM audit_text").fetchall())
    assert ("INC-77124" in stored, "77123" in stored) == (True, False)


def test_a_text_is_refused_for_the_form_of_the_ids_in_the_writers_tenants(team: Team, attach) -> None:
    ids = (ORDER, "charge:ch_3Ab9xQ", "welcome/ada@example.org", "INV20270042", "900000001", "2027-0042")
    team.add("unknown", len(ids))
    team.add("unknown", tenant="globex", name="dunning")
    for number, one in enumerate(ids, 1):
        team.run(f"UPDATE work_item SET operation_id = '{one}' WHERE operation_id = 'unknown-{number}'")
    attached = attach()
    writer, digest = add_person("noor", "acme"), attached.digest(ORDER)
    refused = (
        *("as https://shop.example/o/ABCDEFAB-aaaa-4d09-9e61-7c0d2a4b6e89.", "(charge:ch_abc123)", "inv20270043?"),
        *("welcome/bo.b+1@shop.example too", "900000002 failed"),
    )
    allowed = (
        *("INC-4711 of 2027-01-09T06:00:00Z, HTTP 502, commit 3f9a2c1b, 1,250 jobs", "ask ada@example.org"),
        *(
            "ticket 1234567890123",
            "waited 30minutes for commit 3f9a2c1b7",
            "dunning-7",
            f"op_AB2C-D3EF-GH4J-KL5M {digest.hex()}",
            f"see /batches/{ORDER[:-1]}0/",
        ),
    )
    api = api_of(writer)

    def refusal(reason: str) -> str | None:
        body = {"field": "operation_id", "reason": reason}
        return api.post(f"items/{digest.hex()}/reveal", body).json().get("code")

    assert {text: refusal(text) for text in refused} == dict.fromkeys(refused, "reason_names_the_item")
    assert {text: refusal(text) for text in allowed} == dict.fromkeys(allowed)


def test_the_index_of_forms_has_the_expression_of_its_function(attach) -> None:
    ours = attach().ours
    with ours.transaction():
        ours.execute("SET LOCAL enable_seqscan = off")
        plan = ours.execute(
            "EXPLAIN SELECT FROM mirrored_row"
            " WHERE hashtextextended(id_form(folded_id(operation_id)), 0) = 1 AND tombstone IS NULL"
        ).fetchall()
    assert ("mirrored_row_by_form" in str(plan), "Index Cond" in str(plan)) == (True, True)
