"""The rules of fencewatch.administer, the role that sees no work, and end dates."""

import datetime
import io
import json
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from django.core.management import CommandError, call_command
from django.db import IntegrityError, connections
from django.test import override_settings

from fencewatch.dashboard.people import directory, signed_calls, tokens
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row, fetch_value
from fencewatch.workitems.db.tenancy import add_membership, add_to_team
from fencewatch.workitems.features.audit.rights_history import rights_during
from fencewatch.workitems.features.retention import tasks
from fencewatch.workitems.features.setup.setup_steps import first_roles
from fencewatch.workitems.states import State
from tests.factories.administrators import (
    LATER,
    NORTH,
    SOONER,
    SOUTH,
    add_administrator,
    administer,
    let_end,
    roles_of,
    tenant_digest,
)
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.factories.people import add_person, signed_in
from tests.fixtures.processes import wait_until

pytestmark = pytest.mark.usefixtures("database")
ADMIN = "administrator"


def entries(superuser: Any, by: Any) -> list[tuple[Any, ...]]:
    return superuser.execute(
        "SELECT verb, outcome, outcome_reason, reason FROM audit_entry LEFT JOIN audit_text USING (entry_id)"
        " WHERE actor = %s ORDER BY entry_id",
        [by.pk],
    ).fetchall()


def team_of_job_type(superuser: Any) -> str:
    add_job_type()
    return str(superuser.execute("SELECT producer_team FROM job_type WHERE name = %s", [JOB_TYPE]).fetchone()[0])


def member(*words: str) -> str:
    call_command("member", *words, stdout=(out := io.StringIO()))
    return out.getvalue()


def test_an_administrator_gets_no_tenant_in_any_context_and_no_permission(superuser: Any) -> None:
    add_job_type()
    make_item(State.UNKNOWN, NORTH)
    ada = add_administrator("ada", None, NORTH)
    add_membership(user_id=ada.pk, tenant_id=SOUTH, role="viewer")
    with operator_context(ada.pk) as person:
        assert fetch_all("SELECT role FROM fencewatch.membership", using=DASHBOARD) == [("viewer",)]
        assert (person.sees_all, person.scope.tenants) == (False, (tenant_digest(SOUTH),))
        assert fetch_all("SELECT FROM fencewatch.work_item", using=DASHBOARD) == []
    with superuser.transaction():  # as the runner of batches does
        superuser.execute("SELECT fencewatch.stand_in(%s)", [ada.pk])
        seen = superuser.execute("SELECT fencewatch.context_sees_all(), fencewatch.context_tenants()").fetchone()
    assert seen == (False, [tenant_digest(SOUTH)])
    with pytest.raises(IntegrityError):
        execute("SELECT fencewatch.give_right('administrator', 'search')", using="owner")


def test_roles_in_several_tenants_are_given_and_taken_once_with_an_entry_each(superuser: Any) -> None:
    ada, ben = add_administrator("ada", NORTH, SOUTH), add_person("ben", SOUTH, role="viewer")
    both = [("operator", NORTH), ("operator", SOUTH)]
    assert administer(ada, "give", "ben", *both, reason="joined") == "applied"
    assert administer(ada, "give", "ben", *both, reason="joined") == "unchanged"
    assert roles_of(superuser, ben) == {*both, ("viewer", SOUTH)}
    assert [administer(ada, "take", ben, both[0], reason="left") for _ in range(2)] == ["applied", "unchanged"]
    assert entries(superuser, ada) == [
        *[("member_add", "applied", None, "joined")] * 2,
        ("member_remove", "applied", None, "left"),
    ]


