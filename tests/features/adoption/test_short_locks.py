"""While an adoption or its undoing blocks the workers, it does no work that grows with the table."""

from contextlib import contextmanager
from unittest.mock import patch

import psycopg
from psycopg.pq import TransactionStatus

from fencewatch.workitems.features import adoption
from tests.features.adoption.undoing import archive, undo

ROWS = 5_000
PROGRESS = """
SELECT (SELECT coalesce(sum(pg_stat_get_xact_tuples_returned(oid) + pg_stat_get_xact_tuples_inserted(oid)), 0)
          FROM pg_class WHERE oid >= 16384),
       EXISTS (SELECT FROM pg_locks JOIN pg_class c ON c.oid = relation
                WHERE pid = pg_backend_pid() AND relname = 'work_item' AND relkind = 'r'
                  AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))
"""


@contextmanager
def rows_under_lock():
    """Collect the rows that each statement reads or inserts in a transaction that keeps writers out of the table."""
    execute, found = psycopg.Cursor.execute, []

    def progress(connection):
        status = connection.info.transaction_status
        if status == TransactionStatus.INERROR or (status == TransactionStatus.IDLE and connection.autocommit):
            return 0, False
        return execute(psycopg.Cursor(connection), PROGRESS).fetchone()

    def counted(cursor, statement, *values, **options):
        before, _ = progress(cursor.connection)
        result = execute(cursor, statement, *values, **options)
        after, is_locked = progress(cursor.connection)
        if is_locked:
            found.append((after - before, str(statement)[:200]))
        return result

    with patch.object(psycopg.Cursor, "execute", counted):
        yield found


def test_no_statement_under_the_table_lock_reads_the_table(make_old, monkeypatch):
    monkeypatch.setattr("fencewatch.workitems.features.adoption.undo.LONG_QUEUE", ROWS // 100)
    old = make_old(ROWS)
    old.run_printed_scripts()  # one statement, which checks the rows before it locks
    with rows_under_lock() as adopting:
        adoption.adopt(workers=[old.role])
    with old.superuser() as superuser:
        assert archive(superuser) > ROWS / 5
    with rows_under_lock() as undoing:
        undo(old)

    for rows, statement in (max(adopting), max(undoing)):
        assert rows < ROWS / 5, statement
