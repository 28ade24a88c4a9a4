"""Finds out whether a database's server can still write, with a role that may write nothing there."""

from django.db import DatabaseError, transaction

from fencewatch.workitems.db.statements import execute

_TEMPORARY_FILES_LIMITED = "53400"


def require_free_space(*, using: str) -> None:
    """Raise a DatabaseError with the SQLSTATE of a full disk if the server cannot write a small temporary file.

    A row would be no test, because it may still fit into a page that its table already has.
    """
    try:
        with transaction.atomic(using=using):
            execute("SET LOCAL work_mem = '64kB'", using=using)
            execute("SELECT count(*) FROM generate_series(1, 5000)", using=using)
            transaction.set_rollback(True, using=using)
    except DatabaseError as error:
        if getattr(error.__cause__, "sqlstate", None) != _TEMPORARY_FILES_LIMITED:
            raise
