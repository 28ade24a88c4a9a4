"""The whole content of the database as text, without the columns that may hold raw identifiers."""

import json
from typing import Any

# The only columns that may hold raw identifiers.
RAW = {
    "work_item": {"tenant_id", "operation_id", "payload_ref", "idempotency_key"},
    "item_key": {"tenant_id", "operation_id"},
    "payload": {"tenant_id", "payload_ref", "body"},
    "tenant": {"tenant_id"},
    "membership": {"tenant_id"},
    "group_mapping": {"tenant_id"},
    "tenant_key": {"tenant_id"},
    "tombstone": {"tenant_id"},
    "payload_check": {"tenant_id", "operation_id"},
    "producer_token": {"tenant_id"},
    "outbox": {"tenant_id", "operation_id"},
    "handler_error": {"text"},
    "task_attempt": {"returned", "traceback"},
    "provider_reference": {"operation_id", "reference", "call"},
}


def rows(superuser: Any) -> str:
    """Every row of every table as JSON, one a line, without the columns in RAW."""
    tables = superuser.execute(
        "SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace"
        " WHERE n.nspname IN ('public', 'fencewatch') AND c.relkind = 'r'"
    ).fetchall()
    found = []
    for schema, table in tables:
        for (row,) in superuser.execute(f'SELECT to_jsonb(t) FROM {schema}."{table}" t').fetchall():
            kept = {name: value for name, value in row.items() if name not in RAW.get(table, set())}
            found.append(json.dumps([table, kept]))
    return "\n".join(found)
