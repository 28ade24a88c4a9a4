"""The pages compare the high-water marks too, since no worker or keeper may run after a restore."""

from typing import Any
from weakref import WeakSet

from django.db import connections

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.restore import marks

_compared: WeakSet[Any] = WeakSet()


def compare() -> None:
    """Suspend the database if it is behind a mark. Call it outside a transaction."""
    marks.check_in(using=DASHBOARD, advance=False, force=True)


def compare_once() -> None:
    """The same, once for each connection, so that it costs a page nothing. A restore ends all connections."""
    connections[DASHBOARD].ensure_connection()
    if (session := connections[DASHBOARD].connection) not in _compared:
        compare()
        _compared.add(session)
