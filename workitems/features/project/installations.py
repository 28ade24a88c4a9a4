"""Chooses the database roles for a set-up, so that no two installations on one server share a password or a key."""

import re
import secrets
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.conf.databases import parsed_addresses
from fencewatch.workitems.conf.role_names import FIRST, VARIABLES
from fencewatch.workitems.features.project import database_setup
from fencewatch.workitems.features.project.database_setup import CannotSetUp

SEPARATE = "fencewatch setup --new-passwords --admin-url URL"
_SHARDS = "FENCEWATCH_OTHER_DATABASES"
# For each prefix of roles on the server: whether its owner has the schema here, whether the roles script has run here,
# and the other databases in which it has. Any role may ask.
_PREFIXES = r"""
SELECT p.prefix,
       EXISTS (SELECT FROM pg_namespace n WHERE n.nspname = 'fencewatch' AND n.nspowner = p.owner),
       coalesce(bool_or(d.datname = current_database()), false),
       array_remove(array_agg(DISTINCT nullif(d.datname, current_database())), NULL)::text[]
  FROM (SELECT DISTINCT prefix, to_regrole(prefix || '_owner') AS owner
          FROM pg_roles, substring(rolname FROM '^(fencewatch\d*)_(?:owner|migrator)$') prefix
         WHERE prefix IS NOT NULL) p
  LEFT JOIN pg_shdepend s ON s.refclassid = 'pg_authid'::regclass AND s.refobjid = p.owner
  LEFT JOIN pg_database d ON d.oid = CASE WHEN s.classid = 'pg_database'::regclass THEN s.objid ELSE s.dbid END
 GROUP BY p.prefix, p.owner
"""
_STILL_FREE = """\
DO $free$
BEGIN
    IF NOT has_database_privilege(to_regrole('fencewatch_owner'), current_database(), 'CREATE') THEN
        RAISE EXCEPTION 'another database has the roles fencewatch_*, and this script would replace their passwords'
            USING HINT = 'Repeat `fencewatch setup`, where it can reach this database. It then chooses other names.';
    END IF;
END
$free$;
"""


@dataclass(frozen=True, kw_only=True)
class Server:
    """The installations on a server, by the prefix of their roles, as one of its databases sees them."""

    database: str = ""
    here: str | None = None  # owns the schema fencewatch in this database
    prepared: list[str] = field(default_factory=list)  # the roles script has run for them in this database
    elsewhere: dict[str, list[str]] = field(default_factory=dict)  # the other databases of each

    def others(self, prefix: str, *, shards: Collection[str] = ()) -> list[str]:
        """Return the databases of other installations that use these roles. Shards and test databases are none."""
        found = self.elsewhere.get(prefix, [])
        of_tests = re.compile(rf"test_{re.escape(self.database)}(_(gw)?\d+)?")  # as Django and pytest-django name them
        return [name for name in found if name not in shards and not of_tests.fullmatch(name)]

    def free(self) -> str:
        """Return the first prefix that no role has."""
        names = (FIRST if number == 1 else f"{FIRST}{number}" for number in count(1))
        return next(name for name in names if name not in self.elsewhere)


@dataclass(frozen=True, kw_only=True)
class Choice:
    """The roles that a set-up uses."""

    prefix: str = FIRST
    former: str | None = None  # the prefix of other roles, which have Fencewatch's tables here and must give them up
    renews: bool = False  # the known passwords and keys are another installation's
    shared_with: list[str] = field(default_factory=list)  # other installations' databases that keep using these roles


def survey(connection: psycopg.Connection[Any]) -> Server:
    """Read which installations the server of `connection` has."""
    rows = connection.execute(_PREFIXES).fetchall()
    return Server(
        database=connection.execute("SELECT current_database()").fetchall()[0][0],
        here=next((prefix for prefix, has_schema, _, _ in rows if has_schema), None),
        prepared=sorted(prefix for prefix, _, is_prepared, _ in rows if is_prepared),
        elsewhere={prefix: others for prefix, _, _, others in rows},
    )


