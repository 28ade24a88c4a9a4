"""The demo's generated audit log: three calendar months and the present one, sealed, signed and published.

The product's own functions write and seal the entries. Only their times are set back, by column defaults that exist for
one transaction. The entries' items never existed.
"""

import json
import random
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any
from uuid import UUID

import psycopg
from django.conf import settings

from fencewatch.dashboard.people.access import sign_context
from fencewatch.demo.company import PEOPLE, TENANTS
from fencewatch.version import __version__
from fencewatch.workitems.features.audit import checkpoints, publication
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.features.audit.signing_keys import read_key

MONTHS = 3
GENERATED = "Generated: "  # begins every reason
AMBER, BIRCH, CEDAR = (tenant.tenant_id for tenant in TENANTS)

type Step = tuple[datetime, Callable[[], object]]

# A seal takes only entries of ended transactions, so these claim the first transaction id.
_SET_BACK = """
ALTER TABLE fencewatch.audit_entry ALTER at SET DEFAULT current_setting('demo.at')::timestamptz,
    ALTER xid SET DEFAULT '3', ALTER db_role SET DEFAULT current_setting('demo.role');
ALTER TABLE fencewatch.audit_seal ALTER sealed_at SET DEFAULT current_setting('demo.at')::timestamptz"""
_SET_RIGHT = """
ALTER TABLE fencewatch.audit_entry ALTER at SET DEFAULT clock_timestamp(),
    ALTER xid SET DEFAULT pg_current_xact_id(), ALTER db_role SET DEFAULT session_user;
ALTER TABLE fencewatch.audit_seal ALTER sealed_at SET DEFAULT clock_timestamp()"""
_ENTER = """
SELECT fencewatch.enter(%(verb)s, %(outcome)s, %(because)s,
                        (SELECT tenant_digest FROM fencewatch.tenant WHERE tenant_id = %(tenant)s), %(item)s,
                        %(was)s, %(now)s, %(fence)s, %(fence_after)s, %(subject)s, %(why)s, %(proof)s, %(second)s)"""
# The verb, the item's state before and after, and some reasons.
_OPERATORS_DO = (
    ("revoke", "claimed", "queued", ("the worker’s host was replaced", "no progress for ten minutes")),
    ("reconcile", "unknown", "succeeded", ("the provider answers again", "timeouts during the provider’s maintenance")),
    ("redrive", "failed_terminal", "queued", ("the customer has corrected the account", "the rate limit was raised")),
    ("abandon", "failed_terminal", "failed_terminal", ("the order was cancelled", "support settled it by phone")),
)
_APPROVERS_DO = (
    ("approve", "quarantined", "queued", ("valid since the new schema was deployed",)),
    ("reject", "quarantined", "failed_terminal", ("sent by a test shop", "the producer has sent it again")),
)


def generate(superuser: psycopg.Connection[Any], *, now: datetime | None = None) -> None:
    """Write the history up to `now`, and leave each user with the roles of PEOPLE. Do nothing once anybody has a role.

    The tenants, the users and the context key must exist.
    """
    with superuser.transaction():
        clock, has_run = superuser.execute("SELECT now(), EXISTS (SELECT FROM fencewatch.membership)").fetchall()[0]
        if has_run:
            return
        superuser.execute(_SET_BACK)
        _Writer(superuser).write(until=(now or clock) - timedelta(minutes=10), month=Period.month_of(now or clock))
        superuser.execute(_SET_RIGHT)
    _publish(superuser)


