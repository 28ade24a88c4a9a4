"""Decides which exported URLs and keys of Fencewatch's own database apply to a start of `fencewatch attach`."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field

import psycopg

from fencewatch.dashboard.embedded import LASTING_DATABASE, lasting_database, postgres
from fencewatch.dashboard.embedded.serving import Say
from fencewatch.dashboard.embedded.their_url import place
from fencewatch.workitems.conf import environment
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import database_setup, environment_file, setup_checks, urls
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.setup.setup_mirror import DATA
from fencewatch.workitems.features.setup.setup_steps import ATTACHED
from fencewatch.workitems.mirror.table.database_name import name_of

_SECRETS = (*database_setup.VARIABLES.values(), "FENCEWATCH_SECRET_KEY", "FENCEWATCH_CONTEXT_KEY")
_OF_OTHERS = ("OTHER_DATABASES", "REPLICAS", "PROJECT", "PEOPLE_TABLE", "PEOPLE_COLUMNS")


@dataclass(frozen=True)
class Exported:
    """The variables that override fencewatch.env. With `replaces_file` they are all, and no file is written."""

    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    replaces_file: bool = False


def take(known: Mapping[str, str], *, say: Say) -> Exported:
    """Return what applies beside `known`, the content of fencewatch.env, and unset the rest. Raises FencewatchError."""
    setup_checks.require_valid(known)
    exported = {name: value for name in _SECRETS if (value := environment.text(name))}
    require_same_installation(known, exported | {ATTACHED: environment.text(ATTACHED)}, say=say)
    if _is_on_server(known):
        return Exported(exported)
    if _is_on_server(exported) and (attached := environment.text(ATTACHED)):
        if missing := [name for name in _SECRETS if name not in exported]:
            raise FencewatchError(
                f"the environment names a database for Fencewatch's own data, but lacks {', '.join(missing)}."
            )
        return Exported(exported | {ATTACHED: attached}, replaces_file=True)
    if _is_on_server(exported):
        say(
            f"The exported URLs of Fencewatch's own database are ignored: without {ATTACHED}, they count as another"
            " installation's. Unset them before you run other commands here."
        )
    for name in (*_SECRETS, *(f"FENCEWATCH_{other}" for other in _OF_OTHERS)):
        os.environ.pop(name, None)
    return Exported()


def require_same_installation(known: Mapping[str, str], exported: Mapping[str, str], *, say: Say) -> None:
    """Raise FencewatchError if `exported` URLs lead away from this folder's data, as from a copy to its original."""
    file = environment_file.path()
    if _is_on_server(known):
        both = [name for name in database_setup.VARIABLES.values() if name in known and name in exported]
        unchecked = set()
        for name in both:
            try:
                if _are_two_databases(known[name], exported[name]):
                    raise FencewatchError(
                        f"the exported {name} leads to another database than the one in {file}, which still answers."
                        " Unset the exported URLs of Fencewatch's own database. If it has moved, correct the file."
                    )
            except psycopg.Error:  # a URL that replaces one out of reach may follow a failover
                unchecked.add(name_of(place(exported[name])))
        if unchecked:
            say(
                f"Exported URLs put Fencewatch's own data in {', '.join(sorted(unchecked))}, and override {file}."
                " One of the two refuses a connection, so it is unknown whether both are the same installation."
            )
    elif _is_on_server(exported) and exported.get(ATTACHED):
        folder = file.absolute().parent
        lasting_database.require_whole(folder)
        if OWNER in known or postgres.has_data(folder / DATA):
            raise FencewatchError(
                f"this folder has an embedded database, but exported URLs such as {OWNER} lead to one on a server."
                " Unset them, or run this in another folder."
            )


def _are_two_databases(first: str, second: str) -> bool:
    """Return whether the URLs lead to different databases. Raises psycopg.Error."""
    if place(first) == place(second):
        return False
    identity = "SELECT extract(epoch FROM pg_postmaster_start_time()), current_database()"
    with database_setup.connect(first) as one, database_setup.connect(second) as other:
        return one.execute(identity).fetchone() != other.execute(identity).fetchone()


def _is_on_server(variables: Mapping[str, str]) -> bool:
    own = [variables[name] for name in database_setup.VARIABLES.values() if name in variables]
    return bool(own) and not urls.names(variables.get(OWNER, own[0]), LASTING_DATABASE)
