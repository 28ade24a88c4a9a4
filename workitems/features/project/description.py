"""Collects the facts that `fencewatch setup` needs about the Django project in the current directory.

The project has its own settings, so this module runs in a subprocess and prints the facts as JSON.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from typing import Any

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import OperationalError, connections, router
from psycopg.conninfo import make_conninfo

from fencewatch.workitems.db.statements import fetch_row

_LIBPQ = (
    *("dbname", "user", "password", "passfile", "host", "port", "service"),
    *("sslmode", "sslrootcert", "sslcert", "sslkey"),
)
_FACTS = """
SELECT current_user, current_database(), current_schemas(false)::text[],
       ARRAY(SELECT to_regclass(n)::text FROM unnest(%s::text[]) n WHERE to_regclass(n) IS NOT NULL ORDER BY 1),
       ARRAY(SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
              WHERE n.nspname = ANY (current_schemas(false))
                AND CASE c.relkind WHEN 'S' THEN has_sequence_privilege(c.oid, 'USAGE') END
              ORDER BY 1)
"""


@dataclass(frozen=True, kw_only=True)
class Project:
    """A Django project's database connection, role and model tables, as `fencewatch setup` needs them."""

    settings: str
    connection: dict[str, str]  # libpq parameters, including the password
    role: str
    schemas: list[str]  # the existing schemas on its search path
    database: str = ""  # its name on the server; a pooler may offer it under another
    tables: list[str] = field(default_factory=list)  # quoted for SQL; only those that exist already
    sequences: list[str] = field(default_factory=list)  # likewise; those in its schemas that it may use
    same_database_role: str = ""  # the option SAME_DATABASE_ROLE, if its settings or the environment have it
    # The FENCEWATCH_PEOPLE_* options that describe its user model: table, columns and password hashers.
    people: dict[str, str] = field(default_factory=dict)


def read(settings: str) -> Project:
    """Describe the Django project whose settings module is `settings`, in a subprocess. Raises ImproperlyConfigured."""
    asked = subprocess.run(
        [sys.executable, "-m", __name__, settings], capture_output=True, text=True, check=False, timeout=120
    )
    if asked.returncode:
        why = (asked.stderr.strip() or "it exited without an error message").splitlines()[-1]
        raise ImproperlyConfigured(f"the project {settings} cannot be read: {why}")
    return Project(**json.loads(asked.stdout.splitlines()[-1]))


@contextmanager
def session(project: Project) -> Iterator[psycopg.Connection[Any]]:
    """Open a transaction under the project's role. It leaves no session state, so it works through a pooler."""
    with psycopg.connect(make_conninfo(**project.connection), connect_timeout=5, prepare_threshold=None) as connection:
        connection.execute("SELECT set_config('role', %s, true)", [project.role])  # Django's option assume_role
        if project.schemas:  # the names of its tables are relative to these
            path = "SELECT set_config('search_path', string_agg(quote_ident(s), ', '), true) FROM unnest(%s::text[]) s"
            connection.execute(path, [project.schemas])
        yield connection


def describe(settings: str) -> Project:
    """Return the database connection, role and tables of the Django project that this process has already loaded."""
    from django.apps import apps
    from django.conf import settings as loaded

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
    role, database, schemas, tables, sequences = fetch_row(_FACTS, [sorted(names)], using=connection.alias)
    return Project(
        settings=settings,
        connection={
            name: str(value) for name, value in connection.get_connection_params().items() if name in _LIBPQ and value
        },
        role=role,
        schemas=schemas,
        database=database,
        tables=tables,
        sequences=sequences,
        same_database_role=os.environ.get("FENCEWATCH_SAME_DATABASE_ROLE")
        or getattr(loaded, "FENCEWATCH", {}).get("SAME_DATABASE_ROLE", ""),
        people=_user_options(connection),
    )


def _user_options(connection: Any) -> dict[str, str]:
    """Return the FENCEWATCH_PEOPLE_* options that locate the project's user table, or {} if it is not found."""
    from django.conf import settings
    from django.contrib.auth import get_user_model

    try:
        meta = get_user_model()._meta
    except ImproperlyConfigured:
        return {}
    found = fetch_row(
        "SELECT n.nspname || '.' || c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace"
        " WHERE c.oid = to_regclass(%s)",
        [connection.ops.quote_name(meta.db_table)],
        using=connection.alias,
    )
    if found is None and router.db_for_write(meta.model) == connection.alias:  # `migrate` will create it
        name = "SELECT array_to_string(CASE cardinality(n) WHEN 1 THEN current_schema()::text || n ELSE n END, '.')"
        found = fetch_row(
            f"{name} FROM parse_ident(%s) n", [connection.ops.quote_name(meta.db_table)], using=connection.alias
        )
    if found is None or meta.pk is None:  # the user table may be in another database
        return {}
    columns = {field.name: str(field.column) for field in meta.concrete_fields}
    wanted = (meta.pk.name, get_user_model().USERNAME_FIELD, "password", *({"is_active"} & columns.keys()))
    return {
        "FENCEWATCH_PEOPLE_TABLE": found[0],
        "FENCEWATCH_PEOPLE_COLUMNS": ",".join(columns[name] for name in wanted),
        "FENCEWATCH_PEOPLE_HASHERS": ",".join(settings.PASSWORD_HASHERS),
    }


def main(settings: str) -> None:
    """Print a Django project's database connection, role and tables as JSON, or exit with a one-line error message."""
    from fencewatch.workitems.features.project import host

    try:
        host.join(settings)
        sys.stdout.write(f"\n{json.dumps(asdict(describe(settings)))}\n")
    except (ImproperlyConfigured, OperationalError) as error:
        sys.exit(" ".join(str(error).split()))


if __name__ == "__main__":
    main(sys.argv[1])
