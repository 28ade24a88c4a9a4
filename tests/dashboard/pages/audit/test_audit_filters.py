"""The audit log's filter by user, on the page and in the API, and the counts that a tenant's auditor gets."""

import csv
import html
import re
from typing import Any

import pytest
from django.urls import reverse

from fencewatch.workitems.features.audit import seals
from tests.factories.api_client import api_of
from tests.factories.people import add_person, signed_in
from tests.factories.reviews import NORTH, SOUTH, past_entry


@pytest.fixture
def noor(tenants: tuple[str, str]) -> Any:
    return add_person("noor", NORTH, role="auditor")


def listed(page: str) -> list[int]:
    return [int(number) for number in re.findall(r'<tr id="a-(\d+)"', page)]


def test_a_user_is_found_by_a_name_that_looks_like_an_id_or_a_command(noor: Any) -> None:
    ada = add_person("ada", NORTH)
    numbered, worded = add_person(str(ada.pk), NORTH), add_person("command", NORTH)
    by_ada, by_numbered, by_worded, by_shell = (
        past_entry(NORTH, actor=actor) for actor in (ada.pk, numbered.pk, worded.pk, None)
    )
    client, api = signed_in(noor), api_of(noor)
    assert re.search(r'<span>Who</span><input[^>]* name="actor_name"', client.get(reverse("audit")).text)
    for query, expected in (
        ({"actor_name": ada.pk}, [by_numbered]),
        ({"actor_name": "command"}, [by_worded]),
        ({"actor_name": "nobody"}, []),
        ({"actor": ada.pk}, [by_ada]),
        ({"actor": "ada"}, [by_ada]),
        ({"actor": "command"}, [by_shell]),
        ({"actor": ada.pk, "actor_name": "ada"}, [by_ada]),
        ({"actor": ada.pk, "actor_name": "command"}, []),
    ):
        asked = query | {"verb": "test"}
        assert listed(client.get(reverse("audit"), asked).text) == expected, query
        assert [one["entry"] for one in api.get("audit-entries", **asked).json()["entries"]] == expected, query


def test_the_chips_for_people_and_for_commands_replace_each_other(noor: Any) -> None:
    by_user, by_shell, client = past_entry(NORTH, actor=noor.pk), past_entry(NORTH), signed_in(noor)
    page = client.get(reverse("audit"), {"verb": "test"}).text
    for chip, expected in (("commands", by_shell), ("people", by_user), ("commands", by_shell)):
        (link,) = re.findall(rf'id="{chip}-only" href="([^"]+)"', page)
        page = client.get(html.unescape(link)).text
        assert listed(page) == [expected]


def test_the_rights_page_tells_a_name_from_an_id(noor: Any) -> None:
    ada = add_person("ada", NORTH)
    numbered, client = add_person(str(ada.pk), NORTH), signed_in(noor)
    for parameter, user in (("user", ada), ("user_name", numbered)):
        rows = client.get(reverse("rights"), {parameter: ada.pk, "format": "csv"}).text
        assert [row[1] for row in csv.reader(rows.splitlines()) if row[0] == "role"] == [str(user.pk)]


def test_only_an_auditor_of_all_tenants_sees_counts_of_all_entries(noor: Any) -> None:
    eva, own = add_person("eva", None, role="auditor"), past_entry(NORTH)
    past_entry(SOUTH)
    seals.seal()
    past_entry(SOUTH)
    for path, count in (
        (reverse("audit"), r"\d entries up to seal"),
        (reverse("audit"), r"\d not sealed yet"),
        (reverse("entry", args=[own]), r"entry \d+ of \d"),
    ):
        assert [bool(re.search(count, signed_in(user).get(path).text)) for user in (eva, noor)] == [True, False]
    assert "last sealed" in signed_in(noor).get(reverse("audit")).text
