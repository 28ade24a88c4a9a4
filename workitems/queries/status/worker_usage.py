"""The slots and connections that each job type holds in a worker, parsed from the worker's own report."""

import json
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

RESOURCES = ("slots", "connections")
_LARGEST = 1_000_000


@dataclass(frozen=True, kw_only=True)
class Share:
    """The slots and connections of one job type's running jobs."""

    job_type: str
    slots: int
    connections: int
    hung: int  # handlers that run on beyond their lease


@dataclass(frozen=True, kw_only=True)
class Usage:
    """A worker's slots and connections, and their use by the jobs of all tenants."""

    slots: int
    connections: int
    shares: tuple[Share, ...]  # the largest first
    starved: tuple[tuple[str, str], ...]  # job types with due work that cannot start, and the resource that each lacks

    @property
    def slots_used(self) -> int:
        """The number of slots that jobs hold."""
        return sum(share.slots for share in self.shares)

    @property
    def connections_used(self) -> int:
        """The number of connections that jobs hold."""
        return sum(share.connections for share in self.shares)


@dataclass(frozen=True, kw_only=True)
class Shortage:
    """The lack of one resource, summed over the workers in which it starves a job type."""

    resource: str
    workers: int
    starved: tuple[str, ...]
    holders: tuple[tuple[str, int], ...]  # job types and how much of it each holds, the largest first
    hung: int  # handlers of the holders


def parse_usage(text: str | None) -> Usage | None:
    """Parse the JSON of `Presence.report`. Return None if there is none, or if it is malformed.

    Unknown members and resources are ignored, because the worker may be of a later release.
    """
    try:
        given = json.loads(text or "null")
        shares = [
            Share(
                job_type=name,
                slots=_count(held["slots"]),
                connections=_count(held["connections"]),
                hung=_count(held.get("hung", 0)),
            )
            for name, held in given["job_types"].items()
        ]
        return Usage(
            slots=_count(given["slots"]),
            connections=_count(given["connections"]),
            shares=tuple(sorted(shares, key=lambda share: (-share.slots, -share.connections, share.job_type))),
            starved=tuple(sorted((name, lacks) for name, lacks in given["starved"].items() if lacks in RESOURCES)),
        )
    except ValueError, TypeError, KeyError, AttributeError, RecursionError:
        return None


def _count(value: Any) -> int:
    if type(value) is not int or not 0 <= value <= _LARGEST:
        raise ValueError("not a count")
    return value


def shortages(usages: Iterable[Usage]) -> tuple[Shortage, ...]:
    """Return one shortage for each resource that some job type lacks."""
    listed = list(usages)
    return tuple(found for resource in RESOURCES if (found := _shortage(resource, listed)).workers)


def _shortage(resource: str, usages: list[Usage]) -> Shortage:
    short = [usage for usage in usages if any(lacks == resource for _, lacks in usage.starved)]
    shares = [share for usage in short for share in usage.shares if getattr(share, resource)]
    held = Counter[str]()
    for share in shares:
        held[share.job_type] += getattr(share, resource)
    return Shortage(
        resource=resource,
        workers=len(short),
        starved=tuple(sorted({name for usage in short for name, lacks in usage.starved if lacks == resource})),
        holders=tuple(held.most_common()),
        hung=sum(share.hung for share in shares),
    )
