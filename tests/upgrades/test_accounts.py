"""Accounts, sessions and tokens that the release with schema 8 has made, before and after the upgrade."""

import json
from pathlib import Path
from typing import Any

import pytest
from django.conf import settings
from django.contrib.auth.hashers import PBKDF2PasswordHasher

from fencewatch.workitems.db.guards.host_user_grants import grant_statements
from fencewatch.workitems.db.tenancy import add_tenant, install_context_key
from tests.factories.people import PASSWORD
from tests.fixtures.cluster import Database
from tests.upgrades.hosts import Hosts
from tests.upgrades.releases import SCHEMAS, code_of

pytestmark = [pytest.mark.long, pytest.mark.programs]
TABLE, COLUMNS = "public.accounts_user", ["id", "email", "password", "is_active"]


@pytest.mark.parametrize("people", ["own", "project"])
def test_they_keep_working(database: Database, tmp_path: Path, people: str) -> None:
    hosts = Hosts(release=code_of(SCHEMAS[8]), database=database, folder=tmp_path)
    variables = {"DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.settings", "FENCEWATCH_JOB_MODULES": ""}
    if people == "project":
        variables |= {"FENCEWATCH_PEOPLE_TABLE": TABLE, "FENCEWATCH_PEOPLE_COLUMNS": ",".join(COLUMNS)}

    def run(release: str, *command: str, status: int = 0, **more: str) -> str:
        name = f"{release} {len(hosts.started)}"
        assert hosts.start(name, *command, **variables, **more).wait(300) == status, hosts.log(name)
        return hosts.log(name)

    def step(release: str, *arguments: str) -> Any:
        return json.loads(run(release, "account_steps", *arguments).splitlines()[-1])

    database.superuser.execute("DROP SCHEMA fencewatch CASCADE")
    hosts.run("migrate")
    install_context_key(key=settings.CONTEXT_KEY)
    add_tenant(tenant_id="tenant-north")
    if people == "own":
        step("old", "add-user", "ada", PASSWORD)
    else:
        database.superuser.execute(f"CREATE TABLE {TABLE} (id int, email text, password text, is_active boolean)")
        encoded = PBKDF2PasswordHasher().encode(PASSWORD, "a salt of the project", iterations=1000)
        database.superuser.execute("INSERT INTO public.accounts_user VALUES (7, 'ada', %s, true)", [encoded])
        database.superuser.execute(grant_statements(TABLE, COLUMNS).encode())
    run("old", "fencewatch", "member", "add", "ada", "operator", "--all-tenants", "--reason", "joined")
    session, token = step("old", "sign-in", "ada", PASSWORD)
    assert hosts.ask("SELECT 1 FROM pg_attribute WHERE attname = 'sessions_ended_at'") == []

    run("new", "fencewatch", "migrate")
    assert step("new", "send", session, token, "GET /work/", "GET /account/", "GET /api/v1/items") == [200] * 3
    assert hosts.ask("SELECT scope, tenant_digests FROM personal_token") == [("act", None)]
    for release in ("new", "old"):
        run(release, "fencewatch", "work", "list", FENCEWATCH_TOKEN=token)
    narrowed = step("new", "narrowed-token", "ada", PASSWORD)
    assert "no longer valid" in run("old", "fencewatch", "work", "list", status=1, FENCEWATCH_TOKEN=narrowed)

    later, _ = step("old", "sign-in", "ada", PASSWORD)  # the old dashboard, on the new schema
    assert step("new", "send", session, token, "POST /account/sessions/end-others/") == [303]
    assert [step("old", "send", one, token, "GET /work/") for one in (session, later)] == [[200], [302]]
