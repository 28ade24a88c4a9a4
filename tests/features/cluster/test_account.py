"""The account page with several databases."""

import pytest

from fencewatch.dashboard.people import sessions, tokens
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from tests.factories.account_page import add_token, browser, change_password, handles_on, is_signed_in, secret_on
from tests.factories.page_forms import text
from tests.factories.people import add_person
from tests.fixtures.several import Three


@pytest.fixture(autouse=True)
def _ada(three: Three, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 60)  # a busy machine is no slow database
    monkeypatch.setattr(sessions, "SECONDS", 60)
    monkeypatch.setattr("fencewatch.dashboard.pages.account.views.SYNC_SECONDS", 60)
    add_person("ada", None)
    metadata_sync.sync()


def test_changes_reach_every_database_and_a_use_is_no_change(three: Three) -> None:
    here, there = browser(), browser()
    secret = secret_on(add_token(here, scope="read"))
    version = metadata_sync.state().version
    with shards.on_shard("east"):
        token = tokens.authenticate(secret)
    assert token
    assert token.scope == "read"
    assert "Read only –" not in text(here.get("/account/")), "the page shows the use in east"
    assert tokens.authenticate(secret)
    assert metadata_sync.state().version == version
    entries = "SELECT FROM audit_entry WHERE verb = 'token_add'"
    assert [three.superusers[name].execute(entries).rowcount for name in ("main", "east")] == [1, 0]

    assert len(handles_on(here)) == 1
    assert change_password(here).status_code == 303
    with shards.on_shard("west"):
        assert tokens.authenticate(secret) is None
    with three.away("main"):
        assert (is_signed_in(here), is_signed_in(there)) == (True, False)
        refused = add_token(here)
    assert (refused.status_code, "the database main" in refused.text) == (503, True)


def test_a_session_that_only_an_unreachable_database_has_ends_too(three: Three) -> None:
    there = browser()
    for name in ("main", "west"):
        three.superusers[name].execute("DELETE FROM django_session")
    here = browser()
    assert len(handles_on(here)) == 1
    with three.away("east"):
        assert here.post("/account/sessions/end-others/").status_code == 303
    assert (is_signed_in(here), is_signed_in(there)) == (True, False)
