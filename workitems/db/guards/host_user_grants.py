"""Read privileges on a host project's user table, for users who sign in with their accounts in that project."""

from collections.abc import Sequence

from psycopg import sql

from fencewatch.workitems.conf import role_names


def grant_statements(table: str, columns: Sequence[str]) -> str:
    """Return SQL that lets fencewatch_accounts read only these columns of `table`, given as `schema.table`.

    The table's owner or a DBA must run the SQL.
    """
    schema, name = table.split(".")
    return (
        sql.SQL(
            "GRANT USAGE ON SCHEMA {schema} TO {role};\n"
            "REVOKE ALL ON {table} FROM {role};\n"
            "GRANT SELECT ({columns}) ON {table} TO {role};\n"
        )
        .format(
            role=sql.SQL(role_names.of("accounts")),
            schema=sql.Identifier(schema),
            table=sql.Identifier(schema, name),
            columns=sql.SQL(", ").join(map(sql.Identifier, columns)),
        )
        .as_string()
    )
