"""Claims that ended without their worker: the workers that may still act, and the outcomes that came late."""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from fencewatch.workitems.queries.history import ClaimEpisode, Event

_WITHOUT_WORKER = {"takeover", "sweep", "revoke", "void"}
_GIVEN_UP = "ambiguous:StoodStill"  # its worker parked the item, while the handler ran on
_OUR_NAME = re.compile(r"(?P<host>.+)/(?P<pid>\d+)/(?P<start>[0-9a-f]{8})")  # worker/runner.py


@dataclass(frozen=True, kw_only=True)
class EarlierWorker:
    """A worker that lost the item and has reported no outcome. Host and process are empty for a foreign name."""

    name: str
    host: str
    pid: str
    reports: bool  # it has told the page "Workers" within a minute that it runs


def silent_workers(claims: Sequence[ClaimEpisode], events: Sequence[Event]) -> tuple[str, ...]:
    """The workers of these claims that may still act, the newest first."""
    heard = {event.fence for event in events if event.verb == "late_outcome" and event.outcome_code != _GIVEN_UP}
    heard |= {event.fence for event in events if event.verb == "rejected" and event.tried == "begin"}
    lost = (claim for claim in claims if claim.ended_by in _WITHOUT_WORKER or claim.outcome_code == _GIVEN_UP)
    return tuple(dict.fromkeys(claim.worker for claim in lost if claim.worker and claim.fence not in heard))


def start_of(worker: str) -> str:
    """The part of a worker's name that its forked processes share; empty for a foreign name."""
    return found["start"] if (found := _OUR_NAME.fullmatch(worker)) else ""


def earlier_worker(name: str, *, running: Collection[str]) -> EarlierWorker:
    """Where a worker runs. `running`: the `start_of` of the workers that report."""
    found = _OUR_NAME.fullmatch(name)
    host, pid = (found["host"], found["pid"]) if found else ("", "")
    return EarlierWorker(name=name, host=host, pid=pid, reports=bool(found) and start_of(name) in running)


def weightiest_outcome(events: Sequence[Event]) -> Event | None:
    """The newest late success of a worker among these events; without one, the newest other late outcome."""
    late = [event for event in events if event.is_news and not event.is_by_webhook]
    return next((event for event in late if event.tried == "complete"), next(iter(late), None))
