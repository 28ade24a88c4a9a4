"""Rate-limited password authentication, for the sign-in page and for commands.

An attacker must not be able to lock out an account's owner. So each attempt uses the first allowance with tries left:
- A browser in which the user has signed in before has its own allowance.
- Each IP address has a few attempts per account, so that a new computer works during an attack.
- All other unknown browsers share one allowance per account.

An unknown browser's attempt also counts against its IP address's limit for all accounts.
A correct password refunds the attempt. Successful sign-ins have their own limit, because they also cost CPU to hash.
To prevent account enumeration, an unknown username is counted like a real one and takes as long to check.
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

from fencewatch.dashboard.people import identities, second_factor, sign_in_limits
from fencewatch.dashboard.people.prompts import ask_secret
from fencewatch.dashboard.people.sign_in_limits import Limit
from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.queries.common.reading import columns_of
from fencewatch.workitems.queries.common.rows import duration_in_words

COMMAND_LINE = "the command line"  # replaces the IP address for commands
BROWSER_SECONDS = 365 * 24 * 60 * 60
SLOTS = 3  # concurrent sign-ins per process; each occupies a thread, and only one hashes at a time
BUSY_SECONDS = 5

# Known browsers have their own slots, so that a flood of guesses cannot block them.
_slots = {known: threading.BoundedSemaphore(SLOTS) for known in (True, False)}


class RetryLater(FencewatchError):
    """The password was not checked. Wait, then try again."""

    def __init__(self, message: str, *, status: int, seconds: int) -> None:
        super().__init__(message)
        self.status, self.seconds = status, seconds


class LimitedTries(ModelBackend):
    """An authentication backend with rate limits. It raises RetryLater without checking the password when one is hit."""

    @sensitive_variables("username", "password")
    def authenticate(
        self, request: HttpRequest | None, username: str | None = None, password: str | None = None, **kwargs: Any
    ) -> Any:
        """Return the user with these credentials, or None."""
        if username is None or password is None or not settings.PASSWORDS:
            return None
        browser = _known_browser(request, username)
        allowances = _allowances(username, browser=browser, address=client_ip(request))
        often = [Limit(subject=("right", username), tries=30, refill_every=timedelta(seconds=10))]
        if wait := max(sign_in_limits.wait(often), min(sign_in_limits.wait(allowance) for allowance in allowances)):
            raise _too_many(wait)
        with _slot(known=bool(browser)):
            taken = next((allowance for allowance in allowances if sign_in_limits.take(allowance)), None)
            if taken is None:  # a concurrent request took the last token
                raise _too_many(1)
            user = self.check(username, password)
        if user is not None and identities.is_linked(user.pk):  # a password would outlast removal at the provider
            user = None
        if user is None:
            found = get_user_model().objects.filter(username=username).values_list("pk", flat=True).first()
            sign_in_limits.record_failure(user_id=found or sign_in_limits.NOBODY)
        else:
            sign_in_limits.refund(taken)
            sign_in_limits.take(often)
        return user

    @sensitive_variables("username", "password")
    def check(self, username: str, password: str) -> Any:
        """Verify the password and return the user, or None. Unknown names take as long as known ones."""
        try:
            return super().authenticate(None, username=username, password=password)
        except DatabaseError as error:
            # The password was correct and Django tried to upgrade its hash, but only main accepts that write.
            if getattr(error.__cause__, "sqlstate", None) != "FW020":
                raise
            return get_user_model().objects.filter(username=username, is_active=True).first()

    def get_user(self, user_id: int) -> Any:
        """Return the user with this id, or None if inactive or deleted. It avoids the ORM for speed."""
        model = get_user_model()
        sql = f"SELECT i.sessions_ended_at, {columns_of(model)} FROM auth_user i WHERE i.id = %s AND i.is_active"  # noqa: S608
        if (row := fetch_row(sql, [user_id], using="accounts")) is None:
            return None
        user: Any = model.from_db("accounts", [field.attname for field in model._meta.concrete_fields], row[1:])
        user.sessions_ended_at = row[0]  # for user_sessions.why_ended
        return user


@sensitive_variables("password")
def by_password(*, username: str, password: str) -> Any:
    """Authenticate the user of a command, and ask for a code if they have a second factor. Raises: CommandError."""
    if not getattr(settings, "PASSWORDS", True):
        raise CommandError("passwords are switched off. Create a token on your account page, and use that.")
    try:
        user = authenticate(username=username, password=password)
    except RetryLater as error:
        raise CommandError(str(error)) from None
    if user is None or user.pk is None:
        raise CommandError("wrong name or password, or the account is closed.")
    if second_factor.factor_of(user.pk):
        try:
            second_factor.use_code(user.pk, ask_secret("Code from your app, or a recovery code: "))
        except second_factor.Refused as error:
            raise CommandError(str(error)) from None
    elif second_factor.is_required(user.pk):
        raise CommandError("your role requires a second factor. Sign in to the dashboard and set one up.")
    return user


def remember_browser(response: HttpResponse, *, username: str) -> None:
    """Set the cookie that gives this browser its own sign-in allowance. The cookie grants nothing else."""
    response.set_signed_cookie(
        settings.BROWSER_COOKIE_NAME,
        secrets.token_urlsafe(16),
        salt=_salt(username),
        max_age=BROWSER_SECONDS,
        secure=settings.SESSION_COOKIE_SECURE,
        httponly=True,
        samesite="Lax",
    )


def is_known_browser(request: HttpRequest, username: str) -> bool:
    """Return whether this user has signed in with this browser before."""
    return bool(_known_browser(request, username))


def _known_browser(request: HttpRequest | None, username: str) -> str:
    """Return the browser's id if this user has signed in with it before, otherwise ""."""
    if request is None:
        return ""
    name, salt = settings.BROWSER_COOKIE_NAME, _salt(username)
    return request.get_signed_cookie(name, default="", salt=salt, max_age=BROWSER_SECONDS) or ""


