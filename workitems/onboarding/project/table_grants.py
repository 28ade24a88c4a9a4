"""Table rights: what workers may do with the tables of the project. The role that owns the tables gives them."""

from collections.abc import Sequence

from psycopg import sql

from fencewatch.workitems.onboarding.project.description import Project


def of_workers(project: Project) -> list[str]:
    """The statements: for the tables that are there, and for those that this role makes later."""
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
    """What an administrator gives: the project may enqueue, and workers find its tables by their plain names."""
    path = ", ".join(quoted(schema) for schema in (*project.schemas, "fencewatch"))
    workers = ("fencewatch_worker", "fencewatch_reconciler")
    return [
        f"GRANT fencewatch_producer TO {quoted(project.role)} WITH INHERIT TRUE, SET FALSE",
        *(f"GRANT USAGE ON SCHEMA {quoted(schema)} TO {', '.join(workers)}" for schema in project.schemas),
        *(f"ALTER ROLE {role} IN DATABASE {quoted(database)} SET search_path = {path}" for role in workers),
    ]


def quoted(name: str) -> str:
    """A name as SQL writes it."""
    return sql.Identifier(name).as_string()


def script(statements: Sequence[str]) -> str:
    """The statements as one text."""
    return "".join(f"{statement};\n" for statement in statements)
