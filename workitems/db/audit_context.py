"""Audit context: what a command tells the audit log about itself.

The log also has the database role, which proves it.
"""

import contextlib
import getpass
from collections.abc import Iterator

from django.db import transaction

from fencewatch.version import __version__
from fencewatch.workitems.db.statements import execute


@contextlib.contextmanager
def audit_context(*, reason: str = "", using: str = "owner") -> Iterator[None]:
    """A transaction whose audit entries name the system user, this version and the reason."""
    with transaction.atomic(using=using):
        execute(
            "SELECT set_config('fencewatch.os_user', %s, true), set_config('fencewatch.software_version', %s, true),"
            " set_config('fencewatch.reason', %s, true)",
            [system_user(), __version__, reason],
            using=using,
        )
        yield


def system_user() -> str:
    """Who runs this process."""
    try:
        return getpass.getuser()
    except (OSError, KeyError):  # a user id without a name, as in many containers
        return "unknown"