def _salt(username: str) -> str:
    return f"browser of {username}"  # so the cookie is valid only for this account


def client_ip(request: HttpRequest | None) -> str:
    """Return the client's IP address; for IPv6 its /48 network, since one customer controls all of that.

    X-Forwarded-For is read from the right, and only as far as trusted proxies wrote it.
    """
    if request is None:
        return COMMAND_LINE
    hops = [*request.headers.get("X-Forwarded-For", "").split(","), request.META.get("REMOTE_ADDR", "")]
    nearest = ""
    for hop in reversed([hop.strip() for hop in hops if hop.strip()]):  # a proxy on a Unix socket has no IP
        try:
            address = ip_address(hop)
        except ValueError:
            break
        address = getattr(address, "ipv4_mapped", None) or address
        nearest = str(address if address.version == 4 else ip_network((int(address), 48), strict=False))
        if not any(address in network for network in options.PROXIES):
            break
    return nearest


def _allowances(username: str, *, browser: str, address: str) -> list[list[Limit]]:
    """Return the sets of rate limits that a sign-in attempt may use, in order. It must pass all limits of one set."""
    everywhere = Limit(subject=("address", address), tries=20, refill_every=timedelta(seconds=30))
    allowances = [
        [Limit(subject=("first", address, username), tries=3, refill_every=timedelta(hours=1)), everywhere],
        [Limit(subject=("account", username), tries=10, refill_every=timedelta(minutes=2)), everywhere],
    ]
    if browser:
        allowances.insert(0, [Limit(subject=("browser", browser), tries=10, refill_every=timedelta(minutes=1))])
    return allowances


def _too_many(wait: int) -> RetryLater:
    duration = duration_in_words(wait if wait < 60 else wait + 59)  # rounded up to whole minutes
    return RetryLater(f"There were too many failed attempts. Try again in {duration}.", status=429, seconds=wait)


@contextmanager
def _slot(*, known: bool) -> Iterator[None]:
    """Limit how many sign-in attempts hash a password at the same time. Raise RetryLater if the limit is reached.

    `known` means that the user has signed in with this browser before. Such attempts have a separate limit.
    """
    if not _slots[known].acquire(blocking=False):
        raise RetryLater(
            "Too many users are signing in now. Try again in a few seconds.", status=503, seconds=BUSY_SECONDS
        )
    try:
        yield
    finally:
        _slots[known].release()
