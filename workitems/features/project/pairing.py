"""The check that a host project's database is the one of the installation that Fencewatch's variables name.

URLs cannot tell, because a pooler may rename a database. Nothing that is stored can tell, because staging may be a
snapshot of production. So both servers are asked, at the same time, for the database's name and for when they started.
"""

import logging
import signal
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import psycopg
from django.apps import apps
from django.db import OperationalError, connections
from django.db.backends.signals import connection_created
from django.db.utils import load_backend

from fencewatch.workitems.conf import options, role_names
from fencewatch.workitems.conf.databases import DASHBOARD, MAIN, NAME_KEY
from fencewatch.workitems.errors import FencewatchError

log = logging.getLogger(__name__)

AGAIN_SECONDS = 1.0
NOT_OF_INSTALLATION = "the project's database is not that of this installation"
# By alias.
_VARIABLES = role_names.VARIABLES | {"owner": role_names.VARIABLES["migrator"], DASHBOARD: role_names.VARIABLES["web"]}
_PLACE = """
SELECT current_database()::text, extract(epoch FROM pg_postmaster_start_time())::text, pg_is_in_recovery(),
       to_regnamespace('fencewatch') IS NOT NULL
"""
_TABLES = """
SELECT count(DISTINCT relname) FROM pg_class
 WHERE relname = ANY (%s::text[]) AND relkind IN ('r', 'p') AND relnamespace::regnamespace::text <> 'fencewatch'
"""

type Database = Mapping[str, Any]  # an entry of DATABASES, with Django's defaults filled in
type Connect = Callable[[], Any]  # returns a new connection of psycopg


class WrongDatabase(FencewatchError):
    """The project and Fencewatch's variables belong to different environments. The message names both databases."""

    def __init__(self, of_project: str, of_fencewatch: str) -> None:
        super().__init__(
            f"{NOT_OF_INSTALLATION}. The project uses {of_project}, but the FENCEWATCH_..._DATABASE_URL variables lead to"
            f" {of_fencewatch}. Give this process the settings and the variables of one environment."
        )


class MixedVariables(FencewatchError):
    """Two of Fencewatch's URLs belong to different environments. The message names both variables and databases."""


class Undecided(FencewatchError):
    """The databases cannot be compared now, because one is unreachable, restarting or a standby."""

    def __init__(self, why: str) -> None:
        super().__init__(f"the project's database cannot be compared with Fencewatch's now: {why}.")


@dataclass(frozen=True)
class Place:
    """A database's identity (its name and its server's start time), its state, and its host and port."""

    name: str
    started_at: str
    is_standby: bool
    has_installation: bool
    address: str

    def __str__(self) -> str:
        return f"{self.name} at {self.address}"

    def is_same(self, other: Place) -> bool:
        """Return whether both are one database of one running server."""
        return (self.name, self.started_at) == (other.name, other.started_at)


def connect(database: Database) -> Any:
    """Open a connection as Django's backend does, but outside its pool and without its signal."""
    given = {"connect_timeout": 5, **database["OPTIONS"], "pool": None}
    wrapper = load_backend(database["ENGINE"]).DatabaseWrapper({**database, "OPTIONS": given})
    return wrapper.get_new_connection(wrapper.get_connection_params())


@contextmanager
def _session(new: Connect) -> Iterator[Any]:
    try:
        with closing(new()) as connection:
            yield connection
    except psycopg.OperationalError as error:
        raise Undecided(str(error).strip().partition("\n")[0].rstrip(".")) from None


def _place(connection: Any) -> Place:
    with connection.cursor() as cursor:
        cursor.execute(_PLACE)
        return Place(*cursor.fetchone(), address=f"{connection.info.host}:{connection.info.port}")  # type: ignore[misc]


def locate(project: Connect, shards: Iterable[Database]) -> tuple[Place, Place]:
    """Return the place of a project's database, and that of the shard which it is, or else of the first shard.

    Raises: Undecided, if it may be a shard that cannot be compared now.
    """
    pairs, doubts = [], []
    for shard in shards:
        try:
            found, own = _places(project, partial(connect, shard))
        except Undecided as doubt:
            doubts.append(doubt)
            continue
        if found.is_same(own):
            return found, own
        pairs.append((found, own))
    if doubts:
        raise doubts[0]
    return pairs[0]


def is_same(one: Database, other: Database) -> bool:
    """Return whether two entries of DATABASES are seen to lead to the same database now."""
    try:
        return Place.is_same(*_places(partial(connect, one), partial(connect, other)))
    except Undecided:
        return False


def _places(project: Connect, installation: Connect) -> tuple[Place, Place]:
    """Return the places of two databases at one moment, so that a restart does not make one look like two."""
    with _session(project) as theirs, _session(installation) as ours:
        found, own = _place(theirs), _place(ours)
        if not found.is_same(_place(theirs)):  # a pooler has changed servers
            raise Undecided(f"the server of {found} has restarted")
    if found.name == own.name and not found.is_same(own):
        for place in (found, own):
            if place.is_standby:  # it may follow the other, or be a snapshot that is being restored
                raise Undecided(f"{place} is a standby")
    return found, own


