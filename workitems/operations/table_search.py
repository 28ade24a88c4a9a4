"""Searches an attached table itself, for the rows that the mirror does not list, and opens what it finds.

The text that is searched for goes only to the team's server, as a parameter. Nothing stores or logs it.
"""

import contextlib
import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.mirror.scanning.search import STRETCH_SECONDS, Position, TableSearch, Wanted
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.connection import CannotWatch, parse_url
from fencewatch.workitems.mirror.table.row_errors import sort_out
from fencewatch.workitems.mirror.table.rows import look_up
from fencewatch.workitems.mirror.table.server import identify
from fencewatch.workitems.mirror.table.table import Table, inspect
from fencewatch.workitems.mirror.writing.transaction import Transaction

COST = 10  # all searches together keep the team's server busy for one of so many seconds
CREDIT_SECONDS = 30  # a new search begins at once unless more is owed, so that long ones keep nobody from an id


class NotSearched(FencewatchError):
    """The team's table could not be searched. The message is for the user, and quotes neither the text nor a row."""


class Reach(NamedTuple):
    """The rows that a user may search."""

    tenants: list[bytes] | None  # None means all
    barred: list[tuple[str, bytes | None, str]]  # each job type, in one tenant or in all, with the code for why


class Hit(NamedTuple):
    """A row that a search has found. Its digests are in hex."""

    key: list[str]
    operation_id: str
    state: str | None
    job_type: str
    updated_at: float | None
    excerpt: str | None
    digest: str
    tenant: str


@dataclass(frozen=True, kw_only=True, repr=False)
class Stretch:
    """The result of one stretch of a search."""

    hits: Sequence[Hit]
    wait_seconds: float  # until the next stretch may begin


def authorise_payload_search(reason: str) -> str | None:
    """Audit one stretch of a search of payloads. Return the code of its refusal, or None. Needs a writable context."""
    return fetch_value("SELECT fencewatch.search_payloads(%s)", [reason], using=DASHBOARD)  # type: ignore[no-any-return]


def reach(*, in_payloads: bool) -> Reach:
    """Return the rows that the user of the context may search."""
    tenants = fetch_value("SELECT fencewatch.searchable_tenants(%s)", [in_payloads], using=DASHBOARD)
    barred = fetch_all("SELECT * FROM fencewatch.unsearchable_types()", using=DASHBOARD) if in_payloads else []
    return Reach(tenants, barred)


def enter_hits(hits: Sequence[Hit], *, reason: str | None) -> list[Hit]:
    """Audit hits, and return those that the user may see. `reason` is None for a search by id."""
    digests, tenants = ([bytes.fromhex(getattr(hit, name)) for hit in hits] for name in ("digest", "tenant"))
    statement = "SELECT * FROM fencewatch.enter_hits(%s::bytea[], %s::bytea[], %s::text[], %s::text)"
    rows = fetch_all(statement, [digests, tenants, [hit.job_type for hit in hits], reason], using=DASHBOARD)
    allowed = {digest.hex() for (digest,) in rows}
    return [hit for hit in hits if hit.digest in allowed]


def search_stretch(texts: Sequence[str], position: Position, within: Reach, *, in_payloads: bool, most: int) -> Stretch:
    """Search the next stretch, if the budget of all searches allows it now, and move `position` on.

    Call it outside every transaction. Raises NotSearched.
    """
    with Mirror.connected() as mirror:
        taken = COST * STRETCH_SECONDS
        if wait_seconds := mirror.take_search_turn(taken, credit=0 if position.extent else CREDIT_SECONDS):
            return Stretch(hits=(), wait_seconds=wait_seconds)
        began = None
        try:
            listing, wanted = mirror.listing(), _wanted(mirror, texts, within, in_payloads=in_payloads)
            with _their_table(mirror) as (theirs, table):
                if in_payloads and "payload" not in table.profile.read:
                    raise CannotWatch("The profile does not say where a row's payload is. Give it a `read.payload`.")
                began = time.monotonic()
                search = TableSearch(source=theirs, table=table, listing=listing, wanted=wanted, position=position)
                matches = search.run(most=most)
        finally:
            busy_seconds = 0 if began is None else time.monotonic() - began
            wait_seconds = mirror.end_search_turn(COST * busy_seconds - taken)
        hits = [
            Hit(one.key, one.operation_id, one.state, job_type, one.updated_at, one.excerpt, digest.hex(), tenant.hex())
            for one, digest, tenant, job_type in mirror.name_matches(table, matches)
        ]
    return Stretch(hits=hits, wait_seconds=wait_seconds)


def open_hits(hits: Collection[Hit]) -> list[bytes]:
    """Give the rows of these hits an item for a while, and return the digests of those that have one now.

    The row of an item that retention or an erasure has removed gets none. Raises NotSearched.
    """
    with Mirror.connected() as mirror, _their_table(mirror) as (theirs, table):
        server = identify(theirs, table, our_clock=mirror.clock)
        read_at, keys = mirror.clock(), {tuple(hit.key[: len(table.found_by)]) for hit in hits}
        rows, _ = sort_out(sorted(keys), lambda some: look_up(theirs, table, some))
        theirs.close()
        mirror.take_server(server)
        wanted = {hit.digest for hit in hits}
        named = [(row, digest) for row, digest, *_ in mirror.name_matches(table, rows) if digest.hex() in wanted]
        with mirror.transaction():  # so that no scan drops the new items first
            mirror.take_rows(table, [row for row, _ in named], expected=(), read_at=read_at, skew=server.skew)
            return mirror.keep_opened([bytes.fromhex(digest) for digest in wanted])


def _wanted(mirror: Mirror, texts: Sequence[str], within: Reach, *, in_payloads: bool) -> Wanted:
    ids = mirror.tenant_ids([*(within.tenants or ()), *(tenant for _, tenant, _ in within.barred if tenant)])
    return Wanted(
        texts=texts,
        in_payloads=in_payloads,
        tenants=None if within.tenants is None else [ids[tenant] for tenant in within.tenants if tenant in ids],
        barred_types=[job_type for job_type, tenant, _ in within.barred if tenant is None],
        barred_pairs=[(ids[tenant], job_type) for job_type, tenant, _ in within.barred if tenant and tenant in ids],
    )


@contextlib.contextmanager
def _their_table(mirror: Mirror) -> Iterator[tuple[Transaction, Table]]:
    """Connect to the team's database. An error becomes NotSearched, without the server's message."""
    description, table = mirror.description(), None
    try:
        with contextlib.closing(Transaction(parse_url(options.ATTACHED_URL))) as theirs:
            table = inspect(theirs, description)
            yield theirs, table
    except CannotWatch as error:
        raise NotSearched(str(error) if table else "The table cannot be read as it was attached.") from None
    except psycopg.Error as error:
        why = (
            f"The table was not read ({type(error).__name__})." if error.sqlstate else "Your database does not answer."
        )
        raise NotSearched(why) from None
