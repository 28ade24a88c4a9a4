"""One round of a channel: lease it, work out the messages for each of its URLs, and record how they went."""

import json
import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from fencewatch.workitems.db.statements import execute, fetch_all, fetch_row
from fencewatch.workitems.features.alerting.notifications.backlog import Backlog, Key, backlogs_of, first_backlogs
from fencewatch.workitems.features.alerting.notifications.channels import PROBLEM, Channel, Sent
from fencewatch.workitems.features.alerting.notifications.composing import Part, parts_for
from fencewatch.workitems.features.alerting.notifications.descriptions import EVERYWHERE, SUSPENDED, UNREACHABLE
from fencewatch.workitems.features.alerting.notifications.lines import AnyLine, Line, ProblemLine
from fencewatch.workitems.features.alerting.notifications.origin import Origin

log = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class Round:
    """A leased channel, with what is to be sent."""

    channel: Channel
    fence: int
    news: list[AnyLine]
    backlogs: dict[str, Backlog]  # by the URL's digest
    parts: list[tuple[Backlog, Part]]


@dataclass(frozen=True, kw_only=True)
class _Present:
    """The present problems of a channel, whether they are news or not."""

    lines: Mapping[Key, AnyLine]
    told: set[Key]  # those that have ended stay here for the quiet time
    solved: Sequence[str]  # the problems of all work that are known to be absent
    is_suspended: bool

    def owed_by(self, backlog: Backlog) -> list[AnyLine]:
        """Return a backlog's lines as they read now."""
        owed = backlog.owed
        found = [replace(line, is_reminder=owed[key]) for key, line in self.lines.items() if key in owed]
        if self.is_suspended:
            return [line for line in found if line.key == (SUSPENDED, PROBLEM)]
        over = [name for name in self.solved if (name, PROBLEM) in owed and self.is_over((name, PROBLEM))]
        return [*found, *(ProblemLine(name=name, problem=None) for name in over)]

    def is_over(self, key: Key) -> bool:
        """Return True if a line has ended, and is not just hidden by a larger problem or a capped count."""
        name, state = key
        if self.is_suspended or key in self.lines or key in self.told:
            return False
        if state != PROBLEM:
            return not any(isinstance(one, Line) and one.state == state and one.is_cut for one in self.lines.values())
        return name in self.solved if name.startswith(UNREACHABLE) else _is_well(self.lines)


def open_round(
    channel: Channel, waiting: Sequence[AnyLine], *, origin: Origin, at: datetime, back: Sequence[str], using: str
) -> Round | None:
    """Lease the channel if it has news, a retry is due, or its URLs have changed. Otherwise return None.

    `waiting` was read after `at`. `back` has the problem's kind for each shard that answers.
    """
    lines = {line.key: line for line in waiting if channel.covers(state=line.key[1], job_type=line.job_type)}
    solved = [*(EVERYWHERE if channel.trouble and _is_well(lines) else ()), *back]
    facts = json.dumps([line.facts for line in lines.values()])
    sql = "SELECT * FROM fencewatch.open_notice(%s, %s::jsonb, %s, %s, %s, %s::text[])"
    rows = fetch_all(sql, [channel.name, facts, at, channel.remind_hours, channel.quiet_minutes, solved], using=using)
    due = {(name, state): is_reminder for _, name, state, is_reminder in rows}

    sql = "SELECT * FROM fencewatch.notice_backlog(%s)"
    fence, tried_at, all_failed, failure, stored, keys, is_suspended = fetch_row(sql, [channel.name], using=using)
    told = {(name, state) for name, state in keys} - due.keys()
    present = _Present(lines=lines, told=told, solved=solved, is_suspended=is_suspended)
    if known := json.loads(stored or "{}"):
        backlogs = backlogs_of(channel, known, told=told, failure=failure, now=at.timestamp())
    else:
        backlogs = first_backlogs(channel, lost=set() if all_failed else told, failure=failure)
    for backlog in backlogs.values():
        backlog.owed |= {key: is_reminder and backlog.owed.get(key, True) for key, is_reminder in due.items()}
    parts = [
        (backlogs[digest], part)
        for digest, url in channel.urls_by_digest.items()
        for part in _plan(replace(channel, urls=(url,)), backlogs[digest], present, origin)
    ]

    if rows:
        fence = rows[0][0]
    else:
        is_due = any(tried_at is None or tried_at + backlog.pause <= at for backlog, _ in parts)
        is_edited = backlogs.keys() != known.keys() or _failure(backlogs) != failure
        if not is_due and not is_edited:
            return None
        (fence,) = fetch_row("SELECT fencewatch.open_backlog(%s, %s, %s)", [channel.name, fence, at], using=using)
    news = [lines.get(key) or ProblemLine(name=key[0], problem=None) for key in due]
    return Round(channel=channel, fence=fence, news=news, backlogs=backlogs, parts=parts) if fence else None


def close_round(taken: Round, results: Sequence[Sent], *, using: str) -> bool:
    """Record the result of each part, and end the lease. Return True if any message was delivered."""
    for backlog in taken.backlogs.values():
        if own := [(part, sent) for (of, part), sent in zip(taken.parts, results, strict=True) if of is backlog]:
            _record(backlog, own)
    failure, got_through = _failure(taken.backlogs), any(sent.took for sent in results)
    if any(sent.failures for sent in results):
        log.warning("notifications to %s did not reach every URL (%s)", taken.channel.name, failure)
    news = json.dumps([line.facts for line in taken.news])
    urls = json.dumps({digest: backlog.as_json() for digest, backlog in taken.backlogs.items()})
    values = [taken.channel.name, taken.fence, got_through, failure, news, urls]
    execute("SELECT fencewatch.close_backlog(%s, %s, %s, %s, %s::jsonb, %s::jsonb)", values, using=using)
    return got_through


def _is_well(lines: Mapping[Key, AnyLine]) -> bool:
    """Return False while one problem affects all work. It is then not known whether the others are solved."""
    return not any(state == PROBLEM and name in EVERYWHERE for name, state in lines)


def _plan(to: Channel, backlog: Backlog, present: _Present, origin: Origin) -> list[Part]:
    """Return the messages for one URL, and drop from its backlog what has ended and needs no message."""
    over = {key for key in backlog.incidents if present.is_over(key)}
    parts = parts_for(to, present.owed_by(backlog), over=over, lasting=backlog.incidents - over, origin=origin)
    needed = {key for part in parts for key in part.keys}
    backlog.owed = {key: one for key, one in backlog.owed.items() if key in needed or not present.is_over(key)}
    return parts


def _record(backlog: Backlog, results: Sequence[tuple[Part, Sent]]) -> None:
    for part, sent in results:
        if part.message.incident and not part.message.is_solved:
            backlog.incidents |= part.keys  # also after a failure, since only the answer may have been lost
        elif sent.took:
            backlog.incidents -= part.keys
        if sent.took:
            backlog.owed = {key: one for key, one in backlog.owed.items() if key not in part.keys}
    backlog.failures = 0 if any(sent.took for _, sent in results) else min(backlog.failures + 1, 10)
    backlog.failure = next((sent.failure for _, sent in results if sent.failure), None)


def _failure(backlogs: Mapping[str, Backlog]) -> str | None:
    """Return the kinds of failure of the URLs that the file lists, in one line."""
    kinds = sorted(one.failure for one in backlogs.values() if one.failure and one.left_at is None)
    return Sent(took=0, failures=tuple(kinds)).failure
