"""Limits how often passwords can be tried, on the sign-in page and by commands.

Guesses of strangers must not lock an account's owner out. There are three ways to get a try:

- A browser that this person used before has its own tries.
- Every address has some first tries for each account, so that people can use a new computer while others guess.
- After that, all unknown browsers share some tries for each account.

An unknown browser also uses one of the tries that its address has for all accounts. After the right password, the try
is given back. Successful sign-ins have their own limit, because each of them uses the processor as much as a guess.
Unknown names count and take the same time, so that nobody can find out which accounts exist.
"""

import secrets
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from ipaddress import ip_address, ip_network
from typing import Any

from django.conf import settings
from django.contrib.auth import authenticate, get_user_model
from django.contrib.auth.backends import ModelBackend
from django.core.management.base import CommandError
from django.db import DatabaseError
from django.http import HttpRequest, HttpResponse
from django.views.decorators.debug import sensitive_variables

from fencewatch.dashboard.people import sign_in_limits
from fencewatch.dashboard.people.sign_in_limits import Limit
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.queries.overview import spell
from fencewatch.workitems.queries.reading import select

COMMAND_LINE = "the command line"  # instead of an address, for commands
BROWSER_SECONDS = 365 * 24 * 60 * 60
SLOTS = 3  # in each process: one password is hashed while the others wait, and each occupies a thread
BUSY_SECONDS = 5

# Known browsers have their own slots, so that many strangers cannot block them.
_slots = {known: threading.BoundedSemaphore(SLOTS) for known in (True, False)}


class NotNow(FencewatchError):
    """The password was not checked. Wait, then try again."""

    def __init__(self, message: str, *, status: int, seconds: int) -> None:
        super().__init__(message)
        self.status, self.seconds = status, seconds


class LimitedTries(ModelBackend):
    """Checks a password only if there is a try left. Raises: NotNow."""

    @sensitive_variables("username", "password")
    def authenticate(
        self, request: HttpRequest | None, username: str | None = None, password: str | None = None, **kwargs: Any
    ) -> Any:
        """The user with this name and password, or None."""
        if username is None or password is None:
            return None
        browser = _known_browser(request, username)
        ways = _ways(username, browser=browser, address=address_of(request))
        often = [Limit(whose=("right", username), tries=30, back_every=timedelta(seconds=10))]
        if wait := max(sign_in_limits.wait(often), min(sign_in_limits.wait(way) for way in ways)):
            raise _too_many(wait)
        with _slot(known=bool(browser)):
            taken = next((way for way in ways if sign_in_limits.take(way)), None)
            if taken is None:  # another request took the last try
                raise _too_many(1)
            user = self.check(username, password)
        if user is None:
            found = get_user_model().objects.filter(username=username).values_list("pk", flat=True).first()
            sign_in_limits.note_failure(user_id=found or sign_in_limits.NOBODY)
        else:
            sign_in_limits.give_back(taken)
            sign_in_limits.take(often)
        return user

    @sensitive_variables("username", "password")
    def check(self, username: str, password: str) -> Any:
        """The user with this name and password, or None. Unknown names take as long as known ones."""
        try:
            return super().authenticate(None, username=username, password=password)
        except DatabaseError as error:
            # The password was right, and Django wanted to store a stronger hash. Only the database main takes that.
            if getattr(error.__cause__, "sqlstate", None) != "FW020":
                raise
            return get_user_model().objects.filter(username=username, is_active=True).first()

    def get_user(self, user_id: int) -> Any:
        """The user of a session or token; see sessions.py. None: the account is closed or deleted."""
        return next(iter(select(get_user_model(), "WHERE i.id = %(id)s AND i.is_active", {"id": user_id})), None)


def by_password(*, username: str, password: str) -> Any:
    """The user with this name and password, for a command. Raises: CommandError."""
    try:
        user = authenticate(username=username, password=password)
    except NotNow as error:
        raise CommandError(str(error)) from None
    if user is None or user.pk is None:
        raise CommandError("wrong name or password, or the account is closed.")
    return user


def remember_browser(response: HttpResponse, *, username: str) -> None:
    """Give this browser its own tries from now on. The cookie has no other use."""
    response.set_signed_cookie(
        settings.BROWSER_COOKIE_NAME,
        secrets.token_urlsafe(16),
        salt=_salt(username),
        max_age=BROWSER_SECONDS,
        secure=settings.SESSION_COOKIE_SECURE,
        httponly=True,
        samesite="Lax",
    )


def _known_browser(request: HttpRequest | None, username: str) -> str:
    """The id of the browser if this person signed in with it before; else empty."""
    if request is None:
        return ""
    name, salt = settings.BROWSER_COOKIE_NAME, _salt(username)
    return request.get_signed_cookie(name, default="", salt=salt, max_age=BROWSER_SECONDS) or ""


def _salt(username: str) -> str:
    return f"browser of {username}"  # so the cookie is valid only for this account


def address_of(request: HttpRequest | None) -> str:
    """The address that a request comes from. Of IPv6, only the first 48 bits, because one customer has all the others.

    X-Forwarded-For is read from its end, and only the part that our own proxies wrote.
    """
    if request is None:
        return COMMAND_LINE
    hops = [*request.headers.get("X-Forwarded-For", "").split(","), request.META.get("REMOTE_ADDR", "")]
    nearest = ""
    for hop in reversed([hop.strip() for hop in hops if hop.strip()]):  # a proxy at a socket has no address
        try:
            address = ip_address(hop)
        except ValueError:
            break
        address = getattr(address, "ipv4_mapped", None) or address
        nearest = str(address if address.version == 4 else ip_network((int(address), 48), strict=False))
        if not any(address in network for network in settings.PROXIES):
            break
    return nearest


def _ways(username: str, *, browser: str, address: str) -> list[list[Limit]]:
    """The ways to get a try, each with its limits. The first way with a try left is used."""
    everywhere = Limit(whose=("address", address), tries=20, back_every=timedelta(seconds=30))
    ways = [
        [Limit(whose=("first", address, username), tries=3, back_every=timedelta(hours=1)), everywhere],
        [Limit(whose=("account", username), tries=10, back_every=timedelta(minutes=2)), everywhere],
    ]
    if browser:
        ways.insert(0, [Limit(whose=("browser", browser), tries=10, back_every=timedelta(minutes=1))])
    return ways


def _too_many(wait: int) -> NotNow:
    duration = spell(wait if wait < 60 else wait + 59)  # rounded up to whole minutes
    return NotNow(f"There were too many failed tries. Try again in {duration}.", status=429, seconds=wait)


@contextmanager
def _slot(*, known: bool) -> Iterator[None]:
    """Wait while another password is hashed, unless too many wait already."""
    if not _slots[known].acquire(blocking=False):
        raise NotNow(
            "Too many people are signing in now. Try again in a few seconds.", status=503, seconds=BUSY_SECONDS
        )
    try:
        yield
    finally:
        _slots[known].release()
