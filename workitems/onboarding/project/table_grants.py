"""Builds the GRANT statements that let workers use a Django project's tables, and let the project enqueue jobs."""

from collections.abc import Sequence

from psycopg import sql

from fencewatch.workitems.onboarding.project.description import Project


def of_workers(project: Project) -> list[str]:
    """Return GRANTs, for the tables' owner to run, that let workers use the project's current and future tables."""
    statements: list[str] = []
    if project.tables:
        tables = ", ".join(project.tables)  # PostgreSQL has quoted them
        statements += [
            f"GRANT SELECT, INSERT, UPDATE, DELETE ON {tables} TO fencewatch_worker",
            f"GRANT SELECT ON {tables} TO fencewatch_reconciler",
        ]
    for schema in map(quoted, project.schemas):
        later = f"ALTER DEFAULT PRIVILEGES FOR ROLE {quoted(project.role)} IN SCHEMA {schema} GRANT"
        statements += [
            f"GRANT USAGE ON ALL SEQUENCES IN SCHEMA {schema} TO fencewatch_worker",
            f"{later} SELECT, INSERT, UPDATE, DELETE ON TABLES TO fencewatch_worker",
            f"{later} SELECT ON TABLES TO fencewatch_reconciler",
            f"{later} USAGE ON SEQUENCES TO fencewatch_worker",
        ]
    return statements


def of_producers(project: Project, *, database: str) -> list[str]:
    """Return an administrator's SQL that lets the project enqueue, and adds its schemas to the workers' search_path."""
    path = ", ".join(quoted(schema) for schema in (*project.schemas, "fencewatch"))
    workers = ("fencewatch_worker", "fencewatch_reconciler")
    return [
        f"GRANT fencewatch_producer TO {quoted(project.role)} WITH INHERIT TRUE, SET FALSE",
        *(f"GRANT USAGE ON SCHEMA {quoted(schema)} TO {', '.join(workers)}" for schema in project.schemas),
        *(f"ALTER ROLE {role} IN DATABASE {quoted(database)} SET search_path = {path}" for role in workers),
    ]


def quoted(name: str) -> str:
    """Quote a name as an SQL identifier."""
    return sql.Identifier(name).as_string()


def script(statements: Sequence[str]) -> str:
    """Join statements into one SQL script."""
    return "".join(f"{statement};\n" for statement in statements)
