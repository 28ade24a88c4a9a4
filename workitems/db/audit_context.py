"""Details that a command adds to its audit log entries: the OS user, the Fencewatch version and a reason.

These values are self-reported. Each entry also records the database role, which PostgreSQL has authenticated.
"""

import contextlib
import getpass
from collections.abc import Iterator

from django.db import transaction

from fencewatch.version import __version__
from fencewatch.workitems.db.statements import execute


@contextlib.contextmanager
def audit_context(*, reason: str = "", using: str = "owner") -> Iterator[None]:
    """Open a transaction whose audit entries record the OS user, the Fencewatch version and `reason`."""
    with transaction.atomic(using=using):
        execute(
            "SELECT set_config('fencewatch.os_user', %s, true), set_config('fencewatch.software_version', %s, true),"
            " set_config('fencewatch.reason', %s, true)",
            [system_user(), __version__, reason],
            using=using,
        )
        yield


def system_user() -> str:
    """Return the name of the OS user that runs this process, or "unknown"."""
    try:
        return getpass.getuser()
    except OSError, KeyError:  # a user id without a name, as in many containers
        return "unknown"
