"""A user's second factor: check a code, set it up, renew its recovery codes, remove it.

Codes are counted and used up only on the shard `main` (features/accounts/second_factor.sql), so none is accepted without it.
"""

import contextlib
import datetime
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from django.conf import settings
from django.db import InterfaceError, OperationalError
from django.views.decorators.debug import sensitive_variables

from fencewatch.dashboard.people import sign_in_limits, totp
from fencewatch.dashboard.people.sign_in_limits import Limit
from fencewatch.dashboard.people.signed_calls import signed_call
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.queries.common.rows import duration_in_words

SECONDS = 5
WRONG = "Wrong code. Enter the 6 digits that your app shows now, or an unused recovery code."
USED = "This code was already used. Wait for the next one."
UNREADABLE = "Your app's codes cannot be checked, because the dashboard's secret key changed. Use a recovery code."
AWAY = "The database with the accounts does not answer. Try again when it is back."


class Refused(FencewatchError):
    """A code was not accepted, or a second factor not changed. `seconds` is the time to wait, if any."""

    def __init__(self, message: str, *, status: int = 422, seconds: int = 0) -> None:
        super().__init__(message)
        self.status, self.seconds = status, seconds


@dataclass(frozen=True, slots=True)
class Factor:
    """A user's second factor."""

    user_id: int
    sealed_seed: bytes = field(repr=False)
    created_at: datetime.datetime
    codes_left: int

    @property
    def is_readable(self) -> bool:
        """False once SECRET_KEY has changed. Only recovery codes work then."""
        return totp.unseal(self.sealed_seed, self.user_id) is not None


def factor_of(user_id: int) -> Factor | None:
    """Return the user's second factor as the current shard knows it, or None."""
    found = fetch_all("SELECT * FROM fencewatch.second_factor_of(%s)", [user_id], using="accounts")
    return Factor(user_id, *found[0]) if found else None


def is_required(user_id: int) -> bool:
    """Return whether one of the user's roles requires a second factor."""
    roles = settings.SECOND_FACTOR_ROLES
    return bool(roles and fetch_value("SELECT fencewatch.has_any_role(%s, %s)", [user_id, roles], using="accounts"))


def is_missing(user_id: int) -> bool:
    """Return whether the user lacks a second factor that one of their roles requires."""
    sql = "SELECT fencewatch.has_any_role(%(id)s, %(roles)s) AND NOT EXISTS (SELECT FROM fencewatch.second_factor_of(%(id)s))"
    roles = settings.SECOND_FACTOR_ROLES
    return bool(roles and fetch_value(sql, {"id": user_id, "roles": roles}, using="accounts"))


@contextlib.contextmanager
def on_main() -> Iterator[None]:
    """Run the block on the shard `main`. Raise Refused if that shard does not answer."""
    if not shards.is_sharded():
        yield
        return
    if metadata_sync.survey(role="accounts", seconds=SECONDS, among=[shards.MAIN], with_news=False)[1]:
        raise Refused(AWAY, status=503, seconds=SECONDS)
    try:
        with shards.watched(shards.MAIN):
            yield
    except OperationalError, InterfaceError:
        raise Refused(AWAY, status=503, seconds=SECONDS) from None


@sensitive_variables()
def use_code(user_id: int, typed: str, *, is_known_browser: bool = False) -> int | None:
    """Check a code and use it up. For a recovery code, return how many are left. Raises: Refused."""
    code = totp.normalised(typed)
    with on_main():
        factor = factor_of(user_id)
        if factor is None:
            raise Refused("Your second factor was removed. Sign in again.")
        if totp.is_app_code(code) and not factor.is_readable:
            raise Refused(UNREADABLE)
        limit = _take_try(factor, is_app_code=totp.is_app_code(code), is_known_browser=is_known_browser)
        try:
            codes_left = _use(factor, code)
        except Refused:
            sign_in_limits.record_failure(user_id=user_id)
            raise
        sign_in_limits.refund([limit])
    if codes_left is not None:
        metadata_sync.sync(role="accounts", seconds=SECONDS)  # so that a failover of main does not bring the code back
    return codes_left


def _take_try(factor: Factor, *, is_app_code: bool, is_known_browser: bool) -> Limit:
    """Count a guess against the account, wherever it comes from. Raise Refused if none is left.

    Somebody who has only the password cannot lock the owner out: all browsers that have signed in share a second
    allowance. Recovery codes are too long to guess, and have their own.
    """
    limits = [
        Limit(
            subject=("app code" if is_app_code else "recovery code", who, factor.sealed_seed.hex()),
            tries=10,
            refill_every=datetime.timedelta(minutes=60 if is_app_code else 1),
        )
        for who in (("known", "any") if is_known_browser else ("any",))
    ]
    if taken := next((limit for limit in limits if sign_in_limits.take([limit])), None):
        return taken
    wait = max(1, min(sign_in_limits.wait([limit]) for limit in limits))
    advice = (
        f"Try again in {duration_in_words(wait if wait < 60 else wait + 59)}{', or use a recovery code' * is_app_code}."
    )
    raise Refused(f"There were too many wrong codes. {advice}", status=429, seconds=wait)


@sensitive_variables()
def _use(factor: Factor, code: str) -> int | None:
    if not totp.is_app_code(code):
        given = [factor.user_id, totp.recovery_hash(code, factor.user_id)]
        codes_left: int | None = fetch_value("SELECT fencewatch.use_recovery_code(%s, %s)", given, using="accounts")
        if codes_left is None:
            raise Refused(WRONG)
        return codes_left
    seed = totp.unseal(factor.sealed_seed, factor.user_id)
    step = totp.step_of(seed, code) if seed else None
    if step is None:
        raise Refused(WRONG)
    sql = "SELECT fencewatch.use_time_step(%s, %s, %s)"
    if not fetch_value(sql, [factor.user_id, factor.sealed_seed, step], using="accounts"):
        raise Refused(USED)
    return None


@sensitive_variables()
def switch_on(user_id: int, sealed_seed: bytes, typed: str) -> list[str]:
    """Make this seed the user's second factor, in place of any other, and return new recovery codes.

    `typed` is a code of the seed, which is used up. Like the two functions below, call it inside the user's writable
    `operator_context` on `main`. Raises: Refused.
    """
    seed = totp.unseal(sealed_seed, user_id)
    step = totp.step_of(seed, totp.normalised(typed)) if seed else None
    if step is None:
        raise Refused("Wrong code. Enter the 6 digits that your app shows now. If it fails again, check your clock.")
    return _change(user_id, "second_factor_on", totp.new_recovery_codes(), seed=sealed_seed, step=step)


def renew_recovery_codes(user_id: int) -> list[str]:
    """Replace all of the user's recovery codes, and return the new ones. Raises: Refused."""
    return _change(user_id, "recovery_codes_renew", totp.new_recovery_codes())


def switch_off(user_id: int) -> None:
    """Remove the user's second factor. Raises: Refused."""
    if is_required(user_id):
        raise Refused("Your role requires a second factor. You can replace it, but not switch it off.", status=403)
    _change(user_id, "second_factor_off", [])


@sensitive_variables()
def _change(user_id: int, verb: str, codes: list[str], **more: Any) -> list[str]:
    factor, hashes = factor_of(user_id), [totp.recovery_hash(code, user_id) for code in codes]
    request = {"verb": verb, "was": factor and factor.sealed_seed, "hashes": hashes, **more}
    if not signed_call("change_second_factor", request, user_id=user_id)[0]:
        raise Refused("Your second factor changed meanwhile, so nothing was done. Check it again.", status=409)
    return codes
