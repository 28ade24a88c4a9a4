"""What Fencewatch may read of the people of another project, if they sign in with their accounts there."""

from collections.abc import Sequence

from psycopg import sql


def grant_statements(table: str, columns: Sequence[str]) -> str:
    """The statements that let the role of accounts read these columns of the table, and nothing else of it.

    The table's owner runs them, or a DBA. `table` has the form schema.table.
    """
    schema, name = table.split(".")
    return (
        sql.SQL(
            "GRANT USAGE ON SCHEMA {schema} TO fencewatch_accounts;\n"
            "REVOKE ALL ON {table} FROM fencewatch_accounts;\n"
            "GRANT SELECT ({columns}) ON {table} TO fencewatch_accounts;\n"
        )
        .format(
            schema=sql.Identifier(schema),
            table=sql.Identifier(schema, name),
            columns=sql.SQL(", ").join(map(sql.Identifier, columns)),
        )
        .as_string()
    )
