"""Limits for failed sign-ins, and who is informed of them."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial
from typing import Any

import pytest
from django.contrib.auth.hashers import Argon2PasswordHasher
from django.core.management import CommandError, call_command
from django.http import HttpRequest
from django.test import Client, override_settings
from django.urls import reverse

from fencewatch.dashboard.people import sign_in, sign_in_limits
from fencewatch.dashboard.people.sign_in import client_ip
from fencewatch.dashboard.people.sign_in_limits import Limit
from tests.factories.people import PASSWORD, add_person, signed_in
from tests.fixtures.threads import AtOnce

HOME, ELSEWHERE = "198.51.100.7", "203.0.113.9"
MANY = 16  # more tries than one address has for one account


@pytest.fixture
def hashed(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """A list with one element per password that was hashed."""
    calls: list[str] = []
    for name in ("encode", "verify"):
        original: Callable[..., Any] = getattr(Argon2PasswordHasher, name)

        def counted(*given: Any, original: Callable[..., Any] = original) -> Any:
            calls.append("hashed")
            return original(*given)

        monkeypatch.setattr(Argon2PasswordHasher, name, counted)
    return calls


def attempt(word: str = "wrong", *, name: str = "noor", address: str = ELSEWHERE, client: Client | None = None) -> Any:
    return (client or Client()).post(
        reverse("sign-in"), {"username": name, "password": word}, headers={"X-Forwarded-For": address}
    )


def use_up_the_tries_of_strangers() -> None:
    """Fail to sign in as noor until unknown browsers are refused."""
    answers = [attempt(address="192.0.2.0").status_code for _ in range(MANY)]
    assert answers[-1] == 429


def test_after_thirteen_failed_tries_no_more_passwords_are_hashed(database: Any, hashed: list[str]) -> None:
    add_person("noor")
    answers = [attempt().status_code for _ in range(20)]
    assert answers == [200] * 13 + [429] * 7
    del hashed[:]
    refused = attempt(PASSWORD)
    assert refused.status_code == 429
    assert hashed == []
    assert 0 < int(refused["Retry-After"]) <= 120
    assert "There were too many failed attempts. Try again in" in refused.text
    assert "Your account is not locked" in refused.text


def test_an_unknown_name_has_the_same_limits_and_is_not_stored(database: Any, superuser: Any) -> None:
    add_person("noor")
    known, nobody = (
        [attempt(name=name, address=address).status_code for _ in range(MANY)]
        for name, address in (("noor", HOME), ("my-secret-passphrase", ELSEWHERE))
    )
    assert known == nobody
    assert known[-1] == 429
    kept = superuser.execute(
        "SELECT array_agg(l::text), (SELECT array_agg(f::text) FROM sign_in_failure f) FROM sign_in_limit l"
    )
    assert "my-secret" not in str(kept.fetchall())


def test_an_address_has_one_limit_for_all_names(database: Any) -> None:
    answers = [attempt(name=f"name-{number}").status_code for number in range(22)]
    assert answers == [200] * 20 + [429] * 2
    assert attempt(name="name-99", address=HOME).status_code == 200


def test_guesses_of_others_block_neither_a_known_browser_nor_another_address(database: Any) -> None:
    add_person("noor")
    known = Client()
    assert attempt(PASSWORD, address=HOME, client=known).status_code == 302
    known.post(reverse("sign-out"))
    use_up_the_tries_of_strangers()
    # This is the address that the guesses came from.
    answers = [attempt(word, address="192.0.2.0", client=known).status_code for word in ("wrong", "wrong", PASSWORD)]
    assert answers == [200, 200, 302]
    assert [attempt(word).status_code for word in ("wrong", "wrong", PASSWORD)] == [200, 200, 302]
    assert [attempt().status_code for _ in range(2)] == [200, 429]


def test_a_browser_is_known_for_one_account_only_and_a_forged_cookie_is_ignored(database: Any) -> None:
    add_person("noor")
    add_person("eve")
    eves = Client()
    attempt(PASSWORD, name="eve", client=eves)
    eves.post(reverse("sign-out"))
    forged = Client()
    forged.cookies["fencewatch_browser"] = "made-up:1tZ:signature"
    use_up_the_tries_of_strangers()
    for stranger, address in ((eves, HOME), (forged, ELSEWHERE)):
        assert [attempt(client=stranger, address=address).status_code for _ in range(4)] == [200, 200, 200, 429]
        assert attempt(name="eve", client=stranger).status_code == 200


def test_the_right_password_does_not_count_as_a_try(database: Any) -> None:
    add_person("noor")
    assert {attempt(PASSWORD).status_code for _ in range(25)} == {302}


def test_repeated_sign_ins_of_one_account_do_not_block_others(database: Any, hashed: list[str]) -> None:
    add_person("noor")
    add_person("eve")
    assert 429 in (attempt(PASSWORD).status_code for _ in range(60))
    del hashed[:]
    assert attempt(PASSWORD).status_code == 429
    assert hashed == []
    assert attempt(PASSWORD, name="eve").status_code == 302


def test_sixteen_simultaneous_tries_share_the_remaining_limit(database: Any, at_once: AtOnce) -> None:
    limits = [Limit(subject=(name,), tries=5, refill_every=timedelta(hours=1)) for name in ("a", "b")]
    assert sign_in_limits.take(limits)
    taken = at_once(*[partial(sign_in_limits.take, order) for order in (limits, limits[::-1])] * 8)
    assert taken.count(True) == 4
    assert 3500 < sign_in_limits.wait(limits) <= 3600


def test_of_sixteen_simultaneous_guesses_only_the_last_allowed_one_is_checked(
    database: Any, hashed: list[str], at_once: AtOnce
) -> None:
    add_person("noor")
    for _ in range(12):
        attempt()
    del hashed[:]
    answers = at_once(*[lambda: attempt().status_code] * 16)
    assert answers.count(200) == len(hashed) == 1
    assert set(answers) <= {200, 429, 503}


def test_a_try_that_one_limit_refuses_does_not_count_for_the_other(database: Any) -> None:
    spent, free = (Limit(subject=(name,), tries=1, refill_every=timedelta(hours=1)) for name in ("a", "b"))
    assert sign_in_limits.take([spent])
    assert not sign_in_limits.take([spent, free])
    assert sign_in_limits.take([free])


def test_tries_become_available_again_one_by_one_and_full_limits_are_deleted(database: Any, superuser: Any) -> None:
    limit = Limit(subject=("a",), tries=2, refill_every=timedelta(hours=1))
    assert [sign_in_limits.take([limit]) for _ in range(3)] == [True, True, False]
    superuser.execute("UPDATE sign_in_limit SET full_at = full_at - interval '1 hour'")
    assert sign_in_limits.wait([limit]) == 0
    assert [sign_in_limits.take([limit]) for _ in range(2)] == [True, False]
    superuser.execute("UPDATE sign_in_limit SET full_at = full_at - interval '2 hours'")
    assert sign_in_limits.take([Limit(subject=("b",), tries=2, refill_every=timedelta(hours=1))])
    assert superuser.execute("SELECT count(*) FROM sign_in_limit").fetchone() == (1,)


def test_while_too_many_passwords_wait_unknown_browsers_are_refused_and_known_ones_are_not(
    database: Any, hashed: list[str]
) -> None:
    add_person("noor")
    known = Client()
    attempt(PASSWORD, client=known)
    known.post(reverse("sign-out"))
    del hashed[:]
    for _ in range(sign_in.SLOTS):
        sign_in._slots[False].acquire()
    try:
        busy = [attempt(PASSWORD) for _ in range(5)]
        assert hashed == []
        assert attempt(PASSWORD, client=known).status_code == 302
    finally:
        sign_in._slots[False].release(sign_in.SLOTS)
    assert {answer.status_code for answer in busy} == {503}
    assert int(busy[0]["Retry-After"]) > 0
    assert "Try again in a few seconds." in busy[0].text
    assert attempt(PASSWORD).status_code == 302  # the refused requests did not count as tries


def test_only_one_password_is_hashed_at_a_time(database: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    person = add_person("noor")
    at_once, maximum = [0], [0]
    verify = Argon2PasswordHasher.verify

    def watched(self: Any, password: str, encoded: str) -> bool:
        at_once[0] += 1
        maximum[0] = max(maximum[0], at_once[0])
        threading.Event().wait(0.001)  # lets the other threads run
        at_once[0] -= 1
        return bool(verify(self, password, encoded))

    monkeypatch.setattr(Argon2PasswordHasher, "verify", watched)
    with ThreadPoolExecutor(8) as threads:
        assert all(threads.map(person.check_password, [PASSWORD] * 16))
    assert maximum == [1]


def test_failed_sign_ins_are_shown_to_the_person_once_and_to_auditors_of_all_tenants(
    tenants: tuple[str, str],
) -> None:
    add_person("noor", tenants[0])
    for _ in range(3):
        attempt()
    attempt(name="nobody at all")
    home = Client()
    attempt(PASSWORD, address=HOME, client=home)
    assert (
        "There were 3 failed attempts to sign in with your name since your last sign-in, the last on"
        in home.get(reverse("overview")).text
    )
    assert "failed attempts" not in home.get(reverse("overview")).text
    attempt()
    again = Client()
    attempt(PASSWORD, address=HOME, client=again)
    assert "There was 1 failed attempt to sign in with your name" in again.get(reverse("overview")).text

    everywhere = signed_in(add_person("olga", None, role="auditor")).get(reverse("audit")).text
    assert "Failed sign-ins" in everywhere
    assert "noor" in everywhere
    assert "Unknown names" in everywhere
    assert "nobody at all" not in everywhere
    of_one_tenant = signed_in(add_person("anna", tenants[0], role="auditor")).get(reverse("audit")).text
    assert "Failed sign-ins" not in of_one_tenant


def test_failed_sign_ins_are_counted_per_account_and_deleted_after_ninety_days(database: Any, superuser: Any) -> None:
    for number in range(12):
        attempt(name=f"name-{number}")
    assert superuser.execute("SELECT user_id, tries FROM sign_in_failure").fetchall() == [(sign_in_limits.NOBODY, 12)]
    superuser.execute("UPDATE sign_in_failure SET user_id = 7, last_at = last_at - interval '91 days'")
    attempt()
    assert superuser.execute("SELECT user_id, tries FROM sign_in_failure").fetchall() == [(sign_in_limits.NOBODY, 1)]


def test_commands_that_ask_for_a_password_have_their_own_limit(database: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    add_person("noor")
    use_up_the_tries_of_strangers()
    given = ["wrong"]
    monkeypatch.setattr("fencewatch.dashboard.management.commands.token.ask_secret", lambda prompt: given[0])
    with pytest.raises(CommandError, match="wrong name or password"):
        call_command("token", "list", "noor")
    given[0] = PASSWORD
    call_command("token", "list", "noor")
    given[0] = "wrong"
    for _ in range(2):
        with pytest.raises(CommandError, match="wrong name or password"):
            call_command("token", "list", "noor")
    with pytest.raises(CommandError, match=r"too many failed attempts\. Try again in"):
        call_command("token", "list", "noor")


@pytest.mark.parametrize(
    ("peer", "forwarded", "address"),
    [
        ("127.0.0.1", "198.51.100.7", "198.51.100.7"),
        ("127.0.0.1", "10.9.9.9, 198.51.100.7", "198.51.100.7"),  # the client itself has sent the first address
        ("127.0.0.1", "198.51.100.7, 127.0.0.1", "198.51.100.7"),
        ("203.0.113.9", "198.51.100.7", "203.0.113.9"),  # the peer is not one of our proxies
        ("", "198.51.100.7", "198.51.100.7"),  # the proxy uses a Unix socket
        ("127.0.0.1", "", "127.0.0.1"),
        ("127.0.0.1", "198.51.100.7, unknown", "127.0.0.1"),
        ("::1", "2001:db8:1:2::3", "2001:db8:1::/48"),
        ("::ffff:127.0.0.1", "::ffff:198.51.100.7", "198.51.100.7"),
    ],
)
def test_the_address_of_a_client_is_taken_only_from_our_own_proxies(peer: str, forwarded: str, address: str) -> None:
    request = HttpRequest()
    request.META = {"REMOTE_ADDR": peer, "HTTP_X_FORWARDED_FOR": forwarded}
    assert client_ip(request) == address


@override_settings(INSECURE_HTTP=False, SESSION_COOKIE_SECURE=True)
def test_scripts_and_other_hosts_cannot_read_the_cookie_of_a_known_browser(database: Any) -> None:
    add_person("noor")
    client = Client()
    attempt(PASSWORD, client=client)
    cookie = client.cookies["fencewatch_browser"]
    assert (cookie["httponly"], cookie["secure"], cookie["samesite"], cookie["path"]) == (True, True, "Lax", "/")
    assert (cookie["domain"], "noor" in cookie.value) == ("", False)
