"""One-time links with three shards: they live in main, and the account and its ties reach the others."""

import pytest
from django.db import connections, transaction
from django.test import Client

from fencewatch.dashboard.pages.links import views
from fencewatch.dashboard.pages.people import access
from fencewatch.workitems.db.guards import install
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from tests.factories.administrators import add_administrator
from tests.factories.links import form_of, invite, invited, open_link, user_command
from tests.factories.people import add_person
from tests.fixtures.several import Three


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A busy machine is no slow database."""
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 60)
    monkeypatch.setattr(access, "SYNC_SECONDS", 60)
    monkeypatch.setattr(views, "SYNC_SECONDS", 60)


def test_every_shard_counts_an_invited_account_as_its_inviter(three: Three) -> None:
    ada = add_administrator("ada", None)
    metadata_sync.sync()
    link, client = invite(ada, None), Client(raise_request_exception=False)
    form = form_of(open_link(client, link), "noor")
    with three.away("main"):
        assert client.post("/link/", form).status_code == 503
    assert client.post("/link/", form).status_code == 302
    east, asked = three.superusers["east"], "SELECT why_one_person(%s, id) FROM auth_user WHERE username = 'noor'"
    assert east.execute(asked, [ada.pk]).fetchall() == [("invited_or_reset",)]
    user_command("confirm", "noor", "--reason", "met in person")
    assert east.execute(asked, [ada.pk]).fetchall() == [(None,)]


def test_a_failover_of_main_loses_no_tie_that_a_shard_knows(three: Three) -> None:
    ada = add_administrator("ada", None)
    metadata_sync.sync()
    noor, main = invited(ada, "noor", None), three.superusers["main"]
    with main.transaction():
        main.execute("UPDATE parcel_key SET is_taking = true; DELETE FROM account_tie")
        main.execute("UPDATE parcel_key SET is_taking = false")
    main.execute("UPDATE decided SET version = 1")
    metadata_sync.sync()
    for superuser in three.superusers.values():
        assert superuser.execute("SELECT same_person(%s, %s)", [ada.pk, noor.pk]).fetchone() == (True,)


def test_a_shard_that_is_upgraded_late_learns_which_accounts_are_unconfirmed(three: Three) -> None:
    ada, ben = add_administrator("ada", None), add_person("ben", None)
    metadata_sync.sync()
    noor, east = invited(ada, "noor", None), three.superusers["east"]
    with east.transaction():  # as if it had ignored the column
        east.execute("UPDATE parcel_key SET is_taking = true; UPDATE account_tie SET is_legacy = DEFAULT")
        east.execute("UPDATE parcel_key SET is_taking = false")
    east.execute("COMMENT ON SCHEMA fencewatch IS 'Fencewatch schema 13, serves code from 1'")
    with shards.on_shard("east"), transaction.atomic(using="owner"), connections["owner"].cursor() as cursor:
        install.install_files(cursor, keeps_functions=True)
    metadata_sync.sync()
    assert east.execute("SELECT why_one_person(%s, %s)", [ben.pk, noor.pk]).fetchone() == ("invited_or_reset",)
