"""The people pages with three shards: changes are made in main, and reach the others."""

import pytest

from fencewatch.dashboard.pages.people import access
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.states import State
from tests.factories.administrators import LATER, add_administrator, administer, let_end
from tests.factories.items import add_job_type, make_item
from tests.factories.links import just_signed_in
from tests.factories.people import add_person
from tests.factories.second_person import ending_of, request_verb
from tests.fixtures.several import Three


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine is no slow database."""
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 60)
    monkeypatch.setattr(access, "SYNC_SECONDS", 60)


def test_a_change_reaches_every_shard_or_says_that_it_has_not(three: Three) -> None:
    orient = three.add_tenant("tenant-orient", label="Orient", to="east")
    client, ben = just_signed_in(add_administrator("ada", None)), add_person("ben")
    url, east = f"/people/{ben.pk}/change/", three.superusers["east"]
    give = {"change": "give", "role": "viewer", "tenant": orient.hex(), "until": "2999-01-01", "reason": "joined"}
    assert client.get("/").headers["Location"] == "/people/"
    assert client.post(url, give)["Location"] == f"/people/{ben.pk}/"
    rows = "SELECT role, ends_at FROM membership ORDER BY 1"
    assert east.execute(rows).fetchall() == [("administrator", None), ("viewer", LATER)]
    content = three.superusers["main"].execute("SELECT fencewatch.parcel_content()").fetchone()
    assert content
    assert content[0]["membership"] == []  # all that a shard of an earlier release reads
    with three.away("main"):
        refused = client.post(url, {"change": "close", "reason": "left"})
        assert (refused.status_code, "Nothing was changed" in refused.text) == (503, True)
    with three.away("west"):
        assert "west" in client.post(url, {"change": "close", "reason": "left"}, follow=True).text
    assert east.execute("SELECT is_active FROM auth_user WHERE id = %s", [ben.pk]).fetchone() == (False,)

    let_end(three.superusers["main"], ben)
    metadata_sync.sync()
    with shards.on_shard("east"):
        assert east.execute("SELECT fencewatch.forget_rights(9)").fetchone() == (0,)
    tasks.forget()
    metadata_sync.sync()
    assert east.execute(rows).fetchall() == [("administrator", None)]


def test_a_main_that_was_set_back_repeats_lost_end_dates_and_closings(three: Three) -> None:
    main, ada, ben = three.superusers["main"], add_administrator("ada", None), add_person("ben", None)
    before = metadata_sync.state().version
    main.execute("INSERT INTO team_member (user_id, team) VALUES (%s, 'checkout')", [ben.pk])
    assert administer(ada, "end", ben, ("operator", None), teams=["checkout"], until=LATER) == "applied"
    assert administer(ada, "close", ben) == "applied"
    metadata_sync.sync()
    main.execute("UPDATE membership SET ends_at = NULL; UPDATE team_member SET ends_at = NULL")
    main.execute("UPDATE auth_user SET closed_at = NULL, is_active = true")
    main.execute("UPDATE decided SET version = %s", [before])
    metadata_sync.sync()
    found = main.execute(
        "SELECT u.is_active, u.closed_at IS NOT NULL, m.ends_at, t.ends_at"
        " FROM auth_user u JOIN membership m ON m.user_id = u.id LEFT JOIN team_member t USING (user_id) ORDER BY u.id"
    )
    assert found.fetchall() == [(True, False, None, None), (False, True, LATER, LATER)]


def test_a_sync_ends_the_requests_of_a_closed_account_and_of_no_other(three: Three) -> None:
    three.add_tenant("tenant-orient", label="Orient", to="east")
    add_job_type(second_person=["revoke"])
    ada, ben, east = add_administrator("ada", None), add_person("ben", None), three.superusers["east"]
    metadata_sync.sync()
    with shards.on_shard("east"):
        make_item(State.CLAIMED, "tenant-orient")
        request = request_verb(ben, "revoke", "tenant-orient")
    three.superusers["main"].execute("UPDATE auth_user SET email = 'ben@example.com' WHERE id = %s", [ben.pk])
    metadata_sync.sync()  # which deletes and inserts Ben's row
    assert ending_of(east, request) == (None, None)
    for change in ("close", "reopen"):
        assert administer(ada, change, ben) == "applied"
        metadata_sync.sync()
        assert ending_of(east, request) == ("void", None)
