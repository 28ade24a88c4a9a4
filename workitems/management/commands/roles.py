"""`fencewatch roles`: print or run the SQL script that creates the database roles."""

import os
from collections.abc import Mapping
from typing import Any

import psycopg
from django.conf import settings
from django.core.management.base import CommandError, CommandParser

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards.host_user_grants import grant_statements
from fencewatch.workitems.db.guards.role_script import ALIASES, script
from fencewatch.workitems.management.terminal import PlainCommand


def _password(role: str, database: Mapping[str, Any]) -> str | None:
    """Return the password of a DATABASES entry, or None unless the entry logs in as fencewatch_<role>."""
    # Workers that are limited to some tenants log in as other roles.
    return database.get("PASSWORD") if database.get("USER") == role_names.of(role) else None


class Command(PlainCommand):
    help = (
        "Print the SQL script that creates the database roles. A DBA runs it as superuser. The passwords come from the"
        " URLs in the environment, and are written as SCRAM hashes. A role without a URL keeps its password."
    )
    requires_system_checks: list[str] = []

    def add_arguments(self, parser: CommandParser) -> None:
        parser.add_argument(
            "--execute", action="store_true", help="run the script now, as the role in FENCEWATCH_SUPERUSER_URL"
        )

    def handle(self, *args: Any, execute: bool, **options: Any) -> None:
        passwords = {role: _password(role, settings.DATABASES.get(alias, {})) for role, alias in ALIASES.items()}
        try:
            text = script(passwords=passwords)
        except ValueError as error:
            raise CommandError(str(error)) from None
        if settings.PEOPLE_TABLE:
            text += grant_statements(settings.PEOPLE_TABLE, settings.PEOPLE_COLUMNS)
        if not execute:
            self.write_script(text)
            return
        url = os.environ.get("FENCEWATCH_SUPERUSER_URL", "")
        if not url:
            raise CommandError("FENCEWATCH_SUPERUSER_URL is missing. --execute needs it.")
        with psycopg.connect(url) as connection:
            connection.execute(text.encode())
            given = {role_names.of(role): password for role, password in passwords.items()}
            query = "SELECT rolname FROM pg_roles WHERE rolname = ANY (%s) ORDER BY 1"
            found = connection.execute(query, [list(given)]).fetchall()
        self.write_result(
            "Done.", *(f"{name}  password {'set' if given[name] else 'not changed'}" for (name,) in found)
        )
