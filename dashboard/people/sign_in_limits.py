"""Token buckets and failure counts for sign-in, kept in the database so that all web processes share them.

Failures stay out of the audit log: its entries are permanent, so any visitor could fill it. Instead, each account has
one row for all failures between two sign-ins, and old rows are deleted.
"""

import datetime
from collections.abc import Iterable
from dataclasses import dataclass

from django.db import transaction
from django.utils.crypto import salted_hmac

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row, fetch_value

KEPT_DAYS = 90  # after the last failure
NOBODY = 0  # the user id for names without an account

# An exhausted key is not counted as an affected row. Checking in the write keeps two requests from sharing a last token.
TAKE = """
INSERT INTO fencewatch.sign_in_limit AS kept (key, tries, back_every, full_at)
SELECT key, tries, back_every, clock_timestamp() + back_every
  FROM unnest(%s::bytea[], %s::int[], %s::interval[]) AS wanted (key, tries, back_every)
 ORDER BY key  -- two requests lock the same keys in the same order
    ON CONFLICT (key) DO UPDATE SET full_at = greatest(kept.full_at, clock_timestamp()) + kept.back_every
 WHERE kept.full_at <= clock_timestamp() + (kept.tries - 1) * kept.back_every
"""
WAIT = """
SELECT ceil(extract(epoch FROM max(full_at - (tries - 1) * back_every) - (SELECT clock_timestamp())))
  FROM fencewatch.sign_in_limit WHERE key = ANY (%s)
"""
FORGET = """
DELETE FROM fencewatch.sign_in_limit WHERE key IN (
    SELECT key FROM fencewatch.sign_in_limit
     WHERE full_at < (SELECT clock_timestamp()) ORDER BY full_at LIMIT 100 FOR UPDATE SKIP LOCKED)
"""


@dataclass(frozen=True, kw_only=True, slots=True)
class Limit:
    """A token bucket for `subject` that holds up to `tries` tokens and regains one every `refill_every`."""

    subject: tuple[str, ...]
    tries: int
    refill_every: datetime.timedelta

    @property
    def key(self) -> bytes:
        """The bucket's stored key. It is a keyed hash, because a mistyped username may really be a password."""
        subject = "\0".join(self.subject).encode(errors="replace")
        return salted_hmac("sign-in limit", subject, algorithm="sha256").digest()


def wait(limits: Iterable[Limit]) -> int:
    """Return the seconds until these rate limits allow an attempt. It takes no locks that could block other users."""
    return max(0, int(fetch_value(WAIT, [[limit.key for limit in limits]], using="accounts") or 0))


def take(limits: Iterable[Limit]) -> bool:
    """Take one token from every limit and return True. If any limit is exhausted, take none and return False."""
    keys, maximum, back = zip(*((limit.key, limit.tries, limit.refill_every) for limit in limits), strict=True)
    with transaction.atomic(using="accounts"):
        taken = execute(TAKE, [list(keys), list(maximum), list(back)], using="accounts") == len(keys)
        transaction.set_rollback(not taken, using="accounts")
    if taken:
        execute(FORGET, using="accounts")
    return taken


def refund(limits: Iterable[Limit]) -> None:
    """Put one token back into each of these token buckets."""
    sql = "UPDATE fencewatch.sign_in_limit SET full_at = full_at - back_every WHERE key = %s"
    for limit in limits:  # one statement each, so that no transaction locks two rows
        execute(sql, [limit.key], using="accounts")


@dataclass(frozen=True, slots=True)
class Failures:
    """The failed attempts on one account between two successful sign-ins."""

    user_id: int  # NOBODY for names without an account
    tries: int
    first_at: datetime.datetime
    last_at: datetime.datetime
    signed_in_at: datetime.datetime | None


def record_failure(*, user_id: int) -> None:
    """Count a failed attempt on this account, and delete expired counts."""
    sql = (
        "INSERT INTO fencewatch.sign_in_failure AS kept (user_id) VALUES (%s) ON CONFLICT (user_id)"
        " WHERE signed_in_at IS NULL DO UPDATE SET tries = kept.tries + 1, last_at = clock_timestamp()"
    )
    execute(sql, [user_id], using="accounts")
    sql = "DELETE FROM fencewatch.sign_in_failure WHERE last_at < (SELECT clock_timestamp()) - %s * interval '24 hours'"
    execute(sql, [KEPT_DAYS], using="accounts")


def failures_until_now(*, user_id: int) -> Failures | None:
    """Return the user's failed sign-in attempts since the last successful one, and start a new count."""
    sql = (
        "UPDATE fencewatch.sign_in_failure SET signed_in_at = clock_timestamp() WHERE user_id = %s AND"
        " signed_in_at IS NULL RETURNING user_id, tries, first_at, last_at, signed_in_at"
    )
    found = fetch_row(sql, [user_id], using="accounts")
    return Failures(*found) if found else None


def latest_failures(*, maximum: int) -> list[Failures]:
    """Return up to `maximum` failure counts across all accounts, newest first."""
    sql = (
        "SELECT user_id, tries, first_at, last_at, signed_in_at FROM fencewatch.sign_in_failure"
        " ORDER BY last_at DESC, failure_id DESC LIMIT %s"
    )
    return [Failures(*row) for row in fetch_all(sql, [maximum], using="accounts")]