def read(dsns: Iterable[str]) -> Server:
    """Return the `survey` of the first DSN that connects. If none does, the server counts as empty."""
    for dsn in dsns:
        with suppress(psycopg.OperationalError), database_setup.connect(dsn) as connection:
            return survey(connection)
    return Server()


def shards_in(variables: Mapping[str, str]) -> list[str]:
    """Return the database names of the shards other than `main`."""
    return [place["dbname"] for place in parsed_addresses(_SHARDS, variables.get(_SHARDS, "")).values()]


def choose(server: Server, known: Mapping[str, str], *, may_replace: bool) -> Choice:
    """Choose the roles for the database of `server`, given the variables `known`. Raises CannotSetUp.

    An installation keeps its roles, unless `may_replace` is set and another one uses them too.
    """
    url = next((known[variable] for variable in VARIABLES.values() if known.get(variable)), None)
    given = role_names.prefix(known) if url else None
    named = conninfo_to_dict(url).get("dbname") if url else server.database
    is_copy = bool(server.database) and named != server.database
    shards = [] if is_copy else shards_in(known)
    if server.here and given not in (None, server.here):
        if users := server.others(str(given), shards=shards):
            raise CannotSetUp(
                f"the URLs have the roles {given}_*, which {', '.join(users)} uses. The tables in {server.database} belong"
                f" to the roles {server.here}_*. Use the URLs of these. If they are lost, remove the URLs but keep the"
                " keys, and add --new-passwords, with --print-env if you have no file. Nothing was changed."
            )
        if is_copy or not may_replace:
            raise CannotSetUp(_belongs_to_others(server, str(given), may_take=not is_copy))
        return Choice(prefix=str(given), former=server.here)
    if server.here:
        shared_with = server.others(server.here, shards=shards)
        if not (shared_with and may_replace):
            return Choice(prefix=server.here, shared_with=shared_with)
        if shards:
            raise CannotSetUp(
                f"this installation shares its roles with {', '.join(shared_with)}, and has shards, whose roles set-up"
                f" cannot change. Run `{SEPARATE}` in the other installation instead. Nothing was changed."
            )
        return Choice(prefix=server.free(), former=server.here, renews=True)
    if given in server.prepared:  # an administrator has given these roles this database
        return Choice(prefix=str(given), shared_with=server.others(str(given), shards=shards))
    if given:
        is_taken = server.others(given, shards=shards) or (is_copy and named in server.elsewhere.get(given, ()))
        return Choice(prefix=server.free(), renews=True) if is_taken else Choice(prefix=given)
    unused = [prefix for prefix in sorted(server.elsewhere) if not server.others(prefix)]
    left_over = [prefix for prefix in unused if may_replace or prefix in server.prepared]
    return Choice(prefix=min(left_over, key=lambda prefix: prefix not in server.prepared, default=server.free()))


def _belongs_to_others(server: Server, given: str, *, may_take: bool) -> str:
    step = (
        f"If it is a copy that this installation should take over, run `{SEPARATE}`."
        if may_take
        else "Use the variables of that database."
    )
    return (
        f"the tables in {server.database} belong to the roles {server.here}_*, but the URLs have the roles {given}_*."
        f" {step} Nothing was changed."
    )


def renewed(variables: Mapping[str, str], prefix: str) -> dict[str, str]:
    """Return `variables` with new keys, and with new roles and passwords in URLs that otherwise stay as they are."""
    found = {name: value for name, value in database_setup.new_secrets().items() if name in variables}
    for role, variable in VARIABLES.items():
        place = re.sub(r"^\w+://([^/?]*@)?", "", variables[variable])
        place = re.sub(r"(?<=[?&])(user|password)=[^&]*&?", "", place).rstrip("?&")
        found[variable] = f"postgresql://{prefix}_{role}:{secrets.token_urlsafe(24)}@{place}"
    return {**variables, **found}


def unless_taken() -> str:
    """Return SQL that fails if another database has got the roles that a script is about to create."""
    return role_names.apply(_STILL_FREE)


def about_sharing(databases: Collection[str]) -> str:
    """Return the warning for an installation whose roles these other databases use too."""
    return (
        f"this installation shares its roles and passwords with the database {', '.join(databases)}, so each can read"
        " and change the other. To give this one its own, stop its processes, and run:"
    )
