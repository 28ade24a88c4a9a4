"""The inbox lines for enqueue conflicts and rejected messages that nobody has marked as seen."""

import datetime
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, Self

from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.queries.common.scope import CAP

NAMED = 5  # newest entries listed per line
LINES = 20  # lines shown per kind, oldest first


class _Named(Protocol):
    @classmethod
    def of(cls, *parts: Any) -> Self: ...


@dataclass(frozen=True, kw_only=True)
class Conflict:
    """An enqueue that was refused because its operation id already exists with another payload or job type."""

    full: str
    short: str
    kept_hash: str
    offered_hash: str
    times: int
    last_at: datetime.datetime

    @classmethod
    def of(cls, digest: bytes, kept: bytes, offered: bytes, times: int, last_at: datetime.datetime) -> Self:
        """Build an enqueue conflict from a row. `kept` and `offered` are the stored and refused payloads' hashes."""
        hashes = {"kept_hash": bytes(kept).hex(), "offered_hash": bytes(offered).hex()}
        return cls(full=full(digest), short=show(digest), **hashes, times=times, last_at=last_at)


@dataclass(frozen=True, kw_only=True)
class Rejected:
    """A broker message or HTTP request that could not be turned into an item. Its bytes are stored."""

    number: int
    body_hash: str
    size_bytes: int
    times: int
    last_at: datetime.datetime

    @classmethod
    def of(cls, number: int, body_hash: bytes, size: int, times: int, last_at: datetime.datetime) -> Self:
        """Build a rejected message from the columns of the query `rejected`."""
        return cls(number=number, body_hash=bytes(body_hash).hex(), size_bytes=size, times=times, last_at=last_at)


@dataclass(frozen=True, kw_only=True)
class Refused[Kind]:
    """An inbox line for rejected messages or enqueue conflicts that have the same tenant, job type and reason.

    It counts them up to `CAP`, and lists the newest. `tenant` is the full digest, or empty if the message's tenant was
    unreadable. `source` says where rejected messages came from, and is empty for conflicts.
    """

    tenant: str
    job_type: str
    source: str
    reason: str
    count: int
    oldest_at: datetime.datetime
    newest_at: datetime.datetime
    newest: tuple[Kind, ...]
    database: str = field(default_factory=shown_name)

    @property
    def count_text(self) -> str:
        """The count for display: `1,234`, or `10,000+` if there may be more."""
        return f"{self.count:,}{'+' if self.count == CAP else ''}"

    @property
    def unnamed(self) -> int:
        """The number of rejected messages or enqueue conflicts that this inbox line counts but does not list."""
        return self.count - len(self.newest)


def refused[Kind: _Named](
    kind: type[Kind], rows: Sequence[tuple[Any, ...]], *, ours: Callable[[str], bool]
) -> tuple[Refused[Kind], ...]:
    """Build the inbox page's lines for enqueue conflicts or rejected messages. `ours` says which job types to keep."""
    # Lines without a job type go to every team.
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