def test_an_administrator_of_one_tenant_reaches_no_other(superuser: Any) -> None:
    team = team_of_job_type(superuser)
    ada, ben = add_administrator("ada", NORTH), add_person("ben", NORTH, SOUTH)
    hidden = [add_person("sam", SOUTH), add_person("nobody"), add_person("everywhere", None), 99_999, "sam", "no"]
    for tenant in (SOUTH, None, "absent"):
        for change in ("give", "take", "end"):
            assert administer(ada, change, ben, ("viewer", NORTH), ("operator", tenant)) == "not_permitted"
    for user in hidden:
        answers = {administer(ada, change, user, ("viewer", NORTH)) for change in ("give", "take", "end")}
        assert answers | {administer(ada, change, user) for change in ("close", "reopen")} == {"no_such_user"}
    assert {administer(ada, change, ben, teams=[team]) for change in ("give", "take", "close")} == {"other_tenants"}
    assert roles_of(superuser, ben) == {("operator", NORTH), ("operator", SOUTH)}
    refused = entries(superuser, ada)
    assert (len(refused), {entry[1] for entry in refused}) == (45, {"refused"})  # with three copies about ben
    named = "SELECT DISTINCT tenant_digest FROM audit_entry WHERE actor = %s AND tenant_digest IS NOT NULL"
    assert superuser.execute(named, [ada.pk]).fetchall() == [(tenant_digest(NORTH),)]
    assert administer(ben, "give", "nobody", ("viewer", NORTH)) == "not_permitted"


def test_bad_requests_are_refused(superuser: Any) -> None:
    ada, ben, viewer = add_administrator("ada", None), add_person("ben", NORTH), ("viewer", NORTH)
    assert administer(ada, "give", ben, viewer, reason=" ") == "reason_missing"
    assert administer(ada, "give", ben) == "nothing_chosen"
    assert administer(ada, "give", ben, viewer, until=LATER.replace(year=2001)) == "date_passed"
    assert administer(ada, "give", ben, ("viewer", "absent")) == "not_permitted"
    assert administer(ada, "give", ben, teams=["absent"]) == "no_such_team"
    assert administer(ada, "end", ben, viewer, until=LATER) == "no_such_right"
    assert roles_of(superuser, ben) == {("operator", NORTH)}


def test_nobody_gives_themselves_more_also_not_through_a_second_account(superuser: Any) -> None:
    team = team_of_job_type(superuser)
    ada, twin, viewer = add_administrator("ada", None), add_person("ada2"), ("viewer", NORTH)
    superuser.execute("UPDATE auth_user SET email = 'ada@example.com'")
    for user in (ada, twin):
        add_membership(user_id=user.pk, tenant_id=NORTH, role="viewer", until=LATER)
        assert administer(ada, "give", user, ("operator", NORTH)) == "own_rights"
        assert administer(ada, "give", user.username, ("operator", NORTH)) == "own_rights"
        assert administer(ada, "give", user, teams=[team]) == "own_rights"
        assert administer(ada, "end", user, viewer, until=SOONER) == "applied"
        assert {administer(ada, "end", user, viewer, until=end) for end in (LATER, None)} == {"own_rights"}
        assert administer(ada, "take", user, viewer) == "applied"
    assert [administer(ada, change, twin) for change in ("close", "reopen")] == ["applied", "own_rights"]
    assert administer(ada, "close", ada) == "own_account"


def test_the_last_administrator_stays_until_there_is_a_lasting_successor() -> None:
    ada, ben, nora = add_administrator("ada", None), add_person("ben"), add_administrator("nora", NORTH)
    everywhere = (ADMIN, None)
    assert administer(ada, "take", ada, everywhere) == "last_administrator"
    assert administer(ada, "end", ada, everywhere, until=LATER) == "last_administrator"
    assert administer(ada, "give", ben, everywhere, until=LATER) == "applied"
    assert administer(ben, "take", ada, everywhere) == "last_administrator"
    assert administer(ben, "give", ada, everywhere, until=LATER) == "last_administrator"
    assert administer(ben, "close", ada) == "last_administrator"
    assert administer(nora, "take", nora, (ADMIN, NORTH)) == "applied"  # ada administers north, too
    assert administer(ada, "end", ben, everywhere) == "applied"
    assert administer(ben, "take", ada, everywhere) == "applied"


def test_two_administrators_cannot_both_leave_at_once(superuser: Any) -> None:
    ada, ben = add_administrator("ada", NORTH), add_administrator("ben", NORTH)

    def ben_leaves() -> str:
        try:
            return administer(ben, "take", ben, (ADMIN, NORTH))
        finally:
            connections.close_all()

    with ThreadPoolExecutor() as pool:
        with operator_context(ada.pk, writes=True) as person:
            directory.administer(person, "take", ada.pk, roles=[(ADMIN, tenant_digest(NORTH))], reason="left")
            second = pool.submit(ben_leaves)
            waits = "SELECT FROM pg_locks WHERE relation = 'membership'::regclass AND NOT granted"
            wait_until(lambda: second.done() or superuser.execute(waits).fetchall(), what="the second request waits")
        assert second.result() in ("last_administrator", "locked")
    assert roles_of(superuser, ben) == {(ADMIN, NORTH)}


