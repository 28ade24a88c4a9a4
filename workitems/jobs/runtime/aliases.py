"""Rebinding of a thread's Django aliases, so that all of a same-database job's queries join its transaction."""

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import MAIN, NAME_KEY
from fencewatch.workitems.errors import BadHandler
from fencewatch.workitems.jobs.routes import shard_of

# The statements that a type A handler may send to another database: reads, and Django's connection and transaction
# set-up. `WITH … INSERT` starts like a read but writes, so it does not match.
_READS = re.compile(
    r"[\s(]*(SELECT|WITH|SHOW|SET|SAVEPOINT|RELEASE|ROLLBACK)\b(?!.*[()]\s*(INSERT|UPDATE|DELETE|MERGE)\b)",
    re.IGNORECASE | re.DOTALL,
)


@contextmanager
def all_mean(fenced: BaseDatabaseWrapper, *, of_worker: str) -> Iterator[None]:
    """Within the block, make the aliases for the job's database, and `of_worker`, use the connection `fenced`.

    `fenced` holds the job's transaction. All other connections become read-only.
    """
    leads_there = _test_for(fenced)
    others = {alias: other for alias in connections if (other := connections[alias]) is not fenced}
    rebound = [
        alias for alias, other in others.items() if alias == of_worker or leads_there(alias, other.settings_dict)
    ]
    for other in others.values():
        other.execute_wrappers.append(_only_read)
    try:
        for alias in rebound:
            connections[alias] = fenced
        yield
    finally:
        for alias in rebound:
            connections[alias] = others[alias]
        for other in others.values():
            other.execute_wrappers.remove(_only_read)


@contextmanager
def project_on_shard_of(fenced: BaseDatabaseWrapper) -> Iterator[None]:
    """Within the block, make the host project's alias, such as `default`, lead to the same shard as `fenced`."""
    with ExitStack() as until_the_end:
        if not options.is_own_project() and shard_of(fenced) != MAIN:
            until_the_end.enter_context(_means(options.DATABASE, fenced))
        yield


@contextmanager
def _means(alias: str, connection: BaseDatabaseWrapper) -> Iterator[None]:
    before, connections[alias] = connections[alias], connection
    try:
        yield
    finally:
        connections[alias] = before


def _test_for(fenced: BaseDatabaseWrapper) -> Callable[[str, dict[str, Any]], bool]:
    """Return a function that tells whether the connection `fenced` can stand in for an alias and its settings."""
    of_project, is_own, place = options.DATABASE, options.is_own_project(), _place(fenced.settings_dict)
    declared = (of_project, f"{of_project}@{shard_of(fenced)}")
    has_role = NAME_KEY not in fenced.settings_dict
    session = None if is_own else _session(connections.settings[of_project], has_role)

    def leads_there(alias: str, settings: dict[str, Any]) -> bool:
        # A host project declares this through the option DATABASE, and the DSNs may differ.
        if alias in declared:
            return True
        if is_own or (not settings["NAME"] and not settings["OPTIONS"]):
            return not settings["NAME"] or _place(settings) == place
        # In a host project, another alias for the same database may use another schema, or a role that sees other rows.
        return _session(settings, has_role) == session

    return leads_there


def _place(settings: dict[str, Any]) -> tuple[str, ...]:
    return str(settings["ENGINE"]), str(settings["HOST"]), str(settings["PORT"]), str(settings["NAME"])


def _session(settings: dict[str, Any], with_role: bool) -> tuple[object, ...]:
    given = settings["OPTIONS"]
    role = (settings["USER"], given.get("assume_role")) if with_role else ()
    return (*_place(settings), given.get("service"), given.get("options"), *role)


def _only_read(execute: Callable[..., Any], sql: object, *rest: Any) -> Any:
    if not _READS.match(str(sql)):
        raise BadHandler(
            "a type A handler wrote by a connection that its transaction does not cover: in the settings, its HOST,"
            " PORT, NAME, USER or OPTIONS differ from those of the job's database. If it is the same database, write"
            " them alike; otherwise write there in a job type of another target."
        )
    return execute(sql, *rest)
