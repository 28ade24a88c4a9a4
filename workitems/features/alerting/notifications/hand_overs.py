"""Notifications of hand-overs: a mail to the assignee, and a message to each channel that covers the cause."""

import logging
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from urllib.parse import urlencode

from fencewatch.workitems.db.statements import execute, fetch_all
from fencewatch.workitems.features.alerting.notifications.channels import Channel, Message, Sent
from fencewatch.workitems.features.alerting.notifications.origin import Origin, read_origin
from fencewatch.workitems.features.alerting.notifications.plain_text import (
    plain_cause,
    plain_url,
    plain_words,
    printable,
)
from fencewatch.workitems.features.alerting.runbooks import shard_site
from fencewatch.workitems.queries.common.cause_labels import went_wrong
from fencewatch.workitems.queries.overview.cause_history import BY_MAIL, ONE_URL
from fencewatch.workitems.queries.overview.causes import filters_of
from fencewatch.workitems.text.error_kinds import without_text

log = logging.getLogger(__name__)

_ADDRESS = re.compile(r"[\w.+'-]+@[\w-]+(?:\.[\w-]+)+", re.ASCII)


@dataclass(frozen=True)
class _HandOver:
    """A row of `fencewatch.take_hand_overs`."""

    person: int
    job_type: str
    state: str
    because: str
    fault: str
    taken_at: datetime
    tenants: list[bytes]
    note: str
    notified: list[str]
    giver: str
    assignee: str
    address: str
    target: str


def notify_assignees(channels: Sequence[Channel], *, using: str, sending: Callable[..., list[Sent]]) -> int:
    """Send the due notifications of hand-overs, and return the number delivered. A later run retries the others."""
    due = [_HandOver(*row) for row in fetch_all("SELECT * FROM fencewatch.take_hand_overs()", using=using)]
    if not due:
        return 0
    origin = read_origin(using=using)
    messages = [_messages(one, channels, origin) for one in due]
    results = sending([message for own in messages for message in own.values()]) if any(messages) else []
    in_order = iter(results)
    for one, own in zip(due, messages, strict=True):
        sent = {recipient: next(in_order) for recipient in own}
        reached = _reached(one.notified, sent)
        failure = next((result.failure for result in sent.values() if not result.took), None)
        if failure:
            log.warning("the notification of a hand-over did not reach everybody (%s)", failure)
        values = [one.person, one.job_type, one.state, one.because, one.fault, one.taken_at, reached, failure]
        execute("SELECT fencewatch.close_hand_over(%s, %s, %s, %s, %s, %s, %s::text[], %s)", values, using=using)
    return sum(bool(result.took) for result in results)


def _reached(before: Sequence[str], sent: Mapping[str, Sent]) -> list[str]:
    """Return who has got the notification by now. A channel's name replaces its URLs once all of them have."""
    failing = {recipient.partition(ONE_URL)[0] for recipient, result in sent.items() if not result.took}
    reached = [*before, *(recipient for recipient, result in sent.items() if result.took)]
    return list(dict.fromkeys(one if (name := one.partition(ONE_URL)[0]) in failing else name for one in reached))


def _messages(one: _HandOver, channels: Sequence[Channel], origin: Origin) -> dict[str, Message]:
    """Compose a message for each recipient that has not got one yet, by the name that `notified` has for it."""
    teams = [
        channel
        for channel in channels
        if channel.covers(state=one.state, job_type=one.job_type)
        and (not channel.tenants or not set(channel.tenants).isdisjoint(map(bytes, one.tenants)))
    ]
    found = {}
    for channel in teams:  # the note is about all of the cause's tenants
        covers_all = not channel.tenants or set(channel.tenants).issuperset(map(bytes, one.tenants))
        subject, body = _texts(one if covers_all else replace(one, note=""))
        for digest, url in channel.urls_by_digest.items() if channel.name not in one.notified else ():
            to = replace(channel, urls=(url,))
            found[f"{channel.name}{ONE_URL}{digest}"] = Message(channel=to, title=origin.title(subject), body=body)
    servers = [replace(channel, urls=(url,)) for channel in (*teams, *channels) for url in channel.mail_urls]
    if servers and _ADDRESS.fullmatch(one.address):
        subject, body = _texts(one)
        found[BY_MAIL] = Message(channel=servers[0], title=origin.title(subject), body=body, to=one.address)
    return {recipient: message for recipient, message in found.items() if recipient not in one.notified}


def _texts(one: _HandOver) -> tuple[str, str]:
    giver, assignee = plain_words(one.giver), plain_words(one.assignee)
    what = f"{one.state} {printable(one.job_type)}"
    code = without_text(one.because)
    why = f": {plain_cause(went_wrong(one.state, code, one.fault, target=one.target))}" if code or one.fault else ""
    lines = [f"{giver} assigned a cause to {assignee}. Items: {what}{why}."]
    if one.note:
        lines.append(f"Note: {plain_words(one.note)}")
    if site := shard_site():
        query = urlencode(filters_of(one.state, one.job_type, one.because, one.fault))
        lines.append(plain_url(f"{site}causes/?{query}" if code == one.because else site))
    return f"{what} assigned to {assignee}", "\n".join(lines)