def test_sql_in_an_administrators_request_gives_no_right(superuser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    ada, ben = add_administrator("ada", None), add_person("ben")
    sent: list[Any] = []

    def overheard(sql: str, params: Any, *, using: str) -> Any:
        sent.append(params)
        return fetch_row(sql, params, using=using)

    def call(request: str, signature: bytes | None) -> Any:
        return fetch_value("SELECT because FROM fencewatch.administer(%s, %s)", [request, signature], using=DASHBOARD)

    monkeypatch.setattr(signed_calls, "fetch_row", overheard)
    with operator_context(ada.pk, writes=True) as person:
        directory.administer(person, "give", ben.pk, roles=[("viewer", None)], reason="joined")
        request, signature = sent[0]
        assert {call(request.replace("viewer", "operator"), one) for one in (signature, b"", None)} == {"not_signed"}
    administer(ada, "take", ben, ("viewer", None))
    with operator_context(ada.pk, writes=True):
        assert call(request, signature) == "not_signed"  # it was valid only in its transaction
    assert json.loads(request)["user"] == ben.pk
    assert roles_of(superuser, ben) == set()
    assert [entry[2] for entry in entries(superuser, ada)].count("not_signed") == 4


def test_a_token_manages_nobody() -> None:
    ada, ben = add_administrator("ada", None), add_person("ben")
    with operator_context(
        ada.pk, writes=True, token=tokens.authenticate(tokens.make(user=ada, label="", days=1))
    ) as own:
        assert directory.accounts(own, limit=9) == ([], 0)
        assert directory.administer(own, "close", ben.pk, reason="why").because == "not_signed"


def test_closing_ends_sessions_and_tokens_for_good_and_the_accounts_role_cannot_undo_it(superuser: Any) -> None:
    ada, ben = add_administrator("ada", NORTH), add_person("ben", NORTH)
    client, secret = signed_in(ben), tokens.make(user=ben, label="", days=1)
    assert [administer(ada, "close", ben, reason="left") for _ in range(2)] == ["applied", "unchanged"]
    execute("UPDATE fencewatch.auth_user SET is_active = true, closed_at = NULL", using="accounts")
    assert administer(ada, "give", ben, ("viewer", NORTH)) == "account_closed"
    assert administer(ada, "reopen", ben, reason="back") == "applied"
    assert (client.get("/work/").status_code, tokens.authenticate(secret)) == (302, None)
    assert signed_in(ben).get("/work/").status_code == 200
    of_account = [entry for entry in entries(superuser, ada) if entry[0].startswith("account_")]
    assert of_account == [
        ("account_deactivate", "applied", None, "left"),
        ("account_activate", "applied", None, "back"),
    ]


def test_a_right_ends_by_the_clock_before_the_keeper_removes_it(superuser: Any) -> None:
    team = team_of_job_type(superuser)
    ben, ada = add_person("ben", NORTH, role="approver"), add_administrator("ada", None)
    add_to_team(user_id=ben.pk, team=team)
    add_to_team(user_id=add_person("cleo", NORTH, role="approver").pk, team=team)

    def refusal() -> Any:
        asked = [tenant_digest(NORTH), JOB_TYPE, ben.pk]
        return superuser.execute("SELECT fencewatch.not_theirs('approve', %s, %s, %s)", asked).fetchone()[0]

    hashed = ("SELECT fencewatch.rights_hash(%s)", [ben.pk])
    before = superuser.execute(*hashed).fetchone()
    assert refusal() is None
    let_end(superuser, ben, "team_member")
    assert refusal() == "not_your_team"
    let_end(superuser, ben)
    assert refusal() == "not_permitted"
    assert superuser.execute(*hashed).fetchone() != before
    with operator_context(ben.pk) as person:
        assert (person.memberships, person.teams) == ((), ())
        assert not fetch_value("SELECT fencewatch.may_somewhere('search')", using=DASHBOARD)
    with superuser.transaction():
        superuser.execute("SELECT fencewatch.stand_in(%s)", [ben.pk])
        assert superuser.execute("SELECT fencewatch.context_tenants()").fetchone() == ([],)
    let_end(superuser, ada)
    assert administer(ada, "close", ben) == "not_permitted"


def test_the_history_ends_a_right_at_its_end_date_before_and_after_the_keeper(superuser: Any) -> None:
    audrey, ben = add_person("audrey", None, role="auditor"), add_person("ben", NORTH)
    add_to_team(user_id=ben.pk, team="checkout")
    add_membership(user_id=ben.pk, tenant_id=NORTH, role="operator", until=LATER)
    ends = [let_end(superuser, ben), let_end(superuser, ben, "team_member")]

    def periods() -> list[tuple[datetime.datetime, str]]:
        with operator_context(audrey.pk):
            rights = rights_during(LATER.replace(year=2001), LATER).only(user_id=ben.pk)
        return [(span.bounds[1], span.ended.by({})) for span in rights.spans if span.ended and span.user_id]

    assert periods() == [(end, "end date") for end in ends]
    tasks.forget()
    assert periods() == [(end, "end date") for end in ends]
    assert roles_of(superuser, ben) == set()
    removed = "SELECT verb FROM audit_entry JOIN audit_text USING (entry_id) WHERE reason ~ 'end date' ORDER BY 1"
    assert superuser.execute(removed).fetchall() == [("member_remove",), ("team_remove",)]
    assert roles_of(superuser, audrey) == {("auditor", None)}


def test_an_end_date_keeps_tokens_and_a_right_given_by_hand_leaves_its_group(superuser: Any) -> None:
    ada, ben, viewer = add_administrator("ada", None), add_person("ben"), ("viewer", NORTH)
    by_group = ("SELECT fencewatch.put_membership(%s, %s, 'viewer', %s, 'on-call')", [ben.pk, NORTH, SOONER])
    execute(*by_group, using="owner")
    secret = tokens.make(user=ben, label="", days=1)
    assert administer(ada, "end", ben, viewer, until=LATER) == "managed"
    assert administer(ada, "give", ben, viewer) == "applied"
    execute(*by_group, using="owner")
    row = superuser.execute("SELECT ends_at, from_group FROM membership WHERE user_id = %s", [ben.pk]).fetchone()
    assert row == (None, None)
    assert administer(ada, "end", ben, viewer, until=LATER) == "applied"
    assert tokens.authenticate(secret)
    assert [entry[0] for entry in entries(superuser, ada)] == ["member_until"] * 3


def test_the_command_takes_several_tenants_and_an_end_and_guards_the_last_administrator(superuser: Any) -> None:
    ada = add_person("ada")
    with pytest.raises(CommandError, match="no such tenant"):
        member("add", "ada", "viewer", "--tenant", NORTH, "--tenant", "absent")
    for until, fault in (("soon", "takes a day"), ("2001-01-01", "has passed")):
        with pytest.raises(CommandError, match=fault):
            member("add", "ada", "viewer", "--tenant", NORTH, "--until", until)
    assert roles_of(superuser, ada) == set()
    member("add", "ada", "viewer", "--tenant", NORTH, "--tenant", SOUTH, "--until", "2999-01-01")
    assert member("list").count(", until 2999-01-01 00:00 UTC") == 2
    member("add", "ada", ADMIN, "--all-tenants")
    for words in (["remove", "ada", ADMIN], ["add", "ada", ADMIN, "--until", "2999-01-01"]):
        with pytest.raises(CommandError, match="last administrator"):
            member(*words, "--all-tenants")
    member("remove", "ada", ADMIN, "--all-tenants", "--even-if-last")
    assert roles_of(superuser, ada) == {("viewer", NORTH), ("viewer", SOUTH)}
    call_command("team", "add", "ada", team_of_job_type(superuser), "--until", "2999-01-01", stdout=io.StringIO())
    assert superuser.execute("SELECT ends_at FROM team_member").fetchall() == [(LATER,)]


def test_only_the_first_user_of_set_up_becomes_an_administrator() -> None:
    assert ADMIN in first_roles()
    add_person("ada", NORTH)
    assert ADMIN not in first_roles()
    with override_settings(PEOPLE_TABLE="public.accounts_user"):  # ada cannot sign in any more
        assert ADMIN in first_roles()
