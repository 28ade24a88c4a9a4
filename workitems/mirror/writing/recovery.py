"""Settles the intents of interrupted actions: asks the team's server whether each committed, and audits the answer."""

import json
import logging
import threading
from collections import defaultdict
from contextlib import closing
from typing import NamedTuple

import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.connection import Source, parse_url
from fencewatch.workitems.mirror.table.rows import look_up
from fencewatch.workitems.mirror.table.server import Server, identify
from fencewatch.workitems.mirror.table.table import Table, inspect

log = logging.getLogger(__name__)


class Intent(NamedTuple):
    """One row's change that may have been committed in the team's table, and has no audit entry yet."""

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
    groups: defaultdict[tuple[str, str], list[Intent]] = defaultdict(list)
    for intent in map(Intent._make, mirror.call("SELECT * FROM fencewatch.open_intents()")):
        groups[intent.server, intent.xid].append(intent)
    table = inspect(source, mirror.description())
    for group in groups.values():
        before = identify(source, table, our_clock=mirror.clock)
        outcomes = _outcomes(mirror, source, table, group, before)
        after = identify(source, table, our_clock=mirror.clock)
        mirror.take_server(after)
        if (before.identity, before.run) != (after.identity, after.run):  # one server must give all answers
            continue
        for intent, outcome in outcomes.items():
            statement = "SELECT fencewatch.settle_intent(%s, %s::xid8, %s)"
            if mirror.call(statement, intent.item_id, intent.our_xid, outcome)[0][0]:
                log.warning("an interrupted action is in the audit log now, as %s", outcome)


def _outcomes(mirror: Mirror, source: Source, table: Table, group: list[Intent], server: Server) -> dict[Intent, str]:
    """Return the audit outcomes of the changes that share one transaction. There are none while that runs.

    "committed" alone proves nothing: after a failover, a restore or a crash, another transaction may have the same id.
    """
    former = json.loads(group[0].server)
    status = _status(source, group[0].xid) if server.is_same_as(former["identity"]) else None
    if status == "in progress":
        return {}
    if status != "committed":
        return dict.fromkeys(group, "busy" if status == "aborted" else "undecidable")
    keys = {intent: mirror.item(intent.item_id).key_in(table) for intent in group}
    found, outcomes = look_up(source, table, {key for key in keys.values() if key}), {}
    for intent, key in keys.items():
        rows = [row for row in found if row.key_in(table) == key]
        went_back = table.mapped and any((row.fence or 0) < intent.fence for row in rows)
        is_same_run = server.run and server.run == former["run"] and not went_back
        is_applied = is_same_run or any(row.version == intent.version for row in rows)
        outcomes[intent] = "applied" if is_applied else "undecidable"
    return outcomes


def _status(source: Source, xid: str) -> str | None:
    try:
        ((status,),) = source.read("SELECT pg_xact_status($1::text::xid8)", [xid])
    except psycopg.errors.InvalidParameterValue:  # the server has not given out this id yet
        return None
    return status and str(status)
