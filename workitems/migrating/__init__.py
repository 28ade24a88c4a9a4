"""Operations for migrations that run while work goes on (docs/internals/migrations.md).

Released migrations import them from here, so their names and arguments never change. Each can be killed at any moment
and run again.
"""

from fencewatch.workitems.migrating.backfill import Backfill
from fencewatch.workitems.migrating.tables import AddColumn, AddIndex, AlterTable

__all__ = ["AddColumn", "AddIndex", "AlterTable", "Backfill"]
