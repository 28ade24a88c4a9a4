"""The notifier, which reports waiting work and health problems to each channel once, with a reminder after a day.

The database records what was sent, so concurrent notifiers send no duplicates (notifier.sql). Delivery is at least
once: if the notifier crashes between sending and recording, the message is sent again.
"""

import json
from collections.abc import Callable, Sequence
from functools import cache

from django.db import connections

from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row
from fencewatch.workitems.features.alerting.notifications.channel_tenants import with_tenants
from fencewatch.workitems.features.alerting.notifications.channels import (
    ATTESTATION,
    BATCH,
    Channel,
    Sent,
    send,
)
from fencewatch.workitems.features.alerting.notifications.composing import ORDER
from fencewatch.workitems.features.alerting.notifications.descriptions import UNREACHABLE
from fencewatch.workitems.features.alerting.notifications.hand_overs import notify_assignees
from fencewatch.workitems.features.alerting.notifications.health import HealthProblem, problems_to_notify
from fencewatch.workitems.features.alerting.notifications.lines import (
    AlarmLine,
    AnyLine,
    BatchLine,
    ContradictionLine,
    DoubleLine,
    Line,
    ProblemLine,
    RuleLine,
)
from fencewatch.workitems.features.alerting.notifications.origin import read_origin
from fencewatch.workitems.features.alerting.notifications.plain_text import plain_cause
from fencewatch.workitems.features.alerting.notifications.rounds import close_round, open_round
from fencewatch.workitems.features.alerting.runbooks import for_waiting, runbook_url
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.queries.common.cause_labels import went_wrong
from fencewatch.workitems.queries.common.scope import CAP
from fencewatch.workitems.queries.work.double_effects import open_doubles
from fencewatch.workitems.states import LEGACY, RETRYING, State, Target, next_owner
from fencewatch.workitems.text.error_kinds import without_text

ANSWER_SECONDS = 10.0
_NO_OWNER = "On-call: this job type is not registered"


def notify(channels: Sequence[Channel], *, using: str = "keeper", sending: Callable[..., list[Sent]] = send) -> int:
    """Send each channel its due notifications, then announce hand-overs. Count the recipients that got a message.

    A failed delivery is recorded, and a later run retries it for that URL alone. Database errors propagate.
    """
    channels = with_tenants(channels, using=using)
    names = [channel.name for channel in channels]
    _, at = fetch_row("SELECT fencewatch.keep_channels(%s::text[]), clock_timestamp()", [names], using=using)
    unreachable, back = _unreachable_shards()

    @cache
    def waiting(tenants: tuple[bytes, ...]) -> list[AnyLine]:
        states = sorted(
            {state for channel in channels if channel.tenants == tenants for state in channel.subscriptions}
        )
        has_trouble = any(channel.trouble for channel in channels)
        wrong = problems_to_notify(tenants, using=using) if has_trouble else ()
        lines = (ProblemLine(name=one.job_type or one.kind, problem=one) for one in (*unreachable, *wrong))
        ended = ended_batches(tenants, using=using) if BATCH in states else []
        doubles = open_doubles(list(tenants) or None, using=using) if has_trouble else ()
        disputed = contradictions(tenants, using=using) if has_trouble else []
        found: list[AnyLine] = [
            *lines,
            *(DoubleLine(doubles=one) for one in doubles),
            *disputed,
            *(rule_changes(using=using) if has_trouble else ()),
            *(alarms(tenants, using=using) if has_trouble and is_mirror() else ()),
            *ended,
            *waiting_work(states, tenants),
        ]
        return _of_job_types_in(tenants, found, using=using)

    origin = read_origin(using=using)
    opened = [open_round(one, waiting(one.tenants), origin=origin, at=at, back=back, using=using) for one in channels]
    rounds = [one for one in opened if one]
    messages = [part.message for one in rounds for _, part in one.parts]
    results = iter(sending(messages) if messages else [])
    reached = sum(close_round(one, [next(results) for _ in one.parts], using=using) for one in rounds)
    return reached + notify_assignees(channels, using=using, sending=sending)


def _of_job_types_in(tenants: Sequence[bytes], lines: list[AnyLine], *, using: str) -> list[AnyLine]:
    """Leave out the lines about job types that users of these tenants (empty: all) do not see."""
    sql = "SELECT fencewatch.names_in_use('job_type', %s::bytea[])"
    (names,) = fetch_row(sql, [list(tenants) or None], using=using)
    return [line for line in lines if names is None or not line.job_type or line.job_type in names]


