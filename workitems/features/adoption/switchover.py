"""The switchover: the short transaction that ends an adoption, after which the database enforces Fencewatch's rules."""

import json
from collections.abc import Sequence
from typing import Any

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.guards import execute_script, install
from fencewatch.workitems.features.adoption.inspection import columns, quoted
from fencewatch.workitems.features.adoption.locks import Say, with_table_lock
from fencewatch.workitems.features.adoption.rows import UNFILLED
from fencewatch.workitems.features.adoption.steps import UNNUMBERED, finish_rows, hide
from fencewatch.workitems.migrating import backfill


class _RowsUnconverted(Exception):
    """A new tenant's row arrived just before an adoption locked the table. Adoption must convert it and lock again."""


def switch_over(*, using: str, say: Say, workers: tuple[str, ...], others: tuple[str, ...]) -> None:
    """Lock the adopted table, and install the triggers, policies and privileges that enforce Fencewatch's rules.

    item_id also becomes an identity column. The roles in `workers` and in `others` (the table's other users) keep only
    the privileges that they need to use the view public.work_item.
    """

    def step(cursor: Any) -> None:
        cursor.execute(f"UPDATE fencewatch.work_item SET state = state WHERE {UNFILLED}")
        if cursor.execute(f"SELECT 1 FROM fencewatch.work_item WHERE {UNFILLED} LIMIT 1").fetchone():
            raise _RowsUnconverted
        _make_identity(cursor)
        backfill.drop_triggers(cursor)
        install.install_on_work_table(cursor)
        for role in (*workers, *others):
            whom = "PUBLIC" if role == "PUBLIC" else quoted(role)
            cursor.execute(f"REVOKE ALL ON fencewatch.work_item FROM {whom} CASCADE")
        _raise_ceiling(cursor, using=using)
        # Disable archiving: existing programs may read finished rows.
        with audit_context(reason="adoption: finished rows stay where the table's programs read them", using=using):
            cursor.execute("SELECT fencewatch.keep_by_default('{work_table}')")
        with audit_context(reason="adoption: the table's workers see the tenants that they saw", using=using):
            for worker in workers:
                cursor.execute("SELECT fencewatch.allow_worker(%s, NULL)", [worker])
        with audit_context(using=using):
            cursor.execute(
                "SELECT fencewatch.enter('adopt_again', 'applied')"
                " WHERE EXISTS (SELECT FROM fencewatch.audit_entry WHERE verb = 'adopt_undo')"
            )
        cursor.execute("UPDATE fencewatch.adoption SET flipped_at = clock_timestamp()")
        cursor.execute("SELECT fencewatch.keep_rights()")

    while True:
        try:
            with_table_lock(step, using=using, say=say, before=install.install_while_written)
        except _RowsUnconverted:
            finish_rows(using=using, say=say)
        else:
            return


def catch_up(*, workers: Sequence[str], using: str = "owner", say: Say) -> None:
    """Update an already adopted table: grant access to new workers and readers, and add new columns to its view."""

    def step(cursor: Any) -> None:
        cursor.execute(
            "SELECT w FROM unnest(%s::text[]) w, fencewatch.adoption a WHERE w <> ALL (a.workers)", [list(workers)]
        )
        for (worker,) in cursor.fetchall():
            with audit_context(reason="adoption: one more of the table's workers", using=using):
                cursor.execute("SELECT fencewatch.allow_worker(%s, NULL)", [worker])
            cursor.execute("UPDATE fencewatch.adoption SET workers = workers || %s::name", [worker])
        own, query = cursor.execute("SELECT fencewatch.own_columns(), pg_get_viewdef('public.work_item')").fetchone()
        shown = columns(cursor)
        if new := [name for name in own if name not in shown and name.removeprefix("own_") not in shown]:
            listed, _, table = query.rpartition("FROM")
            listed += "".join(f", {quoted(name)} " for name in new)
            execute_script(
                cursor, f"CREATE OR REPLACE VIEW public.work_item WITH (security_invoker = true) AS {listed}FROM{table}"
            )
            hide(cursor, new)
            say(f"new columns of the view: {', '.join(new)}")
        cursor.execute("SELECT fencewatch.keep_rights()")

    with_table_lock(
        step, using=using, say=say, table="public.work_item"
    )  # this locks the view first, and then its table


def _make_identity(cursor: Any) -> None:
    """Make the adopted table's item_id an identity column, and drop the temporary trigger that numbered its rows."""
    (next_item,) = cursor.execute("SELECT nextval('fencewatch.adopting_item')").fetchone()
    # The validated constraint UNNUMBERED proves this, so PostgreSQL does not read the rows.
    cursor.execute("ALTER TABLE fencewatch.work_item ALTER COLUMN item_id SET NOT NULL")
    cursor.execute(f"ALTER TABLE fencewatch.work_item DROP CONSTRAINT {UNNUMBERED}")
    cursor.execute(
        "ALTER TABLE fencewatch.work_item"
        f" ALTER COLUMN item_id ADD GENERATED ALWAYS AS IDENTITY (START WITH {next_item})"
    )
    cursor.execute("DROP FUNCTION fencewatch.adopting() CASCADE")  # also drops its trigger
    cursor.execute("DROP SEQUENCE fencewatch.adopting_item")


def _raise_ceiling(cursor: Any, *, using: str) -> None:
    """Raise the attempt limits of `legacy`, the job type of adopted rows, to the highest max_attempts among them."""
    (maximum,) = cursor.execute("SELECT most_attempts FROM fencewatch.adoption").fetchone()
    (allowed,) = cursor.execute("SELECT max_attempts FROM fencewatch.job_type WHERE name = 'legacy'").fetchone()
    if maximum > allowed:
        with audit_context(reason="adoption: the attempts that the table's producers grant", using=using):
            cursor.execute(
                "SELECT fencewatch.put_job_type(%s::jsonb)",
                [json.dumps({"name": "legacy", "max_attempts": maximum, "attempts_ceiling": maximum})],
            )
