"""Single sign-on with several databases."""

from typing import Any

import pytest
from django.test import Client

from fencewatch.dashboard.people import sessions, tokens
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from tests.factories.account_page import add_token, secret_on
from tests.factories.oidc import Mock, command
from tests.features.cluster.comparing import in_each
from tests.fixtures.several import Three

ROLES = "SELECT role FROM membership WHERE in_force(ends_at)"


def test_rights_from_groups_reach_every_database_and_a_renewal_removes_nothing(
    three: Three, idp: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shards, "SHORT_GRACE_SECONDS", 60)  # a busy machine is no slow database
    monkeypatch.setattr(sessions, "SECONDS", 60)
    for module in ("account.views", "sign_in.oidc"):
        monkeypatch.setattr(f"fencewatch.dashboard.pages.{module}.SYNC_SECONDS", 60)
    three.add_tenant("far", label="Far", to="east")
    command("group", "add", "ops", "operator", "--tenant", "far")
    idp.put("ines", "ops")
    secret = secret_on(add_token(idp.browser("ines")))
    assert in_each(three, ROLES) == [["operator"]] * 3

    def token_in_east() -> Any:
        with shards.on_shard("east"):
            return tokens.authenticate(secret)

    three.superusers["main"].execute(
        "UPDATE membership SET ends_at = ends_at - interval '12 hours';"
        " UPDATE oidc_identity SET valid_until = clock_timestamp()"
    )
    metadata_sync.sync()
    assert token_in_east() is None
    idp.browser("ines")
    assert token_in_east()
    assert in_each(three, "SELECT verb FROM audit_entry WHERE verb IN ('member_remove', 'tokens_end')") == [[]] * 3

    with three.away("main"):
        refused = idp.sign_in(Client(), "ines")
    assert (refused.status_code, "database with the accounts" in refused.text) == (503, True)
    idp.put("ines")
    assert idp.sign_in(Client(), "ines").status_code == 403
    assert in_each(three, ROLES) == [[]] * 3


def test_a_failover_of_main_brings_back_no_mapping_and_no_link(three: Three, idp: Mock) -> None:
    main = three.superusers["main"]
    command("group", "add", "ops", "operator", "--all-tenants")
    idp.put("ines", "ops")
    idp.browser("ines")
    before = main.execute("SELECT version FROM decided").fetchone()
    command("identity", "unlink", "ines")
    command("group", "remove", "ops", "operator", "--all-tenants")
    main.execute("INSERT INTO group_mapping (group_name, role) VALUES ('ops', 'operator')")
    main.execute("UPDATE oidc_identity SET unlinked_at = NULL")
    main.execute("UPDATE decided SET version = %s", before)
    assert metadata_sync.sync() == {}
    assert in_each(three, "SELECT group_name FROM group_mapping") == [[]] * 3
    assert in_each(three, "SELECT unlinked_at IS NULL FROM oidc_identity") == [[False]] * 3
