"""Restore detection in the dashboard, which may be the only process running after a database restore."""

from typing import Any
from weakref import WeakSet

from django.db import connections

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.restore import marks

_compared: WeakSet[Any] = WeakSet()


def compare() -> None:
    """Suspend the database if it is behind its high-water mark, as after a restore. Call this outside a transaction."""
    marks.check_in(using=DASHBOARD, advance=False, force=True)


def compare_once() -> None:
    """Check for a database restore once per connection. That is enough, because a restore closes all connections."""
    connections[DASHBOARD].ensure_connection()
    if (session := connections[DASHBOARD].connection) not in _compared:
        compare()
        _compared.add(session)
