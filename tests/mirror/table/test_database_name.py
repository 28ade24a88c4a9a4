"""Pages name the database whose table they show."""

import re

import pytest
from django.test import Client

from fencewatch.workitems.mirror.table.connection import parse_url
from fencewatch.workitems.mirror.table.database_name import attached_database, name_of
from tests.mirror.team import Team

NAMES = {
    "postgresql://ops:secret@db1:5432/shop": "shop on db1",
    "postgresql://ops@db1:6432/shop?password=secret&sslpassword=secret": "shop on db1:6432",
    "postgresql://ops@db1:1,[::1]:2/shop": "shop on db1:1,[::1]:2",
    "host=a,b port=7 user=shop": "shop on a:7,b:7",
    "postgresql://ops.staging@pooler:6543/postgres": "postgres on pooler:6543 as ops.staging",
    "postgresql:///shop?port=7": "shop on from-variable:7",
    "service=staging": "the database of the service staging",
}


def test_a_database_name_tells_servers_apart_and_has_no_password(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PGHOST", "from-variable")
    assert {url: name_of(parse_url(url)) for url in NAMES} == NAMES


@pytest.mark.parametrize("watches", [False, True])
def test_after_sign_in_pages_and_titles_name_the_database(team: Team, attach, request, watches: bool) -> None:
    if watches:
        request.getfixturevalue("watch_pages")
    attached, name = attach(is_temporary=watches), name_of(parse_url(team.url))
    assert attached_database() == ("" if watches else name)
    for path in ("/", "/work/", "/account/", "/batches/", f"/work/{'0' * 64}/"):
        page = attached.ada.get(path).text
        assert re.findall("<title>(.*?) · ", page) == [name], path
        assert (f"<strong>{name}</strong>" in page, "sesame" in page) == (True, False)
    assert team.role not in Client().get("/", follow=True).text
