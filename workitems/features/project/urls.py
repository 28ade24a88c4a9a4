"""Chooses the database URLs of fencewatch.env. A URL that is there already stays as somebody has written it."""

import os
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from urllib.parse import quote

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from fencewatch.workitems.db import poolers
from fencewatch.workitems.features.project import database_setup, environment_file
from fencewatch.workitems.features.project.database_setup import VARIABLES, CannotSetUp
from fencewatch.workitems.features.project.description import Project
from fencewatch.workitems.features.project.sign_in import address

OWNER = VARIABLES["migrator"]
_COMPARED = ("host", "port", "sslmode", "sslrootcert")
_NO_DIRECT_WAY = (
    "{} leads to a connection pooler, such as PgBouncer, and Fencewatch's workers need sessions of their own. Repeat"
    " this with PostgreSQL's own host and port in --admin-url. Your project keeps its pooler. Nothing was changed."
)


def parts(url: str) -> dict[str, str]:
    """Return the libpq parameters of a URL."""
    return {name: str(value) for name, value in conninfo_to_dict(url).items()}


def names(url: str | None, database: str) -> bool:
    """Return whether `url` is set, and names this database."""
    return parts(url or "").get("dbname") == database


def is_of_another_database(known: Mapping[str, str], database: str) -> bool:
    """Return whether the variables `known` were written for a database of another name, as in a copied file."""
    return OWNER in known and parts(known[OWNER]).get("dbname") != database


def direct_place(at: Mapping[str, str], project: Project | None, *, say: Callable[[str], None]) -> dict[str, str]:
    """Return the libpq parameters for new URLs: the project's, or the administrator's (`at`) to bypass a pooler."""
    if project and not poolers.is_any_pooler(make_conninfo(**project.connection)):
        return {**at, **{name: value for name, value in project.connection.items() if name not in ("user", "password")}}
    if (project and address(at) == address(project.connection)) or poolers.is_any_pooler(make_conninfo(**at)):
        is_project = project is not None and at == project.connection
        raise CannotSetUp(_NO_DIRECT_WAY.format("the project's database setting" if is_project else "--admin-url"))
    if not project:
        return dict(at)
    say(f"The project uses a pooler, such as PgBouncer. Fencewatch connects directly, to {':'.join(address(at))}.")
    return {name: value for name, value in at.items() if name not in ("sslcert", "sslkey")}


def complete(
    known: Mapping[str, str], at: Mapping[str, str], project: Project | None, *, prefix: str, say: Callable[[str], None]
) -> dict[str, str]:
    """Return the URL of each role: the one in `known`, or else a new one for the roles with `prefix`. Raises CannotSetUp.

    `at` holds the administrator's connection parameters. If `known` is for another database of the same server, only
    the database's name changes in its URLs.
    """
    urls = {variable: known[variable] for variable in VARIABLES.values() if known.get(variable)}
    database = project.database if project else at["dbname"]
    if OWNER not in urls:
        place = direct_place(at, project, say=say)
    else:
        if poolers.is_pooler(urls[OWNER]):
            raise CannotSetUp(f"{poolers.advice(OWNER)} Nothing was changed.")
        place = parts(urls[OWNER])
        is_copy = is_of_another_database(known, database)
        require_same_server(place, project.connection if project else at, at, must_be_sure=is_copy)
        if is_copy:
            say(f"{environment_file.path()} is for the database {place['dbname']}. Its URLs will name {database}.")
            urls = {variable: _renamed(url, database) for variable, url in urls.items()}
        elif project and (differing := _differences(place, project.connection)):
            say(
                f"  note: the URLs in {environment_file.path()} stay as they are. They differ from {project.settings}"
                f" in {', '.join(differing)}."
            )
    passwords = database_setup.passwords(known)
    return database_setup.addresses(place | {"dbname": database}, passwords, known={}, prefix=prefix) | urls


def require_one_server(at: Mapping[str, str], project: Project) -> None:
    """Raise CannotSetUp if the administrator, with the parameters `at`, reaches another server than the project."""
    if address(at) != address(project.connection) and len({_server(at), _server(project.connection)} - {None}) > 1:
        raise CannotSetUp(
            f"--admin-url leads to another server than {project.settings}, whose database is at"
            f" {':'.join(address(project.connection))}. Nothing was changed."
        )


def require_same_server(
    owner: Mapping[str, str], wanted: Mapping[str, str], at: Mapping[str, str], *, must_be_sure: bool
) -> None:
    """Raise CannotSetUp if the `owner`'s URL leads to another server than the parameters `wanted` and `at`."""
    if address(owner) in (address(wanted), address(at)):
        return
    servers = _server(owner), _server(wanted)
    if must_be_sure if None in servers else servers[0] != servers[1]:
        source, apart = (
            (OWNER, "remove the first one's variables")
            if owner == parts(os.environ.get(OWNER, ""))
            else (environment_file.path(), "name another file in FENCEWATCH_ENV_FILE")
        )
        raise CannotSetUp(
            f"{source} leads to {':'.join(address(owner))}/{owner.get('dbname', '')}, but the database to set up is"
            f" {':'.join(address(wanted))}/{wanted['dbname']}. If it has moved, correct the URLs. For a second"
            f" installation, {apart}. Nothing was changed."
        )


def _server(connection: Mapping[str, str]) -> object:
    """Return a value that is equal for all connections to one server, or None if the server does not tell."""
    with suppress(psycopg.Error), database_setup.connect(make_conninfo(**connection)) as session:
        return session.execute("SELECT extract(epoch FROM pg_postmaster_start_time())").fetchone()
    return None


def _differences(ours: Mapping[str, str], theirs: Mapping[str, str]) -> list[str]:
    ours, theirs = {"port": "5432", **ours}, {"port": "5432", **theirs}
    return [name for name in _COMPARED if ours.get(name) != theirs.get(name)]


def _renamed(url: str, database: str) -> str:
    name = quote(database, safe="")
    url = re.sub(r"^(\w+://[^/?]*)/[^?]*", lambda found: f"{found[1]}/{name}", url)
    return re.sub(r"(?<=[?&]dbname=)[^&]*", lambda _: name, url)