def shards_of(databases: Mapping[str, Database], role: str) -> dict[str, Database]:
    """Return, by shard name, the entries of `databases` for one of Fencewatch's aliases, such as `worker`."""
    return {one[NAME_KEY]: one for alias, one in databases.items() if alias.partition("@")[0] == role}


def compare(alias: str, shards: Mapping[str, Database]) -> bool:
    """Return True if the project's `alias` leads to one of the installation's `shards`, False if it is apart on purpose.

    It is apart on purpose if it has no installation of its own, and the installation was not made in another copy of
    the project's database. Raises: WrongDatabase, Undecided.
    """
    expected = shards.get(alias.partition("@")[2], shards[MAIN])
    if not _is_postgres(alias):
        described = f"a database of {connections[alias].display_name}"
        with _session(partial(connect, expected)) as ours:
            own = _place(ours)
    else:
        others = [other for other in shards.values() if other is not expected]
        found, own = locate(partial(connect, connections.settings[alias]), [expected, *others])
        if found.is_same(own):
            return True
        described = str(found)
        if found.has_installation:
            raise WrongDatabase(described, str(own))
    if _has_tables_of_project(expected) and not _has_alias_for(expected, beside=alias):
        raise WrongDatabase(described, str(own))
    return False


def _is_postgres(alias: str) -> bool:
    return bool(load_backend(connections.settings[alias]["ENGINE"]).DatabaseWrapper.vendor == "postgresql")


def _has_tables_of_project(shard: Database) -> bool:
    """Return whether a database has most of this project's tables. Django's own are left out: any project has them."""
    names = {
        model._meta.db_table
        for model in apps.get_models()
        if model._meta.managed and not model.__module__.startswith(("django.", "fencewatch."))
    }
    with _session(partial(connect, shard)) as connection, connection.cursor() as cursor:
        cursor.execute(_TABLES, [sorted(names)])
        return bool(cursor.fetchone()[0] > len(names) / 2)


def _has_alias_for(shard: Database, *, beside: str) -> bool:
    """Return whether the project's settings themselves name this database, as for `enqueue(using=...)`."""
    return any(
        alias != beside and NAME_KEY not in database and _is_postgres(alias) and is_same(database, shard)
        for alias, database in connections.settings.items()
    )


def require_together(databases: Mapping[str, Database], first: str, others: Iterable[str]) -> None:
    """Raise MixedVariables if one of Fencewatch's aliases `others` is seen to lead to another database than `first`."""
    for other in others:
        if other == first or other not in databases:
            continue
        with suppress(Undecided):  # a role that cannot connect does not stop the others
            own, found = _places(partial(connect, databases[first]), partial(connect, databases[other]))
            if not own.is_same(found):
                raise MixedVariables(
                    f"{_VARIABLES[first]} leads to {own}, but {_VARIABLES[other]} to {found}. Give this process the"
                    " variables of one environment."
                )


def require(role: str, *, waits: bool = False) -> None:
    """In a command that has loaded a project, raise WrongDatabase unless its databases suit Fencewatch's alias `role`.

    The project's alias for this process's shard must be compared now: Undecided is raised, or with `waits`, the call
    returns only once both servers answer. No shard may delay another, so the project's other aliases are compared at
    the latest when they first connect. Raises: MixedVariables.
    """
    if options.is_own_project() or not (shard := connections.settings.get(role, {}).get(NAME_KEY)):
        return  # the alias is unset, or the project's own
    role = role.partition("@")[0]
    shards = shards_of(connections.settings, role)
    own = options.DATABASE if shard == MAIN else f"{options.DATABASE}@{shard}"
    later = {alias for alias in connections.settings if alias.partition("@")[0] == options.DATABASE} - {own}
    if own in connections.settings:
        (_wait_for if waits else compare)(own, shards)
    require_together(connections.settings, role, ("owner", "worker", "reconciler", "keeper"))
    if options.DATABASE in later:
        with suppress(Undecided):
            compare(options.DATABASE, shards)
            later.remove(options.DATABASE)
    if later:
        connection_created.connect(partial(_compare_first, later, shards), weak=False)


def _wait_for(alias: str, shards: Mapping[str, Database]) -> None:
    before = {number: signal.signal(number, lambda *_: sys.exit(0)) for number in (signal.SIGTERM, signal.SIGINT)}
    said = ""
    try:
        while True:
            try:
                compare(alias, shards)
            except Undecided as doubt:
                if str(doubt) != said:
                    log.warning("No job starts yet, because %s", doubt)
                said = str(doubt)
                time.sleep(AGAIN_SECONDS)
            else:
                return
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _compare_first(aliases: set[str], shards: Mapping[str, Database], *, connection: Any, **ignored: Any) -> None:
    """Handle connection_created: refuse a connection of one of `aliases`, as its server might, until it has passed."""
    if connection.alias not in aliases:
        return
    try:
        compare(connection.alias, shards)
    except (WrongDatabase, Undecided) as error:
        log.error("The alias %s is not used, because %s", connection.alias, error)
        connection.close()
        raise OperationalError(str(error)) from None
    aliases.discard(connection.alias)
