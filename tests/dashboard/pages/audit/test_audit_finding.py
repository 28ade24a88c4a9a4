"""Finding entries in the audit log by preset, short id and order, its warnings about seals, and the rights page."""

import csv
import datetime
import io
import json
import re
import uuid
import zipfile
from html import unescape
from typing import Any

import pytest
from django.test import Client
from django.urls import reverse

from fencewatch.dashboard.pages.audit import rights
from fencewatch.workitems.db.tenancy import add_to_team, give_right, remove_membership
from fencewatch.workitems.features.audit import seals
from fencewatch.workitems.features.audit.presets import PRESETS
from fencewatch.workitems.identifiers import show
from tests.factories.audit_log import as_superuser_without_guards
from tests.factories.people import add_person, signed_in

ITEM = bytes.fromhex("aa" * 32)
NEAR_ITEM = bytes.fromhex("aa" * 8 + "bb" * 24)
BATCH = uuid.UUID("0badcafe-1111-4222-8333-444444444444")
REQUEST = "feedface-5555-4666-8777-888888888888"


@pytest.fixture
def eva(tenants: tuple[str, str]) -> Client:
    """An auditor of all tenants."""
    return signed_in(add_person("eva", None, role="auditor"))


def add_entry(superuser: Any, tenant: str, verb: str = "test", outcome: str = "applied", **columns: Any) -> int:
    digest = superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [tenant]).fetchone()[0]
    columns |= {"verb": verb, "outcome": outcome, "tenant_digest": digest}
    sql = f"INSERT INTO audit_entry ({', '.join(columns)}) VALUES ({', '.join(['%s'] * len(columns))})"
    return int(superuser.execute(f"{sql} RETURNING entry_id", list(columns.values())).fetchone()[0])


def body(client: Client, route: str = "audit", **query: Any) -> str:
    answer = client.get(reverse(route), query, follow=True)
    assert answer.status_code == 200, query
    return answer.content.decode()


def numbers(text: str) -> list[int]:
    return [int(number) for number in re.findall(r'<tr id="a-(\d+)"', text)]


def test_presets_and_people_only_narrow_the_list_and_its_export(
    eva: Client, tenants: tuple[str, str], superuser: Any
) -> None:
    by_command = add_entry(superuser, tenants[0], outcome="refused")
    by_person = add_entry(superuser, tenants[0], outcome="refused", actor=1)
    reveal = add_entry(superuser, tenants[0], "reveal", actor=1)
    agreed = add_entry(superuser, tenants[0], "redrive", actor=1, second_person=2)
    erase, hold = add_entry(superuser, tenants[0], "erase"), add_entry(superuser, tenants[0], "hold")
    seals.seal()
    found = {code: numbers(body(eva, kind=code)) for code in PRESETS}
    assert [found[code] for code in ("refusals", "reveals", "approvals", "data", "configuration")] == [
        *([by_person, by_command], [reveal], [agreed], [erase], [hold])
    ]
    assert found["exceptions"] == [reveal, by_person, by_command, *found["rights"]]
    text = body(eva, kind="refusals", people="yes")
    assert numbers(text) == [by_person]
    assert 'href="/audit/?kind=reveals&amp;people=yes"' in text
    hidden = dict(re.findall(r'<input type="hidden" name="(\w+)" value="(\w+)">', text.partition("panel export")[2]))
    answer = eva.post(reverse("audit-export"), hidden | {"format": "csv", "reason": "review"})
    archive = zipfile.ZipFile(io.BytesIO(b"".join(answer.streaming_content)))
    assert [line["entry"] for line in csv.DictReader(io.StringIO(archive.read("entries.csv").decode("utf-8-sig")))] == [
        str(by_person)
    ]
    assert json.loads(archive.read("manifest.json"))["filter"] == {"kind": "refusals", "people": "yes"}


def test_every_id_that_the_log_shows_finds_its_entries_as_pasted(
    eva: Client, tenants: tuple[str, str], superuser: Any
) -> None:
    wanted = add_entry(superuser, tenants[0], op_digest=ITEM, batch=BATCH, request_id=REQUEST)
    add_entry(superuser, tenants[1], op_digest=NEAR_ITEM)
    (north,) = superuser.execute("SELECT tenant_digest FROM audit_entry WHERE entry_id = %s", [wanted]).fetchone()
    pasted = {
        "item": [show(ITEM), f"({show(ITEM).lower()}).", f"https://ops.example/work/{ITEM.hex()}/", f"“{ITEM.hex()}”"],
        "batch": ["0badcafe", f"batch {BATCH},", str(BATCH).upper()],
        "request": [REQUEST, f"`{REQUEST}`"],
        "tenant": [f"{show(north, prefix='tn')};", "north"],
        "entry": [f"#{wanted}", f"Entry {wanted}.", f"https://ops.example/audit/{wanted}/"],
    }
    for name, texts in pasted.items():
        for text in texts:
            assert numbers(body(eva, id=text)) == [wanted], text
        assert numbers(body(eva, **{name: texts[0]})) == [wanted], name
    assert eva.get(reverse("audit"), {"id": "feedface", "verb": "test"})["Location"] == (
        f"/audit/?verb=test&request={REQUEST}"
    )
    assert "Nothing matches" in body(eva, id="op_2222")
    assert eva.post(reverse("audit-export"), {"format": "csv", "reason": "x", "id": "0badcafe"}).status_code == 400


