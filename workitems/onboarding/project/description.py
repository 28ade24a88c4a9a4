"""Description: what `fencewatch setup` has to know of the project in the current folder.

The project has settings of its own, so this runs as a program of its own: `python -m
fencewatch.workitems.onboarding.project.description shop.settings` prints it as JSON.
"""

import json
import subprocess
import sys
from dataclasses import asdict, dataclass, field
from typing import Any

from django.core.exceptions import ImproperlyConfigured
from django.db import OperationalError, connections

_LIBPQ = ("dbname", "user", "password", "host", "port", "sslmode", "sslrootcert", "sslcert", "sslkey", "service")


@dataclass(frozen=True, kw_only=True)
class Project:
    """A Django project: where its database is, and which tables its models have there."""

    settings: str
    connection: dict[str, str]  # in libpq's words, with the password
    role: str
    schemas: list[str]  # its search path, as far as the schemas exist
    tables: list[str] = field(default_factory=list)  # as SQL names; those of later migrations are missing
    # What people sign in with there, as options of ours: the table, its columns, and the hashers.
    people: dict[str, str] = field(default_factory=dict)


def read(settings: str) -> Project:
    """Ask the project. Raises: ImproperlyConfigured, with the last line of its error."""
    asked = subprocess.run(
        [sys.executable, "-m", __name__, settings], capture_output=True, text=True, check=False, timeout=120
    )
    if asked.returncode:
        why = (asked.stderr.strip() or "it ended without a word").splitlines()[-1]
        raise ImproperlyConfigured(f"the project {settings} cannot be read: {why}")
    return Project(**json.loads(asked.stdout.splitlines()[-1]))


def describe(settings: str) -> Project:
    """Describe the project that this process has joined."""
    from django.apps import apps

    from fencewatch.workitems.conf import options

    connection: Any = connections[options.DATABASE]
    if connection.vendor != "postgresql":
        raise ImproperlyConfigured(
            f"its database {options.DATABASE} is {connection.display_name}, and Fencewatch needs PostgreSQL. If another"
            " alias of DATABASES is PostgreSQL, name it in FENCEWATCH_DATABASE."
        )
    names = {
        connection.ops.quote_name(model._meta.db_table)
        for model in apps.get_models(include_auto_created=True)
        if not model._meta.proxy
    }
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT current_user, current_schemas(false)::text[],"
            " ARRAY(SELECT to_regclass(n)::text FROM unnest(%s::text[]) n WHERE to_regclass(n) IS NOT NULL ORDER BY 1)",
            [sorted(names)],
        )
        role, schemas, tables = cursor.fetchone()
    return Project(
        settings=settings,
        connection={
            name: str(value) for name, value in connection.get_connection_params().items() if name in _LIBPQ and value
        },
        role=role,
        schemas=schemas,
        tables=tables,
        people=_people(connection),
    )


def _people(connection: Any) -> dict[str, str]:
    """The user model in the words of FENCEWATCH_PEOPLE_TABLE and its neighbours; nothing if it is not in this database."""
    from django.conf import settings
    from django.contrib.auth import get_user_model

    try:
        meta = get_user_model()._meta
    except ImproperlyConfigured:
        return {}
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT n.nspname || '.' || c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace"
            " WHERE c.oid = to_regclass(%s)",
            [connection.ops.quote_name(meta.db_table)],
        )
        found = cursor.fetchone()
    if found is None or meta.pk is None:
        return {}
    columns = {field.name: str(field.column) for field in meta.concrete_fields}
    wanted = (meta.pk.name, get_user_model().USERNAME_FIELD, "password", *({"is_active"} & columns.keys()))
    return {
        "FENCEWATCH_PEOPLE_TABLE": found[0],
        "FENCEWATCH_PEOPLE_COLUMNS": ",".join(columns[name] for name in wanted),
        "FENCEWATCH_PEOPLE_HASHERS": ",".join(settings.PASSWORD_HASHERS),
    }


def main(settings: str) -> None:
    """Print the description. What is wrong is the last line of the errors."""
    from fencewatch.workitems.onboarding.project import host

    try:
        host.join(settings)
        sys.stdout.write(f"\n{json.dumps(asdict(describe(settings)))}\n")
    except (ImproperlyConfigured, OperationalError) as error:
        sys.exit(" ".join(str(error).split()))


if __name__ == "__main__":
    main(sys.argv[1])
