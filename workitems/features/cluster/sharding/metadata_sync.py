"""Metadata sync, which keeps users, permissions, job types and the list of tenants the same on all shards.

One shard exports its metadata as an encrypted, signed bundle, and another imports it (metadata_sync.sql). This module
only carries the bundles, and can neither read nor alter them. It runs as the role owner, accounts or keeper.
"""

import logging
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from django.db import DatabaseError, ProgrammingError

from fencewatch.workitems.db.restore import marks
from fencewatch.workitems.db.statements import execute, fetch_row, fetch_value
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.shards import MAIN

log = logging.getLogger(__name__)

SECONDS = 10.0  # the timeout of each step
# The reasons why a shard cannot be used, each with its description and the next step.
FAULTS = {
    "away": ("does not answer", "Check its server and its DSN."),
    "slow": ("does not answer in time", "Check its server and the network."),
    "not_added": ("was not added to this installation", "Correct its DSN, or run `fencewatch database add`."),
    "misnamed": ("has another name", "Correct its DSN in FENCEWATCH_OTHER_DATABASES."),
    "behind": ("differs from the others", "Run `fencewatch database sync`."),
    "refuses": ("refuses what the others send", "Run `fencewatch migrate`."),
    "suspended": ("is suspended, and does not sync to the others", "`fencewatch doctor` says why."),
    "expired": (
        "has not heard from main for too long, and refuses all users, since a permission may have been revoked",
        (
            "Its workers go on. Check that a keeper reaches both, and that their clocks agree. If main stays"
            " unreachable, raise the limit: `fencewatch database limit --minutes N --reason WHY`."
        ),
    ),
}


@dataclass(frozen=True, slots=True)
class State:
    """A shard's name and the version of its synced metadata. The defaults mean that it has no Fencewatch tables."""

    name: str = ""
    installation: str | None = None
    version: int = 0
    news: str | None = None

    @property
    def is_suspended(self) -> bool:
        """True if the shard is suspended as a restored or copied database. It then sends no metadata to others."""
        return self.news == "suspended"

    def agrees_with(self, other: State) -> bool:
        """Return True if the two shards are in sync."""
        return (self.version, self.news) == (other.version, other.news)


def state(role: str = "owner", *, with_news: bool = True) -> State:
    """Return the current shard's name and the version of its synced metadata, queried as the database role `role`."""
    if role != "accounts":
        with suppress(ProgrammingError):  # detect a restore before the shard sends anything
            marks.check_in(using=role, advance=False)
    try:
        return State(*fetch_row("SELECT * FROM fencewatch.common_state(%s)", [with_news], using=role))
    except ProgrammingError:
        return State()


def survey(
    *,
    role: str = "owner",
    seconds: float = SECONDS,
    among: Iterable[str] | None = None,
    grace: float | None = None,
    with_news: bool = True,
) -> tuple[dict[str, State], dict[str, str]]:
    """Query each shard's metadata version. Return ({usable shard: its State}, {unusable shard: error code})."""
    results = shards.query_each(lambda: state(role, with_news=with_news), seconds=seconds, among=among, grace=grace)
    first = next(iter(results.found.values()), State())
    ours = results.found.get(MAIN) or results.found.get(shards.current_shard()) or first
    faults: dict[str, str] = dict(results.missing)
    for name, found in results.found.items():
        if name != MAIN and (found.installation is None or found.installation != ours.installation):
            faults[name] = "not_added"
        elif found.name not in (name, ""):
            faults[name] = "misnamed"
    return {name: found for name, found in results.found.items() if name not in faults}, faults


def differing(states: Mapping[str, State]) -> dict[str, str]:
    """Return {shard: error code} for the shards that are suspended, or out of sync with the first active one."""
    first = next((found for found in states.values() if not found.is_suspended), State())
    faults = {name: "behind" for name, found in states.items() if not found.agrees_with(first)}
    return faults | {name: "suspended" for name, found in states.items() if found.is_suspended}


def sync_pair(source: str, target: str, *, role: str = "accounts") -> None:
    """Send one shard's metadata to another, in this thread. Raises django.db.DatabaseError."""
    with shards.watched(source):
        bundle = _pack(role)
    with shards.watched(target):
        if bundle:
            execute("SELECT fencewatch.take_parcel(%s)", [bundle], using=role)