def _unreachable_shards() -> tuple[list[HealthProblem], list[str]]:
    """Return two lists: a health problem per unreachable shard, and the now solved problem kind per reachable one."""
    if not shards.is_sharded():
        return [], []
    results = shards.query_each(lambda: execute("SELECT", using="keeper"), seconds=ANSWER_SECONDS)
    # An unreachable shard cannot notify anybody, so the notifier of the first reachable shard reports it.
    told = results.missing if next(iter(results.found), None) == shards.current_shard() else {}
    return [HealthProblem(kind=UNREACHABLE + name, since=None) for name in told], [
        UNREACHABLE + name for name in results.found
    ]


def unreadable(*, using: str = "keeper") -> None:
    """Record that the file of notification channels is invalid. The dashboard then warns that nobody is notified."""
    execute("SELECT fencewatch.keep_channels(NULL)", using=using)


def waiting_work(states: Sequence[str], tenants: Sequence[bytes] = (), *, using: str = "keeper") -> list[Line]:
    """Return a notification line per state and job type for items waiting in `tenants` (empty: all), urgent first."""
    sql = "SELECT * FROM fencewatch.waiting_work(%s::text[], %s::bytea[])"
    rows = fetch_all(sql, [list(states), list(tenants) or None], using=using)
    lines = [
        Line(
            state=state,
            job_type=name,
            waiting=waiting,
            is_cut=is_cut,
            oldest_at=oldest_at,
            newest_at=newest_at,
            oldest=tuple(bytes(digest) for digest in oldest),
            causes=_causes(state, causes, target=target),
            owner=_owner(state, *owners, is_foreign=name == LEGACY or is_mirror()),
            checked_at=at,
            runbook=runbook
            or runbook_url(for_waiting(state, can_ask=target not in (Target.D, Target.F)), job_type=name),
        )
        for state, name, waiting, is_cut, oldest_at, newest_at, oldest, causes, target, runbook, *owners, at in rows
    ]
    return sorted(lines, key=lambda line: (ORDER.index(line.state), -line.waiting, line.job_type))


def ended_batches(tenants: Sequence[bytes] = (), *, using: str = "keeper") -> list[BatchLine]:
    """Return a notification line for each batch that ended or stopped within the last hour."""
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.ended_batches(%s::bytea[])", [list(tenants) or None])
        names = [column.name for column in cursor.description or ()]
        return [BatchLine(**dict(zip(names, row, strict=True))) for row in cursor.fetchall()]


def contradictions(tenants: Sequence[bytes] = (), *, using: str = "keeper") -> list[ContradictionLine]:
    """Return a notification line for each job type whose provider has contradicted itself within the last day."""
    sql = "SELECT job_type, items, newest_at, newest, owner FROM fencewatch.recent_contradictions(%s::bytea[])"
    return [
        ContradictionLine(job_type=name, items=items, newest_at=at, newest=tuple(map(bytes, newest)), owner=owner)
        for name, items, at, newest, owner in fetch_all(sql, [list(tenants) or None], using=using)
    ]


def rule_changes(*, using: str = "keeper") -> list[RuleLine]:
    """Return a notification line for each approval rule that was loosened lately, and for each request to do so."""
    return [RuleLine(*row) for row in fetch_all("SELECT * FROM fencewatch.recent_rule_changes()", using=using)]


def alarms(tenants: Sequence[bytes] = (), *, using: str = "keeper") -> list[AlarmLine]:
    """Return a notification line for each job type and kind of an attached table's open alarms."""
    sql = (
        "SELECT kind, job_type, count(*), sum(count(*)) OVER (PARTITION BY kind), max(at)"
        " FROM fencewatch.alarms(%s::bytea[], NULL, 'infinity', %s) GROUP BY 1, 2 ORDER BY 1, 2"
    )
    return [
        AlarmLine(kind=kind, job_type=name, items=items, is_cut=of_kind > CAP, newest_at=at)
        for kind, name, items, of_kind, at in fetch_all(sql, [list(tenants) or None, CAP + 1], using=using)
    ]


def _causes(state: str, stored: str | None, *, target: str | None) -> tuple[tuple[str, int], ...]:
    """Convert the JSON list of reasons why items wait in `state` into (description, item count) pairs."""
    return tuple(
        (plain_cause(went_wrong(state, without_text(code), fault, target=target or "")), count)
        for code, fault, count in json.loads(stored or "[]")
    )


def _owner(
    state: str, owner: str | None, producer_team: str | None, system_owner: str | None, *, is_foreign: bool = False
) -> str:
    if owner is None or producer_team is None or system_owner is None:
        return _NO_OWNER
    if state == "stalled":
        return "On-call" if is_mirror() else "On-call: a worker does not make progress"
    if state == RETRYING:
        return "On-call"
    if state == "second_person":
        return "Another user with this permission"
    if state == "first_run":
        return f"{producer_team} (producer team)"
    if state in ("key_record", ATTESTATION):
        return owner
    return next_owner(
        State(state), owner=owner, producer_team=producer_team, system_owner=system_owner, is_foreign=is_foreign
    )
