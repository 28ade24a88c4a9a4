"""The plan of a `fencewatch setup` run: its roles, variables and SQL scripts. setup.py builds and applies it."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from psycopg.conninfo import make_conninfo

from fencewatch.workitems.features.project import installations, role_plan, sign_in, urls
from fencewatch.workitems.features.project.description import Project
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.upgrades import format_1


@dataclass(kw_only=True)
class Plan:
    """Everything that one run of `fencewatch setup` will do."""

    at: dict[str, str]  # the administrator's libpq parameters
    project: Project | None
    is_format_1: bool | None  # None if the database could not be reached
    known: dict[str, str]  # the variables from before this run that still apply
    variables: dict[str, str] = field(default_factory=dict)
    in_environment: set[str] = field(default_factory=set)  # those of `variables` that stay out of the file
    roles: installations.Choice = field(default_factory=installations.Choice)
    exported: dict[str, str] | None = None  # what the environment has, if it holds the installation in place of a file
    person: str | None = None  # who gets all roles
    state: role_plan.State = field(default_factory=role_plan.State)
    scripts: list[str] = field(default_factory=list)  # for the administrator
    passwords: dict[str, str] = field(default_factory=dict)  # by role
    project_script: str = ""  # for the project's role
    grants: list[str] = field(default_factory=list)  # of both kinds of script, in words

    @property
    def database(self) -> str:
        """The database's name on its server."""
        return self.project.database if self.project else self.at["dbname"]

    @property
    def with_former_accounts(self) -> dict[str, str]:
        """The variables, except that users still sign in with the accounts that they had before this run."""
        others = {name: value for name, value in self.variables.items() if "_PEOPLE_" not in name}
        return others | {name: value for name, value in self.known.items() if "_PEOPLE_" in name}

    def dsns(self, known: Mapping[str, str]) -> list[str]:
        """Return the ways to the database: as the project, as the administrator, and by the URL in `known`."""
        own = [known[OWNER]] if urls.names(known.get(OWNER), self.database) else []
        return [
            *(make_conninfo(**one) for one in ([self.project.connection] if self.project else []) + [self.at]),
            *own,
        ]

    def is_for(self, variables: Mapping[str, str]) -> bool:
        """Return whether the URLs in `variables` have the name and the address of the database to set up."""
        places = {sign_in.address(self.at), sign_in.address(self.project.connection if self.project else self.at)}
        owner = variables.get(OWNER)
        return urls.names(owner, self.database) and sign_in.address(urls.parts(owner or "")) in places

    def stored(self, variables: dict[str, str]) -> dict[str, str]:
        """Return those of `variables` that belong in fencewatch.env."""
        kept = {name: value for name, value in variables.items() if name not in self.in_environment}
        return format_1.storable(kept) if self.is_format_1 else kept