def test_an_ambiguous_id_offers_its_matches_but_none_of_another_tenant(
    eva: Client, tenants: tuple[str, str], superuser: Any
) -> None:
    own = add_entry(superuser, tenants[0], op_digest=ITEM)
    add_entry(superuser, tenants[1], op_digest=NEAR_ITEM, batch=BATCH)
    text = body(eva, id=show(ITEM)[:12])
    assert "This id is ambiguous" in text
    assert (numbers(text), re.findall(r'\?item=(\w+)"', text)) == ([], [ITEM.hex(), NEAR_ITEM.hex()])
    noor = signed_in(add_person("noor", tenants[0], role="auditor"))
    assert numbers(body(noor, id=show(ITEM)[:12])) == [own]
    for foreign in (show(NEAR_ITEM), "0badcafe", "South", str(own + 1)):
        assert noor.get(reverse("audit"), {"id": foreign}).status_code != 302, foreign


def test_oldest_first_pages_in_both_directions(eva: Client, tenants: tuple[str, str], superuser: Any) -> None:
    wanted = [add_entry(superuser, tenants[0]) for _ in range(55)]

    def follow(text: str, way: str) -> str:
        return eva.get(unescape(re.findall(rf'rel="{way}" href="([^"]+)"', text)[0])).content.decode()

    first = body(eva, verb="test", sort="when")
    second = follow(first, "next")
    assert numbers(first) + numbers(second) == wanted
    assert numbers(follow(second, "prev")) == wanted[:50]
    assert eva.get(reverse("audit"), {"sort": "reason"}).status_code == 400


def test_the_log_warns_when_publishing_never_began_and_when_it_has_stopped(
    eva: Client, tenants: tuple[str, str], superuser: Any
) -> None:
    def warnings() -> list[str]:
        return re.findall(r"No seal was ever published|Publishing has stopped", body(eva))

    seals.seal()
    assert warnings() == ["No seal was ever published"]
    superuser.execute("INSERT INTO audit_publication (seal_id, note) VALUES (1, 'signed')")
    add_entry(superuser, tenants[0])
    seals.seal()
    assert warnings() == []
    as_superuser_without_guards(superuser, "UPDATE audit_seal SET sealed_at = sealed_at - interval '11 minutes'")
    assert warnings() == ["Publishing has stopped"]


def users(text: str, section: str = "roles") -> list[str]:
    """The first word of each row's header in one section of the rights page."""
    return re.findall(r'<th scope="row"[^>]*>([^< ]+)', text.partition(f'id="{section}"')[2].partition("</section>")[0])


def test_the_rights_page_shows_a_day_or_a_period(
    eva: Client, tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    olaf = add_person("olaf", tenants[0])
    remove_membership(user_id=olaf.pk, tenant_id=tenants[0], role="operator")
    as_superuser_without_guards(
        superuser,
        "UPDATE audit_entry SET at = CASE verb WHEN 'member_add' THEN timestamptz '2020-03-01 23:59Z'"
        " ELSE '2020-03-05 00:00Z' END",
    )
    days = {"2020-02-29": [], "2020-03-01": ["eva", "olaf"], "2020-03-04": ["eva", "olaf"], "2020-03-05": ["eva"]}
    assert {day: users(body(eva, "rights", on=day)) for day in days} == days
    assert users(body(eva, "rights")) == ["eva"]
    period = {"on": "2020-01-01", "through": "9999-12-31"}
    assert users(body(eva, "rights", **period, sort="-user")) == ["olaf", "eva"]
    assert users(body(eva, "rights", **period, permission="reveal")) == ["olaf"]
    text = body(eva, "rights", **period, user="olaf")
    linked = superuser.execute("SELECT entry_id FROM audit_entry WHERE subject::text LIKE '%operator%' ORDER BY 1")
    assert re.findall(r'href="/audit/(\d+)/"', text) == [str(number) for (number,) in linked]
    assert "The audit log begins on 2020-03-01 23:59 UTC." in text
    monkeypatch.setattr(rights, "ROLES_SHOWN", 1)
    text = body(eva, "rights", **period, sort="-user")
    assert (users(text), "the first 1 of 2" in text) == (["olaf"], True)
    later = datetime.date.max.isoformat()
    for bad in ({"on": "1 March"}, {"on": later}, {"through": "2020-01-01"}, {"tenant": "x"}, {"format": "pdf"}):
        assert eva.get(reverse("rights"), bad).status_code == 400, bad


def test_the_rights_page_and_its_file_show_no_other_tenant_and_no_raw_id(tenants: tuple[str, str]) -> None:
    noor, south = add_person("noor", tenants[0], role="auditor"), add_person("southerner", tenants[1])
    everywhere = add_person("<b>everywhere", None)
    add_to_team(user_id=south.pk, team="team-of-the-south")
    add_to_team(user_id=everywhere.pk, team="billing")
    give_right(role="viewer", verb="reveal")
    client = signed_in(noor)
    page, file = body(client, "rights"), body(client, "rights", format="csv")
    for text in (unescape(page), file):
        assert all(word in text for word in ("noor", "<b>everywhere", "billing", "North", "all tenants"))
        assert not any(word in text for word in ("southerner", "team-of-the-south", "South", *tenants))
    assert "<b>everywhere" not in page
    assert [client.get(link).status_code for link in re.findall(r'href="(/audit/\d+/)"', page)] == [200]
    for stranger in (south, add_person("sam")):
        assert signed_in(stranger).get(reverse("rights"), {"format": "csv"}).status_code == 403
