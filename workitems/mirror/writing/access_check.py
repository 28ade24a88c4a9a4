"""Checks that an action could reach the team's table now.

A scan does not prove that, because its open connection survives a change of password. The keeper checks while it scans.
Each web server checks after the keeper has, with its own URL and from its own host, so that no check wakes a database
that sleeps between scans.
"""

import contextlib
import json
import logging
import math
import socket
import threading
import time
from collections.abc import Callable, Mapping

import django.db
import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.mirror.store.mirror import Mirror
from fencewatch.workitems.mirror.table.connection import CannotWatch, cause_of, parse_url
from fencewatch.workitems.mirror.table.database_name import name_of
from fencewatch.workitems.mirror.table.profile import from_stored
from fencewatch.workitems.mirror.table.server import identify
from fencewatch.workitems.mirror.table.table import UNKNOWN_SCHEMA, inspect
from fencewatch.workitems.mirror.writing.transaction import Transaction
from fencewatch.workitems.text.access_faults import Fault, code_of

log = logging.getLogger(__name__)

CHECK_SECONDS = 20
KEEPER = "the keeper"  # as in access_check.sql


def find_fault(address: Mapping[str, str], mirror: Mirror, *, is_keeper: bool = False) -> Fault | None:
    """Begin an action on a new connection, and return what stands in its way. Nothing is locked or written.

    A table to which this role could never write has no fault: it is read-only on purpose.
    """
    expected = mirror.call("SELECT * FROM fencewatch.expected_access(%s)", _writer(address))
    if not expected:
        return None
    ((*scanned, described),) = expected
    try:
        with contextlib.closing(Transaction(address)) as theirs:
            table = inspect(theirs, from_stored(json.loads(described)))
            if not is_keeper:  # the keeper's scan handles another server as a restore
                identity = {part: one for part, one in zip(("server", "database"), scanned, strict=True) if one}
                if not identify(theirs, table, our_clock=mirror.clock).is_same_as(identity):
                    return Fault("other_url", f"its URL names {name_of(address)}")
            if table.read_only:
                is_migrated = table.read_only.startswith(UNKNOWN_SCHEMA)
                return Fault("unknown_schema" if is_migrated else "read_only", table.read_only)
            if table.written and theirs.read("SHOW default_transaction_read_only") == [("on",)]:
                return Fault("read_only", "default_transaction_read_only is on. To act, turn it off for the role")
    except psycopg.errors.LockNotAvailable, psycopg.errors.QueryCanceled:  # a migration, which the scan reports
        return None
    except (CannotWatch, psycopg.ProgrammingError) as error:
        return Fault("read_only", cause_of(error))
    except psycopg.Error as error:
        return Fault(code_of(error), cause_of(error))
    return None


def _writer(address: Mapping[str, str]) -> str:
    return f"{address.get('user', '')}@{name_of(address)}"


class KeeperCheck:
    """The keeper's check, which runs between the statements of a scan, however long that takes."""

    def __init__(self, address: Mapping[str, str], *, say: Callable[[str], None]) -> None:
        self._address, self._say = address, say
        self._checked_at = -math.inf
        self.fault: Fault | None = None

    def run_if_due(self, mirror: Mirror) -> None:
        """Check, unless the last check is recent."""
        if time.monotonic() - self._checked_at >= CHECK_SECONDS:
            self.run(mirror)

    def run(self, mirror: Mirror) -> None:
        """Check, store the result, and say if it has changed."""
        self._checked_at = time.monotonic()
        try:
            fault = find_fault(self._address, mirror, is_keeper=True)
            _store(mirror, KEEPER, self._address, fault)
        except psycopg.Error as error:  # an error of Fencewatch's database, which the scan must not blame on the team's
            log.error("the check of actions could not be stored: %s", cause_of(error))
            return
        if fault and fault != self.fault:
            self._say(f"Actions fail: {fault.detail.rstrip(';')}. {fault.reason.next_step}")
        elif self.fault and not fault:
            self._say("Actions no longer fail.")
        self.fault = fault


def follow_keeper(mirror: Mirror, process: str) -> None:
    """Record that this web server is running, and check its URL if a check is due (fencewatch.claim_access_check)."""
    if mirror.call("SELECT fencewatch.claim_access_check(%s)", process) == [(True,)]:
        try:
            address = parse_url(options.ATTACHED_URL)
        except CannotWatch:
            _store(mirror, process, {}, Fault("unreachable", "FENCEWATCH_ATTACHED_DATABASE_URL is no valid URL"))
        else:
            _store(mirror, process, address, find_fault(address, mirror))


def _store(mirror: Mirror, process: str, address: Mapping[str, str], fault: Fault | None) -> None:
    statement = "SELECT fencewatch.take_access(%s, %s, %s, %s)"
    mirror.call(statement, process, _writer(address), fault and fault.code, fault and fault.detail)


def start_in_web_worker(bind: str) -> None:
    """Follow the keeper in a thread, until the process ends. The workers of one server share their checks."""
    process = f"the dashboard on {socket.gethostname()} ({bind})"  # so that a restarted server replaces its own result

    def follow() -> None:
        while True:
            try:
                with Mirror.connected() as mirror:
                    follow_keeper(mirror, process)
            except (psycopg.Error, django.db.Error) as error:
                log.warning("the check of actions could not be stored: %s", cause_of(error))
            time.sleep(CHECK_SECONDS)

    threading.Thread(target=follow, name="access", daemon=True).start()
