"""Refused enqueues and messages, until somebody marks them as seen: one line for each kind, with the newest of them."""

import datetime
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, Self

from fencewatch.workitems.db import shards
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.queries.scope import CAP

NAMED = 5  # for each line, the newest items
LINES = 20  # for each kind, the items that have waited longest


class _Named(Protocol):
    @classmethod
    def of(cls, *parts: Any) -> Self: ...


@dataclass(frozen=True, kw_only=True)
class Conflict:
    """An enqueue of a known operation with another payload or job type. It was refused, and nothing changed."""

    full: str
    short: str
    kept_hash: str
    offered_hash: str
    times: int
    last_at: datetime.datetime

    @classmethod
    def of(cls, digest: bytes, kept: bytes, offered: bytes, times: int, last_at: datetime.datetime) -> Self:
        """From a row."""
        hashes = {"kept_hash": bytes(kept).hex(), "offered_hash": bytes(offered).hex()}
        return cls(full=full(digest), short=show(digest), **hashes, times=times, last_at=last_at)


@dataclass(frozen=True, kw_only=True)
class Rejected:
    """A message without a readable identity. Its bytes are kept."""

    number: int
    body_hash: str
    size_bytes: int
    times: int
    last_at: datetime.datetime

    @classmethod
    def of(cls, number: int, body_hash: bytes, size: int, times: int, last_at: datetime.datetime) -> Self:
        """From a row."""
        return cls(number=number, body_hash=bytes(body_hash).hex(), size_bytes=size, times=times, last_at=last_at)


@dataclass(frozen=True, kw_only=True)
class Refused[Kind]:
    """One line: what was refused of a tenant and a job type for one reason, at most CAP, and the newest of them.

    `tenant`: its full digest; empty if it could not be read. `source`: the intake; empty for conflicts.
    """

    tenant: str
    job_type: str
    source: str
    reason: str
    count: int
    oldest_at: datetime.datetime
    newest_at: datetime.datetime
    newest: tuple[Kind, ...]
    database: str = field(default_factory=shards.shown_name)

    @property
    def count_text(self) -> str:
        """`1,234`, or `10,000+` if there may be more."""
        return f"{self.count:,}{'+' if self.count == CAP else ''}"

    @property
    def unnamed(self) -> int:
        """How many there are besides the newest ones."""
        return self.count - len(self.newest)


def refused[Kind: _Named](
    kind: type[Kind], rows: Sequence[tuple[Any, ...]], *, ours: Callable[[str], bool]
) -> tuple[Refused[Kind], ...]:
    """The lines that the statements `conflicts` and `rejected` found.

    A line without a job type belongs to every team.
    """
    return tuple(
        Refused(
            tenant=bytes(tenant).hex(),
            job_type=job_type,
            source=source,
            reason=reason,
            count=count,
            oldest_at=oldest,
            newest_at=newest,
            newest=tuple(kind.of(*parts) for parts in zip(*named, strict=True)),
        )
        for tenant, job_type, source, reason, count, oldest, newest, *named in rows
        if not job_type or ours(job_type)
    )[:LINES]
