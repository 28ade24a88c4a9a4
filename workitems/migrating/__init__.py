"""Django migration operations that run online, while workers keep working (docs/internals/migrations.md).

Start with tables.py. Each operation can be killed at any moment and run again. Released migrations import the
operations from here, so their names and arguments never change.
"""

from fencewatch.workitems.migrating.backfill import Backfill
from fencewatch.workitems.migrating.tables import AddColumn, AddIndex, AlterTable

__all__ = ["AddColumn", "AddIndex", "AlterTable", "Backfill"]
