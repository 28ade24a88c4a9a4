"""Settles the intents of interrupted actions: asks the team's server whether each committed, and audits the answer."""

import json
import logging
import threading
from contextlib import closing
from typing import NamedTuple

import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.connection import Source, parse_url
from fencewatch.workitems.mirror.table.rows import Key, look_up
from fencewatch.workitems.mirror.table.server import Server, identify
from fencewatch.workitems.mirror.table.table import Table, inspect

log = logging.getLogger(__name__)


class Intent(NamedTuple):
    """A change that may have been committed in the team's table, and has no audit entry yet."""

    item_id: int
    tenant_id: str
    operation_id: str
    our_xid: str  # of the action's transaction
    xid: str  # of the team's transaction
    server: str  # as JSON: the identity and the run of the server that gave out `xid`
    version: int  # of the row after the change
    fence: int  # of the item after the change, which only a mapping writes to the row


def recover() -> None:
    """The keeper's periodic task that settles open intents. One that cannot be settled yet waits for the next run."""
    try:
        if fetch_value("SELECT EXISTS (SELECT FROM fencewatch.open_intents())", using="keeper"):
            source = Source(parse_url(options.ATTACHED_URL), ends=threading.Event())
            with Mirror.connected() as mirror, closing(source):
                settle(mirror, source)
    except Exception as error:
        log.error("settling interrupted actions ended early", exc_info=error)


def settle(mirror: Mirror, source: Source) -> None:
    """Audit each intent whose action was interrupted and whose transaction has ended. Nothing is sent again."""
    intents = [Intent(*row) for row in mirror.call("SELECT * FROM fencewatch.open_intents()")]
    table = inspect(source, mirror.description())
    for intent in intents:
        before = identify(source, table, our_clock=mirror.clock)
        outcome = _outcome(source, table, intent, mirror.item(intent.item_id).key_in(table), before)
        after = identify(source, table, our_clock=mirror.clock)
        mirror.take_server(after)
        if outcome and (before.identity, before.run) == (after.identity, after.run):  # one server gave all answers
            statement = "SELECT fencewatch.settle_intent(%s, %s::xid8, %s)"
            if mirror.call(statement, intent.item_id, intent.our_xid, outcome)[0][0]:
                log.warning("an interrupted action is in the audit log now, as %s", outcome)


def _outcome(source: Source, table: Table, intent: Intent, key: Key | None, server: Server) -> str | None:
    """Return the audit outcome of an intent, or None while its transaction runs.

    "committed" alone proves nothing: after a failover, a restore or a crash, another transaction may have the same id.
    """
    former = json.loads(intent.server)
    if not server.is_same_as(former["identity"]):
        return "undecidable"
    try:
        ((status,),) = source.read("SELECT pg_xact_status($1::text::xid8)", [intent.xid])
    except psycopg.errors.InvalidParameterValue:  # the server has not given out this id yet
        return "undecidable"
    if status != "committed":
        return {"in progress": None, "aborted": "busy"}.get(status, "undecidable")
    rows = look_up(source, table, [key] if key else [])
    if any(row.version == intent.version for row in rows):
        return "applied"
    went_back = table.mapped and any((row.fence or 0) < intent.fence for row in rows)
    return "applied" if server.run and server.run == former["run"] and not went_back else "undecidable"
