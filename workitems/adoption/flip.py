"""The flip: one short transaction that locks the table. After it, the database enforces the rules of the protocol."""

import json
from typing import Any

from fencewatch.workitems.adoption import template
from fencewatch.workitems.adoption.inspection import quoted
from fencewatch.workitems.adoption.locks import Say, patiently
from fencewatch.workitems.adoption.rows import UNFILLED
from fencewatch.workitems.adoption.steps import UNNUMBERED, finish_rows
from fencewatch.workitems.audit_context import audit_context
from fencewatch.workitems.guards import install


class _NotYet(Exception):
    """A row of a new tenant was written just before the table was locked."""


def flip(*, using: str, say: Say, workers: tuple[str, ...], others: tuple[str, ...]) -> None:
    """Give the table its defaults, identity column, constraints, guard, policies and rights.

    The old workers keep only the rights of fencewatch_worker. `others` are roles that may read the table. No row
    security policy names them, so they lose their rights.
    """

    def step(cursor: Any) -> None:
        wanted = template.read(cursor)
        cursor.execute(f"UPDATE fencewatch.work_item SET state = state WHERE {UNFILLED}")
        cursor.execute(f"SELECT 1 FROM fencewatch.work_item WHERE {UNFILLED} LIMIT 1")
        if cursor.fetchone():
            raise _NotYet
        _define_as(cursor, wanted)
        _rename_key(cursor)
        install.install_on_work_table(cursor)
        for role in (*workers, *others):
            whom = "PUBLIC" if role == "PUBLIC" else quoted(role)
            cursor.execute(f"REVOKE ALL ON fencewatch.work_item FROM {whom}")
        _raise_ceiling(cursor, using=using)
        # The old programs may read finished rows, and the archive has no place for columns of their own.
        with audit_context(reason="adoption: finished rows stay where the table's programs read them", using=using):
            cursor.execute("SELECT fencewatch.set_retention('work_table', '', '', NULL, '')")
        with audit_context(reason="adoption: the table's workers see the tenants that they saw", using=using):
            for worker in workers:
                cursor.execute("SELECT fencewatch.allow_worker(%s, NULL)", [worker])
        cursor.execute("UPDATE fencewatch.adoption SET flipped_at = clock_timestamp()")

    while True:
        try:
            patiently(step, using=using, say=say, before=install.install_while_written)
        except _NotYet:
            finish_rows(using=using, say=say)
        else:
            return


def _define_as(cursor: Any, wanted: template.Template) -> None:
    """Give the table's columns the defaults and the constraints of the template, and make item_id its identity."""
    cursor.execute("SELECT nextval('fencewatch.adopting_item')")
    (next_item,) = cursor.fetchone()
    cursor.execute(
        "SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint"
        " WHERE conrelid = 'fencewatch.work_item'::regclass AND contype = 'c'"
    )
    existing = dict(cursor.fetchall())
    changes = [
        f"ALTER COLUMN {column.name} " + (f"SET DEFAULT {column.default}" if column.default else "DROP DEFAULT")
        for column in wanted.columns
        if not column.is_identity
    ]
    changes += [
        f"DROP CONSTRAINT {quoted(name)}"
        for name, definition in existing.items()
        if name not in wanted.constraints and (name == UNNUMBERED or definition in wanted.constraints.values())
    ]
    changes += [
        f"ADD CONSTRAINT {name} {definition} NOT VALID"
        for name, definition in wanted.constraints.items()
        if name not in existing
    ]
    # The validated constraint UNNUMBERED proves this, so PostgreSQL does not read the rows.
    cursor.execute("ALTER TABLE fencewatch.work_item ALTER COLUMN item_id SET NOT NULL")
    cursor.execute(f"ALTER TABLE fencewatch.work_item {', '.join(changes)}")
    cursor.execute(
        "ALTER TABLE fencewatch.work_item"
        f" ALTER COLUMN item_id ADD GENERATED ALWAYS AS IDENTITY (START WITH {next_item})"
    )
    cursor.execute("DROP FUNCTION fencewatch.adopting() CASCADE")  # also drops its trigger
    cursor.execute("DROP SEQUENCE fencewatch.adopting_item")


def _rename_key(cursor: Any) -> None:
    cursor.execute(
        "SELECT conname FROM pg_constraint WHERE conrelid = 'fencewatch.work_item'::regclass AND contype = 'p'"
        "   AND conname <> 'work_item_pkey'"
    )
    for (name,) in cursor.fetchall():
        cursor.execute(f"ALTER TABLE fencewatch.work_item RENAME CONSTRAINT {quoted(name)} TO work_item_pkey")


def _raise_ceiling(cursor: Any, *, using: str) -> None:
    """Let the old producers grant as many attempts as before."""
    cursor.execute("SELECT most_attempts FROM fencewatch.adoption")
    (most,) = cursor.fetchone()
    cursor.execute("SELECT max_attempts FROM fencewatch.job_type WHERE name = 'legacy'")
    (allowed,) = cursor.fetchone()
    if most > allowed:
        with audit_context(reason="adoption: the attempts that the table's producers grant", using=using):
            cursor.execute(
                "SELECT fencewatch.put_job_type(%s::jsonb)",
                [json.dumps({"name": "legacy", "max_attempts": most, "attempts_ceiling": most})],
            )
