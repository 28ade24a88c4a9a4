"""Which server a context reads: the replica of its database, or the primary. See docs/scale/replicas.md.

Only contexts inside `reading` use a replica, because only these can be repeated if it fails.
"""

import contextlib
import json
import logging
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import Any

from django.conf import settings
from django.db import Error, connections
from django.http import HttpRequest
from psycopg.errors import LockNotAvailable, QueryCanceled

from fencewatch.workitems.cluster.replicas import positions
from fencewatch.workitems.cluster.replicas.monitor import watch_of
from fencewatch.workitems.cluster.replicas.positions import Position, Primary, Unfit
from fencewatch.workitems.conf.databases import DASHBOARD, REPLICA
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.statements import execute, fetch_value

log = logging.getLogger(__name__)

LONGEST_SECONDS = 30  # no context lasts longer


@dataclass(frozen=True, kw_only=True)
class Source:
    """What was read of a database that has a replica. `lag`: in seconds, at most. `unfit`: why not the replica."""

    position: Position
    is_replica: bool = False
    lag: float = 0.0
    unfit: Unfit | None = None


@dataclass(frozen=True, kw_only=True)
class Terms:
    """What the contexts of one request have in common, also in other threads."""

    sources: dict[str, Source] = field(default_factory=dict)  # by database
    allows_lag: bool = True
    is_post: bool = False
    seen: dict[str, dict[str, Any]] | None = None  # the positions of the form, by database; None: it needs none
    is_verb: bool = False  # then the database answers for the position, and enters a refusal in the audit log
    can_repeat: bool = False
    unfit: Unfit | None = None  # why it is repeated


class OldForm(Exception):
    """A form may not act because of its position. The argument is the short reason."""


class _ReplicaFailed(Exception):
    """An error of a replica. The primary may well answer."""


_terms = ContextVar[Terms | None]("terms", default=None)


@contextlib.contextmanager
def during(terms: Terms) -> Iterator[None]:
    """Let the contexts inside have these terms."""
    before = _terms.set(terms)
    try:
        yield
    finally:
        _terms.reset(before)


def allows_lag() -> bool:
    """False while this person's last action may still be on its way to a replica."""
    terms = _terms.get()
    return terms is None or terms.allows_lag


def reading[Found](request: HttpRequest, reads: Callable[[], Found]) -> Found:
    """Call a function that may read this database's replica. If that fails or lacks the page, call it on the primary."""
    terms = _terms.get()
    if terms is None or terms.unfit or request.method == "POST":
        return reads()
    name = shards.current_shard()
    earlier = terms.sources.get(name)  # of another part of the page
    try:
        with during(replace(terms, can_repeat=True)):
            found = reads()
        if getattr(found, "status_code", 0) != 404 or name not in terms.sources or not terms.sources[name].lag:
            return found
        unfit = Unfit.LACKS_PAGE
    except _ReplicaFailed as failure:
        cause = failure.__cause__ and failure.__cause__.__cause__
        log.warning("a replica %s: %s", Unfit.FAILED, type(cause).__name__)
        unfit = Unfit.FAILED
    if earlier is None:
        terms.sources.pop(name, None)
    with during(replace(terms, can_repeat=True, unfit=unfit)):
        return reads()


def note(sources: dict[str, Source], source: Source) -> None:
    """Add what was read. A page is as old as its oldest part."""
    name = source.position.database
    sources[name] = min(sources.get(name, source), source, key=lambda one: one.position.at)


@contextlib.contextmanager
def chosen(user_id: int, *, writes: bool) -> Iterator[Source | None]:
    """Let the alias `default` lead to the server that a context should use. None: there is no choice."""
    terms = _terms.get()
    if (
        terms is None
        or not (terms.can_repeat or terms.is_post)
        or shards.current_shard() not in positions.with_replica()
    ):
        yield None
        return
    name, primary = shards.current_shard(), connections[DASHBOARD]
    now = positions.ask_primary(primary, name, user_id=user_id)
    found = None if writes or terms.is_post else terms.unfit or _replica(now, terms, user_id)
    source = found if isinstance(found, Source) else Source(position=now.position, unfit=found)
    note(terms.sources, source)
    if not source.is_replica:
        yield source
        return
    watch = watch_of(name)
    replica = connections[DASHBOARD] = connections[REPLICA + name]
    try:
        with positions.limited(replica, LONGEST_SECONDS, or_until=lambda: watch.fault is Unfit.AWAY):
            yield source
    except Error as error:
        if isinstance(error.__cause__, QueryCanceled | LockNotAvailable):
            raise  # a page that is too heavy for the replica must not move to the primary
        raise _ReplicaFailed from error
    finally:
        connections[DASHBOARD] = primary


def _replica(primary: Primary, terms: Terms, user_id: int) -> Source | Unfit:
    """How far the replica has got, or why this person may not read it now."""
    if primary.is_suspended:
        return Unfit.SUSPENDED  # it may not know that yet, or be a copy of the former database
    now = primary.position
    watch, connection = watch_of(now.database), connections[REPLICA + now.database]
    if fault := watch.fault:
        return fault
    try:
        replica = positions.ask_replica(connection, user_id=user_id)
    except Error:
        connection.close()
        return Unfit.AWAY
    if fault := replica.fault(primary):
        return fault
    reached = watch.reached(replica.lsn, now=now)
    if reached is None or (lag := abs((now.at - reached.at).total_seconds())) > settings.REPLICA_LAG_SECONDS:
        return Unfit.BEHIND
    if replica.rights != primary.rights:
        return Unfit.LACKS_RIGHTS
    if lag and not terms.allows_lag:
        return Unfit.LACKS_ACTION
    return Source(position=reached, is_replica=True, lag=lag)


def follow(shown_by: str, *, to: str) -> None:
    """A form follows its tenant to another database. It is still as old as the part of the page that showed it."""
    terms = _terms.get()
    if terms and terms.seen and shown_by != to and shown_by in terms.seen:
        terms.seen[to] = {"at": terms.seen[shown_by]["at"]}


def tell_database(source: Source | None, *, writes: bool) -> None:
    """For this transaction, tell a replica the primary's time and timeline, and the primary the position of the form.

    Raises: OldForm.
    """
    terms = _terms.get()
    if source and source.is_replica:
        sql = "SELECT set_config('fencewatch.read_at', %(at)s, true), set_config('fencewatch.timeline', %(line)s, true)"
        execute(sql, {"at": source.position.at.isoformat(), "line": str(source.position.timeline)}, using=DASHBOARD)
    elif writes and terms and terms.seen is not None:
        sql = "SELECT fencewatch.position_fault(set_config('fencewatch.position', %(seen)s, true)::jsonb)"
        # A page of other databases, as before a tenant's move, has only its time in common with this one.
        seen = terms.seen.get(shards.current_shard()) or {
            "at": min((one["at"] for one in terms.seen.values()), default=None)
        }
        fault = fetch_value(sql, {"seen": json.dumps(seen)}, using=DASHBOARD)
        if fault and not terms.is_verb:
            raise OldForm(fault)
