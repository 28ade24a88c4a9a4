"""The scope of personal tokens, in the database and on the command line."""

import io
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from django.core.management import CommandError, call_command
from django.db import connections

from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.access import ReadOnlyToken, operator_context
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, make_item
from tests.factories.people import PASSWORD, add_person, digest_of

type Use = Callable[..., tokens.Token]


@pytest.fixture
def ada(tenants: tuple[str, str]) -> Any:
    """An operator and auditor of all tenants. Each tenant has an unknown item."""
    add_job_type(settle_seconds=0)
    for tenant in tenants:
        make_item(State.UNKNOWN, tenant)
    user = add_person("ada", None)
    add_membership(user_id=user.pk, tenant_id=None, role="auditor")
    return user


@pytest.fixture
def digests(tenants: tuple[str, str], superuser: Any) -> list[bytes]:
    return [
        superuser.execute("SELECT tenant_digest FROM tenant WHERE tenant_id = %s", [one]).fetchone()[0]
        for one in tenants
    ]


@pytest.fixture
def use(ada: Any, monkeypatch: pytest.MonkeyPatch) -> Use:
    """Make a token, and give it to the commands."""

    def make(**scope: Any) -> tokens.Token:
        secret = tokens.make(user=ada, label="test", days=1, **scope)
        monkeypatch.setenv("FENCEWATCH_TOKEN", secret)
        token = tokens.authenticate(secret)
        assert token
        return token

    return make


def run(*arguments: str) -> Any:
    out = io.StringIO()
    try:
        call_command(*arguments, "--json", stdout=out, stderr=io.StringIO())
    finally:
        connections["default"].close()
    return json.loads(out.getvalue())


def reconcile(tenant: str) -> tuple[str, ...]:
    fence = run("work", "list")["items"][0]["fence"]
    return ("work", "reconcile", digest_of(tenant), "--fence", str(fence), "--reason", "asked")


def permitted(token: tokens.Token, tenant: bytes | None) -> list[set[str]]:
    """The verbs that each of the database's three checks permits."""
    checks = ("person_may(verb, %(in)s)", "may_somewhere(verb)", "tenants_open_to(verb) <> '{}'")
    with operator_context(token.user_id, token=token):
        sql = "SELECT ARRAY(SELECT verb FROM fencewatch.verb_right WHERE fencewatch.{})"
        return [set(fetch_value(sql.replace("{}", one), {"in": tenant}, using=DASHBOARD)) for one in checks]


def test_the_database_lets_a_read_only_token_only_read(use: Use, digests: list[bytes]) -> None:
    assert permitted(use(scope="read"), digests[0]) == [{"read_audit", "search"}] * 3
    for verbs in permitted(use(), digests[0]):
        assert {"redrive", "reveal", "export_audit", "hold"} <= verbs


def test_a_token_for_one_tenant_covers_neither_another_nor_all(use: Use, digests: list[bytes]) -> None:
    token = use(tenants=digests[:1])
    assert "redrive" in permitted(token, digests[0])[0]
    assert permitted(token, digests[1])[0] == permitted(token, None)[0] == set()


def test_a_token_gives_no_tenant_in_which_its_user_has_no_role(use: Use, digests: list[bytes], tenants: Any) -> None:
    token = replace(use(tenants=digests), user_id=add_person("bob", tenants[1]).pk)
    with operator_context(token.user_id, token=token) as person:
        assert person.scope.tenants == (digests[1],)


@pytest.mark.parametrize("forged", ["replace({}, ':read', ':act')", r"regexp_replace({}, '\|\d+:read$', '')"])
def test_sql_cannot_widen_the_scope_in_the_context(use: Use, forged: str) -> None:
    token = use(scope="read")
    with operator_context(token.user_id, token=token):
        changed = forged.format("current_setting('fencewatch.context')")
        execute(f"SELECT set_config('fencewatch.context', {changed}, true)", using=DASHBOARD)
        assert fetch_value("SELECT fencewatch.context_user()", using=DASHBOARD) is None


def test_a_read_only_token_lists_and_finds_but_no_command_acts(
    use: Use, tenants: tuple[str, str], digests: list[bytes], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = use(scope="read")
    assert run("work", "list")["count"] == 2
    assert not run("work", "show", digest_of(tenants[0]))["offers"]["reconcile"]["offered"]
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"op-1")))
    assert len(run("work", "find")["items"]) == 2
    (tmp_path / "report.csv").write_text("key\n1\n")
    for command in [
        reconcile(tenants[0]),
        ("work", "export-ids", "--state", "unknown", "--reason", "x", str(tmp_path / "ids.csv")),
        ("batch", "new", "verdict", "--state", "unknown"),
        ("batch", "cancel", str(uuid4())),
        ("erase", "preview", digests[0].hex(), "--everything"),
        ("report", str(tmp_path / "report.csv"), "--job-type", "test.job"),
    ]:
        with pytest.raises(CommandError, match="read-only") as refused:
            call_command(*command)
        assert refused.value.returncode == 4
    with pytest.raises(ReadOnlyToken), operator_context(token.user_id, token=token, writes=True):
        pass


def test_an_action_stays_in_the_tokens_tenants_and_its_entry_names_the_token(
    use: Use, digests: list[bytes], tenants: tuple[str, str], superuser: Any
) -> None:
    token = use(tenants=digests[:1])
    assert [item["digest"] for item in run("work", "list")["items"]] == [digest_of(tenants[0])]
    with pytest.raises((SystemExit, CommandError)):
        run(*reconcile(tenants[1]))
    assert run(*reconcile(tenants[0]))["outcome"] == "applied"
    applied = (
        "SELECT tenant_digest, subject -> 'by_token' FROM audit_entry WHERE verb = 'reconcile' AND outcome = 'applied'"
    )
    assert superuser.execute(applied).fetchall() == [(digests[0], token.token_id)]


def test_a_narrowed_token_whose_row_lacks_its_scope_is_not_valid(
    ada: Any, digests: list[bytes], superuser: Any
) -> None:
    """A shard keeps such a row if it got the token while it still had the earlier schema."""
    secrets = [tokens.make(user=ada, label="", days=1, **one) for one in ({"scope": "read"}, {"tenants": digests}, {})]
    superuser.execute("UPDATE personal_token SET scope = DEFAULT, tenant_digests = DEFAULT")
    assert [bool(tokens.authenticate(one)) for one in secrets] == [False, False, True]


def test_the_last_use_is_written_rarely(ada: Any, superuser: Any) -> None:
    secret = tokens.make(user=ada, label="", days=1)

    def used_at() -> Any:
        tokens.authenticate(secret)
        return tokens.tokens_of(user_id=ada.pk)[0].used_at

    first = used_at()
    assert used_at() == first
    superuser.execute("UPDATE personal_token SET last_login = last_login - interval '11 minutes'")
    assert used_at() > first


def test_the_command_makes_a_read_only_token(ada: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fencewatch.dashboard.management.commands.token.ask_secret", lambda prompt: PASSWORD)
    out = io.StringIO()
    call_command("token", "add", "ada", "--scope", "read", stdout=out)
    token = tokens.authenticate(out.getvalue())
    assert token
    assert not token.may_act
