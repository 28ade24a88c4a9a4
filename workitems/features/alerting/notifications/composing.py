"""The messages for one URL: summaries that fit its service's limit, or a pager's incidents."""

import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from apprise import NotifyType

from fencewatch.workitems.features.alerting.notifications.backlog import Key
from fencewatch.workitems.features.alerting.notifications.channels import ATTESTATION, Channel, Message, service_of
from fencewatch.workitems.features.alerting.notifications.lengths import room, shortened
from fencewatch.workitems.features.alerting.notifications.lines import (
    WORDS,
    AnyLine,
    AttestationsLine,
    BatchLine,
    ContradictionLine,
    Line,
    ProblemLine,
    RuleLine,
)
from fencewatch.workitems.features.alerting.notifications.origin import Origin
from fencewatch.workitems.features.alerting.notifications.pagers import own_key, pager_of
from fencewatch.workitems.features.alerting.notifications.plain_text import plain_url
from fencewatch.workitems.queries.common.scope import CAP
from fencewatch.workitems.states import State

PARTS = 5  # the most messages of one summary
SHORT = 500  # a service with less room, such as SMS, gets one message
EVENTS = 10  # for a pager in one round; the others stay in its backlog
LINES = 20
PROBLEMS_IN_SUBJECT = 2
ORDER = (
    "unknown",
    "stalled",
    "retrying",
    "second_person",
    "quarantined",
    "first_run",
    "key_record",
    ATTESTATION,
    "failed_terminal",
)


@dataclass(frozen=True)
class Part:
    """A message, and the lines that its delivery settles."""

    message: Message
    keys: set[Key]


def parts_for(
    to: Channel, lines: Sequence[AnyLine], *, over: set[Key], lasting: set[Key], origin: Origin
) -> list[Part]:
    """Compose the messages for a channel with one URL. `over` and `lasting` are the lines of its open incidents."""
    if not lines and not over:
        return []
    service, lines = service_of(to.urls[0]), _urgent_first(lines)
    pager = pager_of(service)
    if pager is None:
        return _summary(to, lines, origin, most=PARTS if room(service) >= SHORT else 1)
    lines = [line for line in lines if not _is_solved(line)]  # as a message, it would open an incident
    if not pager.key:
        return _summary(to, lines, origin, most=1)
    events = _summary(to, [line for line in lines if _is_event(line)], origin, most=1)
    conditions = [line for line in lines if not _is_event(line)]
    return [*_incidents(to, conditions, over=over, lasting=lasting, origin=origin)[:EVENTS], *events]


def _incidents(
    to: Channel, lines: Sequence[AnyLine], *, over: set[Key], lasting: set[Key], origin: Origin
) -> list[Part]:
    """Trigger the incidents of `lines`, and resolve those whose lines are all `over`."""
    common = own_key(service_of(to.urls[0]))

    def incident(key: Key) -> str:
        subject = () if common else (ATTESTATION,) if key[1] == ATTESTATION else key
        return origin.incident(to.name, *subject, prefix=common)

    triggered: dict[str, list[AnyLine]] = {}
    for line in lines:
        triggered.setdefault(incident(line.key), []).append(line)
    parts = [
        Part(replace(part.message, incident=name), part.keys)
        for name, own in triggered.items()
        for part in _summary(to, own, origin, most=1)
    ]
    solved = Message(channel=to, title=origin.title("solved"), body="Solved.", severity=NotifyType.SUCCESS)
    ended = sorted(set(map(incident, over)) - set(map(incident, lasting)) - triggered.keys())
    return parts + [
        Part(replace(solved, incident=name), {key for key in over if incident(key) == name}) for name in ended
    ]


def _summary(to: Channel, lines: Sequence[AnyLine], origin: Origin, *, most: int) -> list[Part]:
    """Split `lines` into at most `most` messages that fit the service. The last one counts those left out."""
    service = service_of(to.urls[0])

    def fits(some: Sequence[AnyLine]) -> bool:
        message = message_of(to, some, origin)
        return len(message.body) <= room(service, message.title)

    groups: list[Sequence[AnyLine]] = []
    while len(groups) < most - 1 and len(lines) > 1 and not fits(lines):
        count = next((count for count in range(min(len(lines), LINES), 1, -1) if fits(lines[:count])), 1)
        groups.append(lines[:count])
        lines = lines[count:]
    return [
        Part(message_of(to, group, origin, service=service), {line.key for line in group})
        for group in (*groups, lines)
        if group
    ]


def message_of(channel: Channel, lines: Sequence[AnyLine], origin: Origin, *, service: Any = None) -> Message:
    """Compose one message, within the limit of an apprise `service` if one is given."""
    first = _urgent_first(lines)
    work = [line for line in lines if isinstance(line, Line)]
    sums = {state: sum(line.waiting for line in work if line.state == state) for state in ORDER}
    counted = [f"{min(n, CAP):,}{'+' * (n > CAP)} {WORDS[state]}" for state, n in sums.items() if n]
    wrong = [line.title for line in first if not isinstance(line, Line)]
    named = [
        *wrong[:PROBLEMS_IN_SUBJECT],
        *([f"{len(wrong) - PROBLEMS_IN_SUBJECT} more problems"] if len(wrong) > PROBLEMS_IN_SUBJECT else []),
        *counted,
    ]
    title = origin.title(", ".join(named), is_reminder=all(line.is_reminder for line in lines))
    texts = ["\n".join(_texts(line)) for line in _together(first)]
    body = _body(texts, sys.maxsize if service is None else room(service, title))
    return Message(channel=channel, title=title, body=body, severity=_severity(lines))


def _body(texts: Sequence[str], length: int) -> str:
    """Join as many whole texts as fit, or else shorten the first, and say how many are left out."""
    shown = more = ""
    for count in range(min(len(texts), LINES), 0, -1):
        shown = "\n".join(texts[:count])
        more = f"\nand {len(texts) - count} more job types and states" if count < len(texts) else ""
        if len(shown) + len(more) <= length:
            break
    return shortened(shown, length - len(more)) + more


def _urgent_first(lines: Sequence[AnyLine]) -> list[AnyLine]:
    """Sort news before reminders, and health problems before waiting work."""
    return sorted(lines, key=lambda line: (line.is_reminder, isinstance(line, Line)))


def _severity(lines: Sequence[AnyLine]) -> NotifyType:
    unsolved = [line for line in lines if not _is_solved(line)]
    if not unsolved:
        return NotifyType.SUCCESS
    return (
        NotifyType.WARNING
        if all(isinstance(line, Line | BatchLine | RuleLine) for line in unsolved)
        else NotifyType.FAILURE
    )


def _is_solved(line: AnyLine) -> bool:
    return isinstance(line, ProblemLine) and line.problem is None


def _is_event(line: AnyLine) -> bool:
    """Return True if the line ends only because time passes, which solves nothing."""
    return isinstance(line, BatchLine | ContradictionLine | RuleLine) or line.key[1] == State.FAILED_TERMINAL.value


def _together(lines: Sequence[AnyLine]) -> list[AnyLine | AttestationsLine]:
    """Return the notification lines, with those about expiring attestations merged into one line at the end."""
    attestations = tuple(line for line in lines if isinstance(line, Line) and line.state == ATTESTATION)
    return [
        *(line for line in lines if line not in attestations),
        *([AttestationsLine(lines=attestations)] if attestations else []),
    ]


def _texts(line: AnyLine | AttestationsLine) -> Iterator[str]:
    yield line.text
    if line.link:
        yield plain_url(line.link)
    if line.runbook:
        yield f"What to do: {plain_url(line.runbook)}"