def sync(*, role: str = "owner", seconds: float = SECONDS) -> dict[str, str]:
    """Sync users, permissions, job types and tenants across shards. Return an error code per unsynced shard."""
    if not shards.is_sharded():
        return {}
    states, faults = survey(role=role, seconds=seconds)
    suspended = {name: states.pop(name) for name, found in list(states.items()) if found.is_suspended}
    faults |= dict.fromkeys(suspended, "suspended")
    hub, *others = states or [MAIN]  # main, unless it is unreachable or suspended
    if stale := [name for name, found in suspended.items() if found.version < states.get(hub, State()).version]:
        _deliver([hub], stale, role=role, seconds=seconds)  # users still read these, so revocations must reach them
    if with_news := list(differing(states)):
        faults |= _deliver(with_news, [hub], role=role, seconds=seconds)
        faults |= _deliver([hub], [name for name in others if name not in faults], role=role, seconds=seconds)
        if hub in faults:  # all changes pass through the hub
            return dict.fromkeys(others, "behind") | faults
    return faults


def sync_erasures() -> None:
    """Send legal holds and erasures to the shards where this shard's tenants used to live (moving/unfinished.sql)."""
    packed = fetch_value(
        "SELECT array_agg(fencewatch.pack_traces(name) ORDER BY n) FROM unnest(%s::text[]) WITH ORDINALITY d (name, n)",
        [list(shards.names())],
        using="keeper",
    )
    bundles = {name: bundle for name, bundle in zip(shards.names(), packed, strict=True) if bundle}
    receipts = shards.query_each(lambda: _take_traces(bundles[shards.current_shard()]), seconds=SECONDS, among=bundles)
    for receipt in filter(None, receipts.found.values()):
        execute("SELECT fencewatch.take_receipt(%s)", [receipt], using="keeper")


def _take_traces(bundle: bytes) -> bytes | None:
    try:
        receipt: bytes | None = fetch_value("SELECT fencewatch.take_traces(%s)", [bundle], using="keeper")
    except DatabaseError as error:
        _log_refusal(error)
        return None
    return receipt


def _deliver(sources: list[str], targets: list[str], *, role: str, seconds: float) -> dict[str, str]:
    bundles = shards.query_each(lambda: _pack(role), seconds=seconds, among=sources)
    taken = shards.query_each(lambda: _take(bundles.found.values(), role), seconds=seconds, among=targets)
    refusing = {name: "refuses" for name, is_taken in taken.found.items() if not is_taken}
    return {**bundles.missing, **taken.missing, **refusing}


def _pack(role: str) -> bytes | None:
    bundle: bytes | None = fetch_value("SELECT fencewatch.pack_parcel()", using=role)
    return bundle


def _take(bundles: Iterable[bytes | None], role: str) -> bool:
    try:
        for bundle in filter(None, bundles):
            execute("SELECT fencewatch.take_parcel(%s)", [bundle], using=role)
    except DatabaseError as error:
        _log_refusal(error)
        return False
    return True


def _log_refusal(error: DatabaseError) -> None:
    code = getattr(error.__cause__, "sqlstate", None) or ""
    if not code.startswith(("FW", "25", "42")):  # our own errors, a read-only standby, or another version's functions
        raise error
    log.error("the database %s refused a sync bundle (%s)", shards.current_shard(), code)


def about(faults: Mapping[str, str]) -> str:
    """Turn {shard name: error code of the metadata sync} into sentences that give each problem and its next step."""
    return " ".join(f"The database {name} {FAULTS[fault][0]}. {FAULTS[fault][1]}" for name, fault in faults.items())


def not_yet(faults: Mapping[str, str]) -> str:
    """Return a warning that the metadata sync has not yet brought a change to the shards in `faults`, or ""."""
    if not faults:
        return ""
    if faults.get(MAIN) == "suspended":
        return (
            "The database main is suspended. A change there reaches no other database, and may be undone by what they"
            " know. Repeat it after `fencewatch --in main restored`."
        )
    return f"This has not reached {', '.join(faults)} yet. {about(faults)} Then the change arrives by itself."
