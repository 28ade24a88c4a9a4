"""Authentication against the accounts of a host project in the same database."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any
from unittest.mock import patch

import psycopg
import pytest
from django.conf import global_settings
from django.contrib.auth import authenticate
from django.contrib.auth.hashers import BCryptSHA256PasswordHasher, PBKDF2PasswordHasher, make_password
from django.core.management import CommandError, call_command
from django.test import Client, override_settings
from django.urls import reverse

from fencewatch.dashboard.people import sign_in, tokens
from fencewatch.dashboard.people.access import operator_context
from fencewatch.workitems.db.guards import drift
from fencewatch.workitems.db.guards.host_user_grants import grant_statements
from fencewatch.workitems.errors import PeopleUnreadable
from fencewatch.workitems.features.accounts import host_users, passwords
from tests.factories.people import add_person, user_of_token
from tests.fixtures.cluster import Database, signed_in_as
from tests.fixtures.threads import AtOnce

TABLE, COLUMNS = "public.accounts_user", ["key", "email", "password", "is_active"]
PASSWORD, ADA, BEN = "open sesame 7", "ada@example.com", "ben@example.com"
SETTINGS: dict[str, Any] = {
    "PEOPLE_TABLE": TABLE,
    "PEOPLE_COLUMNS": COLUMNS,
    "PASSWORD_HASHERS": global_settings.PASSWORD_HASHERS,
    "AUTHENTICATION_BACKENDS": ["fencewatch.dashboard.people.host_sign_in.HostAccounts"],
}
ACCOUNTS = (
    "CREATE TABLE public.accounts_user (key uuid PRIMARY KEY DEFAULT gen_random_uuid(), email text, password text,"
    " is_active boolean DEFAULT true, phone text DEFAULT '555')"
)

Add = Callable[..., None]


@pytest.fixture
def add(superuser: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Add]:
    """The table of the other project, and a function that adds accounts to it."""
    monkeypatch.setattr(PBKDF2PasswordHasher, "iterations", 1000)
    superuser.execute(ACCOUNTS)
    superuser.execute(grant_statements(TABLE, COLUMNS).encode())

    def add_account(email: str = ADA, *, hasher: str = "default", encoded: str | None = None) -> None:
        superuser.execute(
            "INSERT INTO accounts_user (email, password) VALUES (%s, %s)",
            [email, make_password(PASSWORD, hasher=hasher) if encoded is None else encoded],
        )

    with override_settings(**SETTINGS):
        yield add_account


def attempt(name: str = ADA, password: str = PASSWORD) -> tuple[Client, int]:
    client = Client(raise_request_exception=False)
    answer = client.post(reverse("sign-in"), {"username": name, "password": password})
    return client, answer.status_code


def signed_in(name: str = ADA, password: str = PASSWORD) -> Client:
    client, status = attempt(name, password)
    assert status == 302
    return client


def is_open(client: Client) -> bool:
    return client.get(reverse("account")).status_code == 200


def give(name: str, role: str = "operator") -> None:
    call_command("member", "add", name, role, "--tenant", "tenant-north")


def roles(superuser: Any) -> dict[str, str]:
    return dict(
        superuser.execute("SELECT username::text, role FROM membership JOIN auth_user ON id = user_id").fetchall()
    )


@pytest.mark.parametrize("hasher", ["pbkdf2_sha256", "bcrypt_sha256", "argon2", "scrypt"])
def test_the_accounts_of_the_project_sign_in_and_are_never_written(hasher: str, add: Add, superuser: Any) -> None:
    add(hasher=hasher)
    rows = "SELECT xmin::text, ctid::text, a::text FROM accounts_user a"
    before = superuser.execute(rows).fetchall()
    assert is_open(signed_in())
    assert attempt(password="wrong")[1] == 200
    assert superuser.execute(rows).fetchall() == before
    assert superuser.execute("SELECT left(password, 1), is_superuser FROM auth_user").fetchall() == [("!", False)]


def test_a_customer_of_the_project_signs_in_and_sees_no_work(add: Add) -> None:
    add()
    client = signed_in()
    assert [client.get(url).status_code for url in ("/account/", "/", "/workers/", "/job-types/")] == [200, *[403] * 3]


@pytest.mark.parametrize(
    ("key", "columns"), [("bigint GENERATED ALWAYS AS IDENTITY", COLUMNS), ("text DEFAULT 'a b'", COLUMNS[:3])]
)
def test_the_key_may_be_a_number_or_a_text_and_the_active_flag_missing(
    key: str, columns: list[str], add: Add, superuser: Any
) -> None:
    superuser.execute(f"ALTER TABLE accounts_user DROP key, ADD key {key}")
    superuser.execute(grant_statements(TABLE, columns).encode())
    add()
    with override_settings(PEOPLE_COLUMNS=columns):
        assert is_open(signed_in())


@pytest.mark.parametrize(
    "encoded",
    [
        *("", "!", "!unusable", "plain", "unknown$1$2", "pbkdf2_sha256$", "pbkdf2_sha256$many$salt$hash"),
        *("pbkdf2_sha256$99999999999999999999$salt$hash", "pbkdf2_sha256$0$salt$hash", "pbkdf2_sha256$1$$hash"),
        *("argon2$", "argon2$argon2id$v=19$m=8", "bcrypt_sha256$$2b$12$short", "bcrypt_sha256$", "scrypt$1$2$3$4"),
        *("scrypt$salt$3$8$1$hash", "pbkdf2_sha256$1$sält$hash"),
    ],
)
def test_an_unreadable_hash_matches_no_password(encoded: str, add: Add) -> None:
    add(encoded=encoded)
    assert [attempt(password=password)[1] for password in (PASSWORD, encoded or " ", "hash")] == [200] * 3


@pytest.mark.parametrize("name", ["nobody", "a\0b", "x" * 10_000, "'; --", "%s", "ADA@example.com", "\ud800"])
def test_strange_and_unknown_names_get_nobody_in(name: str, add: Add) -> None:
    add()
    assert attempt(name.encode("utf-8", "replace").decode())[1] == 200


@pytest.mark.parametrize("change", ["is_active = NULL", "password = NULL", "email = 'ben@example.com'"])
def test_closed_accounts_accounts_without_password_and_shared_names_get_nobody_in(
    change: str, add: Add, superuser: Any
) -> None:
    add()
    add(BEN)
    superuser.execute(f"UPDATE accounts_user SET {change}")
    assert [attempt(name)[1] for name in (ADA, BEN)] == [200, 200]


@pytest.mark.parametrize("change", ["UPDATE accounts_user SET is_active = false", "DELETE FROM accounts_user"])
def test_a_closed_or_deleted_account_ends_sessions_and_tokens(change: str, add: Add, superuser: Any) -> None:
    add()
    client, token = signed_in(), make_token()
    assert user_of_token(token).username == ADA
    superuser.execute(change)
    assert user_of_token(token) is None
    assert not is_open(client)
    assert superuser.execute("SELECT is_active FROM auth_user").fetchall() == [(False,)]
    assert superuser.execute("SELECT ended_as FROM personal_token").fetchall() == [("account closed",)]


def make_token() -> str:
    return tokens.make(user=sign_in.by_password(username=ADA, password=PASSWORD), label="", days=1)


def test_a_new_password_ends_sessions_and_tokens(add: Add, superuser: Any) -> None:
    add()
    client, token = signed_in(), make_token()
    superuser.execute("UPDATE accounts_user SET password = %s", [make_password("another one 8")])
    assert user_of_token(token) is None
    assert not is_open(client)
    assert attempt()[1] == 200
    assert is_open(signed_in(password="another one 8"))


def test_a_renamed_person_keeps_the_roles_and_a_successor_gets_none(add: Add, superuser: Any) -> None:
    add()
    give(ADA)
    client = signed_in()
    superuser.execute("UPDATE accounts_user SET email = 'countess@example.com'")
    add(ADA)
    successor = signed_in()
    assert is_open(successor)
    assert is_open(client)
    assert roles(superuser) == {"countess@example.com": "operator"}


def test_people_whose_names_were_erased_stay_signed_in(add: Add, superuser: Any) -> None:
    for name in (ADA, BEN):
        add(name)
    clients = [signed_in(ADA), signed_in(BEN)]
    superuser.execute("UPDATE accounts_user SET email = NULL")
    assert all(is_open(client) for client in clients * 2)


def test_sixteen_first_sign_ins_at_once_make_one_row(add: Add, at_once: AtOnce) -> None:
    add()
    person = host_users.find(ADA)
    assert len(set(at_once(*[partial(host_users.upsert, person)] * 16, using="accounts"))) == 1


def test_an_earlier_account_of_fencewatch_neither_signs_in_nor_hands_its_roles_on(
    add: Add, superuser: Any, tenants: tuple[str, str]
) -> None:
    with override_settings(PASSWORD_HASHERS=["fencewatch.workitems.features.accounts.passwords.OneAtATime"]):
        earlier = add_person(ADA, tenants[0])
    assert attempt(password="a long enough password")[1] == 200
    add()
    assert is_open(signed_in())
    assert roles(superuser) == {f"{ADA} ({earlier.pk})": "operator"}


def test_roles_can_be_given_before_the_first_sign_in_and_taken_after_the_account_is_gone(
    add: Add, superuser: Any
) -> None:
    add()
    give(ADA)
    signed_in()
    assert roles(superuser) == {ADA: "operator"}
    superuser.execute("DELETE FROM accounts_user")
    with pytest.raises(CommandError, match=r"email in public\.accounts_user has the names"):
        give(ADA, "viewer")
    call_command("member", "remove", ADA, "operator", "--tenant", "tenant-north")
    assert roles(superuser) == {}


def test_a_decision_first_looks_whose_accounts_are_closed(add: Add, superuser: Any) -> None:
    for name in (ADA, BEN):
        add(name)
        give(name)
    superuser.execute("UPDATE accounts_user SET is_active = false WHERE email = %s", [ADA])
    (ben,) = superuser.execute("SELECT id FROM auth_user WHERE username = %s", [BEN]).fetchone()
    with operator_context(ben, writes=True):
        pass
    assert superuser.execute("SELECT username FROM auth_user WHERE is_active").fetchall() == [(BEN,)]


def test_an_account_that_the_project_deactivates_loses_its_requests(add: Add, superuser: Any) -> None:
    add(ADA)
    give(ADA)
    superuser.execute(
        "INSERT INTO batch (verb, chosen_by, made_by, stage, started_at)"
        " SELECT 'redrive', '{}', id, 'asked', now() FROM auth_user"
    )
    for is_active, stage in ((True, "asked"), (False, "ending"), (True, "ending")):
        superuser.execute("UPDATE accounts_user SET is_active = %s", [is_active])
        host_users.refresh()
        assert superuser.execute("SELECT stage FROM batch").fetchall() == [(stage,)]


def test_an_unknown_name_is_checked_with_the_hasher_of_the_others_and_one_at_a_time(add: Add) -> None:
    add(hasher="bcrypt_sha256")
    add(BEN, encoded="!")
    held = []
    with patch.object(BCryptSHA256PasswordHasher, "verify", lambda *given: held.append(passwords.HASHING.locked())):
        assert [attempt(name)[1] for name in (ADA, BEN, "nobody")] == [200] * 3
    assert held == [True] * 3


def test_every_spelling_of_a_name_uses_the_same_tries(add: Add, superuser: Any) -> None:
    """As in columns that ignore upper and lower case, this one finds a name with any number of spaces after it."""
    superuser.execute("ALTER TABLE accounts_user ALTER email TYPE character(99)")
    add()
    assert sign_in.by_password(username=f"{ADA} ", password=PASSWORD).username == ADA
    for spaces in range(13):
        with pytest.raises(CommandError, match="wrong name or password"):
            sign_in.by_password(username=ADA + " " * spaces, password="wrong")
    with pytest.raises(CommandError, match="too many failed attempts"):
        sign_in.by_password(username=ADA + " " * 13, password="wrong")


def test_the_role_of_accounts_reads_four_columns_and_writes_none(add: Add, database: Database) -> None:
    add()
    with signed_in_as("accounts", database) as connection:
        assert connection.execute("SELECT key, email, password, is_active FROM public.accounts_user").fetchone()
        for statement in (
            "SELECT phone FROM public.accounts_user",
            "UPDATE public.accounts_user SET password = ''",
            "INSERT INTO public.accounts_user (email) VALUES ('')",
            "DELETE FROM public.accounts_user",
            "SELECT FROM public.accounts_user FOR SHARE",
        ):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                connection.execute(statement.encode())


def test_while_the_table_cannot_be_read_nobody_gets_in_and_the_page_says_what_to_do(add: Add, superuser: Any) -> None:
    add()
    client = signed_in()
    superuser.execute("REVOKE ALL ON accounts_user FROM fencewatch_accounts")
    assert attempt()[1] == 503
    answer = client.get(reverse("overview"))
    assert answer.status_code == 503
    assert "Ask an administrator to run the script of <code>fencewatch roles</code> again." in answer.text
    with pytest.raises(PeopleUnreadable, match="permission denied for table accounts_user"):
        give(ADA)


def test_the_script_of_the_roles_gives_the_rights_which_are_no_drift(
    add: Add, capsys: pytest.CaptureFixture[str]
) -> None:
    call_command("roles")
    assert grant_statements(TABLE, COLUMNS) in capsys.readouterr().out
    assert drift.differences() == ()


def test_names_of_tables_and_columns_are_quoted() -> None:
    assert 'GRANT SELECT ("a""b", "c; --") ON "Main"."x;y" TO' in grant_statements("Main.x;y", ['a"b', "c; --"])


def test_an_account_that_an_administrator_closed_cannot_sign_in(add: Add, superuser: Any) -> None:
    add()
    give(ADA)
    superuser.execute("UPDATE auth_user SET closed_at = now()")
    assert attempt()[1] == attempt(password="wrong")[1] != 302
    assert authenticate(username=ADA, password=PASSWORD) is None  # as commands ask