class _Writer:
    def __init__(self, superuser: psycopg.Connection[Any]) -> None:
        self._run = superuser.execute
        self._pid = superuser.info.backend_pid
        self._users: dict[str, int] = dict(self._run("SELECT username, id FROM fencewatch.auth_user").fetchall())
        self._random = random.Random(57_721)

    def write(self, *, until: datetime, month: Period) -> None:
        """Run the story's steps in the order of time, and seal after each day's last."""
        months = [Period(month.first - back) for back in range(MONTHS, -1, -1)]
        story = [*self._rights(months), *self._review(months[0])]
        story += [step for one in months for step in (*self._routine(one), *self._exceptions(one))]
        steps = sorted((step for step in story if step[0] < until), key=lambda step: step[0])
        for (at, step), following in zip(steps, [*steps[1:], None], strict=True):
            self._set_clock(at)
            step()
            if following is None or following[0].date() != at.date():
                self._set_clock(at + timedelta(seconds=10))
                self._run("SELECT fencewatch.seal(5000)")

    def _rights(self, months: list[Period]) -> Iterator[Step]:
        """Yield the roles of PEOPLE, and rights that begin and end before the present month."""
        for place, person in enumerate(PEOPLE):
            for tenant in person.tenants or (None,):
                grant = partial(self._role, "add", person.username, tenant, person.role, "joins the team")
                yield months[0].since + timedelta(hours=7, minutes=place), grant
        for month, user, tenant, role, why in (
            (months[0], "anna", CEDAR, "approver", "stands in for petra"),
            (months[1], "vera", AMBER, "operator", "trains for on-call"),
            (months[2], "otto", CEDAR, "operator", "covers Cedar’s on-call"),
        ):
            yield self._on(month, 9), partial(self._role, "add", user, tenant, role, why)
            yield self._on(month, 20), partial(self._role, "remove", user, tenant, role, f"no longer {why}")
        for day, is_active, why in ((3, False, "on leave"), (17, True, "back from leave")):
            sql = "UPDATE fencewatch.auth_user SET is_active = %s WHERE username = 'vera'"
            yield self._on(months[2], day), partial(self._command, why, sql, is_active)
        for day, change, why in (
            (22, "give", "viewers help with a provider’s audit"),
            (25, "take", "the audit is over"),
        ):
            sql = f"SELECT fencewatch.{change}_right('viewer', 'reveal')"
            yield self._on(months[2], day), partial(self._command, why, sql)

    def _routine(self, month: Period) -> Iterator[Step]:
        actors: list[tuple[Any, Any]] = [(one, _OPERATORS_DO) for one in PEOPLE if one.role == "operator"] * 2
        actors += [(one, _APPROVERS_DO) for one in PEOPLE if one.role == "approver"]
        for day in range(2, (month.until - month.since).days + 1):
            for _ in range(self._random.randint(1, 4)):
                person, choices = self._random.choice(actors)
                verb, was, now, reasons = self._random.choice(choices)
                tenant = self._random.choice(person.tenants or (AMBER, BIRCH, CEDAR))
                why = self._random.choice(reasons)
                yield self._on(month, day), self._entry(person.username, tenant, verb, why, was=was, now=now)

    def _exceptions(self, month: Period) -> Iterator[Step]:
        """Yield each kind of exception that a review shows, apart from changes of rights."""
        twice = {"item": self._random.randbytes(32), "subject": {"of": "payment.payout", "effects": 2}}
        refused = {"outcome": "refused", "because": "not_permitted"}
        verdict = {"verdict": "happened", "against_system": True}
        lifted = {"effective_at": self._on(month, 27).isoformat()}
        entries = {
            2: self._entry("vera", AMBER, "redrive", "the customer is waiting", was="failed_terminal", **refused),
            5: self._entry("otto", BIRCH, "reveal", "the provider’s support desk asks for the id"),
            8: self._entry("anna", AMBER, "reveal", "the producer asks which field is wrong"),
            11: self._entry(None, BIRCH, "double_effect", "a late answer shows a second payout", **twice),
            12: self._entry("omar", BIRCH, "close_double", "the customer has returned the second payout", **twice),
            15: self._entry(
                *("otto", AMBER, "verdict", "the provider’s API finds no payout, but the money has left the account"),
                was="unknown",
                now="succeeded",
                subject=verdict,
                proof="the bank’s statement lists it",
                second=self._users["omar"],
            ),
            18: self._entry("otto", AMBER, "approve", "it looks harmless", was="quarantined", **refused),
            23: self._entry(
                *("petra", CEDAR, "approve", "the payload cannot be read here; the producer has confirmed it"),
                was="quarantined",
                now="queued",
                subject={"payload": "not read by Fencewatch"},
            ),
            24: self._entry("udo", BIRCH, "lift_legal_hold", "the dispute is settled", subject=lifted),
            26: self._entry("omar", CEDAR, "reveal", "a customer disputes this refund"),
        }
        return ((self._on(month, day), entry) for day, entry in entries.items())

    def _review(self, month: Period) -> Iterator[Step]:
        """Yield the sign-off of the oldest month. That of the next one is then overdue."""
        sql = (
            "SELECT fencewatch.sign_off(%(of)s, seal_id, chained,"
            " sha256(convert_to(fencewatch.review_figures(%(of)s)::text, 'UTF8')), %(why)s)"
            " FROM fencewatch.audit_seal ORDER BY seal_id DESC LIMIT 1"
        )
        note = f"{GENERATED}each exception has a ticket"
        yield self._on(Period(month.first + 1), 6), partial(self._as, "udo", sql, {"of": month.code, "why": note})

    def _on(self, month: Period, day: int) -> datetime:
        """Return a time in the working hours of this day."""
        return month.since + timedelta(days=day - 1, hours=self._random.uniform(8, 17))

    def _entry(self, user: str | None, tenant: str, verb: str, why: str, **more: Any) -> Callable[[], None]:
        fence = self._random.randint(1, 3) if "was" in more else None
        values = dict.fromkeys(("because", "was", "now", "second")) | {"outcome": "applied", "proof": ""}
        values |= {"verb": verb, "tenant": tenant, "item": self._random.randbytes(32), "why": GENERATED + why} | more
        fences = {"fence": fence, "fence_after": fence + 1 if fence and "now" in more else None}
        subject = json.dumps(more["subject"]) if "subject" in more else None
        return partial(self._as, user, _ENTER, values | fences | {"subject": subject})

    def _role(self, change: str, user: str, tenant: str | None, role: str, why: str) -> None:
        self._command(why, f"SELECT fencewatch.{change}_membership(%s, %s, %s)", self._users[user], tenant, role)

    def _command(self, why: str, sql: str, *arguments: object) -> None:
        self._set({"demo.role": "fencewatch_migrator", "fencewatch.os_user": "demo", "fencewatch.context": ""})
        self._set({"fencewatch.reason": GENERATED + why, "fencewatch.request_id": ""})
        self._run(sql.encode(), arguments)

    def _as(self, user: str | None, sql: str, values: dict[str, Any]) -> None:
        """Run a statement as the dashboard does for this user, or as a worker does."""
        context = request = ""
        if user:
            signed = {"sees_all": True, "tenants": (), "expires_at": 10**11, "backend_pid": self._pid}
            context = sign_context(key=settings.CONTEXT_KEY or b"", user_id=self._users[user], **signed)  # type: ignore[arg-type]
            request = str(UUID(bytes=self._random.randbytes(16), version=4))
        self._set({"demo.role": "fencewatch_web" if user else "fencewatch_worker", "fencewatch.os_user": ""})
        self._set({"fencewatch.context": context, "fencewatch.request_id": request})
        self._run(sql.encode(), values)

    def _set_clock(self, at: datetime) -> None:
        self._set({"demo.at": at.astimezone(UTC).isoformat(), "fencewatch.software_version": __version__})

    def _set(self, values: dict[str, str]) -> None:
        self._run("SELECT set_config(key, value, true) FROM json_each_text(%s)", [json.dumps(values)])


def _publish(superuser: psycopg.Connection[Any]) -> None:
    """Sign and publish each week's last seal, which covers all before it."""
    target, key = publication.target_at(settings.AUDIT_PUBLISH), read_key(Path(settings.AUDIT_KEY_FILE))
    weekly = "SELECT max(seal_id) FROM fencewatch.audit_seal GROUP BY date_trunc('week', sealed_at) ORDER BY 1"
    with superuser.transaction():
        for (number,) in superuser.execute(weekly).fetchall():
            seal = checkpoints.numbered(number)
            assert seal is not None  # just selected
            target.add(publication.name_of(seal), seal.note(key))
            superuser.execute(
                "INSERT INTO fencewatch.audit_publication (seal_id, published_at, note) VALUES (%s, %s, %s)",
                [number, seal.sealed_at + timedelta(minutes=1), seal.note(key)],
            )
