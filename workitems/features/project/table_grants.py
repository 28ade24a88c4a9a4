"""Builds the GRANT statements that let workers use a Django project's tables, and let the project enqueue jobs."""

from collections.abc import Sequence

from psycopg import sql

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.features.project.description import Project, session

_ACCESS = """
SELECT t, coalesce(bool_and(has_table_privilege(to_regrole('fencewatch_worker'), t, may)), false),
       bool_and(has_table_privilege(t, may || ' WITH GRANT OPTION'))
  FROM unnest(%s::text[]) t, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) may
 GROUP BY t
 ORDER BY t
"""


def access(project: Project) -> tuple[list[str], list[str]]:
    """Return two lists of the project's tables: those that workers may not use, and those that its role may grant."""
    with session(project) as connection:
        rows = connection.execute(role_names.apply(_ACCESS).encode(), [project.tables]).fetchall()
    return [table for table, is_open, _ in rows if not is_open], [table for table, _, may_grant in rows if may_grant]


def summary(project: Project) -> str:
    """Return what `of_workers` grants, in words."""
    return role_names.apply(
        "to fencewatch_worker: SELECT, INSERT, UPDATE, DELETE and the use of sequences, and to fencewatch_reconciler:"
        f" SELECT, on every table that {project.role} creates later in {', '.join(project.schemas)} (default"
        f" privileges), and on these {len(project.tables)}, users and sessions included: {', '.join(project.tables)}"
    ).removesuffix(", and on these 0, users and sessions included: ")


def of_workers(project: Project) -> list[str]:
    """Return GRANTs, for the tables' owner to run, that let workers use the project's current and future tables."""
    statements: list[str] = []
    if project.tables:
        tables = ", ".join(project.tables)  # PostgreSQL has quoted them
        statements += [
            f"GRANT SELECT, INSERT, UPDATE, DELETE ON {tables} TO fencewatch_worker",
            f"GRANT SELECT ON {tables} TO fencewatch_reconciler",
        ]
    if project.sequences:
        statements.append(f"GRANT USAGE ON SEQUENCE {', '.join(project.sequences)} TO fencewatch_worker")
    for schema in map(quoted, project.schemas):
        later = f"ALTER DEFAULT PRIVILEGES FOR ROLE {quoted(project.role)} IN SCHEMA {schema} GRANT"
        statements += [
            f"{later} SELECT, INSERT, UPDATE, DELETE ON TABLES TO fencewatch_worker",
            f"{later} SELECT ON TABLES TO fencewatch_reconciler",
            f"{later} USAGE ON SEQUENCES TO fencewatch_worker",
        ]
    return [role_names.apply(statement) for statement in statements]


def of_producers(project: Project, *, database: str, keep_path: bool = False) -> list[str]:
    """Return an administrator's SQL that lets the project enqueue, and adds its schemas to the workers' search_path.

    With `keep_path`, the search_path stays as it is.
    """
    path = ", ".join(quoted(schema) for schema in (*project.schemas, "fencewatch"))
    workers = (role_names.of("worker"), role_names.of("reconciler"))
    paths = [f"ALTER ROLE {role} IN DATABASE {quoted(database)} SET search_path = {path}" for role in workers]
    return [
        f"GRANT {role_names.of('producer')} TO {quoted(project.role)} WITH INHERIT TRUE, SET FALSE",
        *(f"GRANT USAGE ON SCHEMA {quoted(schema)} TO {', '.join(workers)}" for schema in project.schemas),
        *([] if keep_path else paths),
    ]


def quoted(name: str) -> str:
    """Quote a name as an SQL identifier."""
    return sql.Identifier(name).as_string()


def script(statements: Sequence[str]) -> str:
    """Join statements into one SQL script."""
    return "".join(f"{statement};\n" for statement in statements)
