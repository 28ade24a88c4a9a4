"""The names of this installation's database roles.

PostgreSQL's roles belong to the whole server. So that two installations share none, the second one on a server has the
roles fencewatch2_owner, fencewatch2_web and so on. The source is written with the first one's names, and `apply` puts
in the `prefix` that the users in this process's database URLs have.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar

from fencewatch.workitems.conf import environment

FIRST = "fencewatch"
# The variable that holds each login role's URL.
VARIABLES = {
    "migrator": "FENCEWATCH_OWNER_DATABASE_URL",
    "web": "FENCEWATCH_WEB_DATABASE_URL",
    "accounts": "FENCEWATCH_ACCOUNTS_DATABASE_URL",
    "worker": "FENCEWATCH_WORKER_DATABASE_URL",
    "reconciler": "FENCEWATCH_RECONCILER_DATABASE_URL",
    "keeper": "FENCEWATCH_KEEPER_DATABASE_URL",
    "intake": "FENCEWATCH_INTAKE_DATABASE_URL",
}
ROLES = ("owner", "actions", "keeping", "reconciling", "producer", *VARIABLES)  # as in db/guards/roles.sql

_USER = re.compile(rf"(?:://|\buser=)({FIRST}\d*)_(?:{'|'.join(VARIABLES)})\b")
# A role's name, or the start of all names as a pattern has it, such as '^fencewatch_'.
_NAME = re.compile(rf"\b{FIRST}(?=_(?:{'|'.join(ROLES)}|backup)\b|\\?_(?!\w))|(?<=\bbeside_){FIRST}\b")
_overridden: ContextVar[str | None] = ContextVar("fencewatch_role_prefix", default=None)


@contextmanager
def overridden(by_prefix: str) -> Iterator[None]:
    """Let the block work with the roles of this prefix, whatever the process's URLs say."""
    token = _overridden.set(by_prefix)
    try:
        yield
    finally:
        _overridden.reset(token)


def prefix(variables: Mapping[str, str] | None = None) -> str:
    """Return what the roles' names begin with, according to the URLs in `variables`, or else to this process's."""
    if variables is None and (chosen := _overridden.get()):
        return chosen
    for variable in VARIABLES.values():
        if found := _USER.search(environment.text(variable) if variables is None else variables.get(variable, "")):
            return found[1]
    return FIRST


def of(role: str) -> str:
    """Return the name of one of this installation's roles, such as `owner`."""
    return f"{prefix()}_{role}"


def apply(text: str) -> str:
    """Return SQL or a message with the role names of this installation."""
    return text if prefix() == FIRST else _NAME.sub(prefix(), text)


def every(of_prefix: str) -> list[str]:
    """Return the names of all roles that an installation can have."""
    return [*(f"{of_prefix}_{role}" for role in (*ROLES, "backup")), f"beside_{of_prefix}"]
