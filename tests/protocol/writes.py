"""Writes to one item by a role with every right on the table, so that only the triggers can refuse them."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

import psycopg
from psycopg.rows import dict_row

from fencewatch.workitems.states import State
from tests.factories.items import guard_off
from tests.fixtures.cluster import Database

SUPERUSER = "NONE"  # the role of the session itself
ANYBODY = """
CREATE POLICY anybody ON work_item USING (true) WITH CHECK (true);
GRANT SELECT, UPDATE ON work_item TO fencewatch_actions, fencewatch_reconciling;
CREATE OR REPLACE FUNCTION fencewatch.verb_may(of_verb text, next_state text, of_item bytea, of_fence bigint)
RETURNS boolean LANGUAGE sql RETURN true
"""


@dataclass(frozen=True, kw_only=True)
class Write:
    """
    ``before``: columns that are changed before the write. ``changes``: the columns that the write changes.

    ``prepare``: a statement that changes other tables before the write.
    """

    role: str = SUPERUSER
    verb: str = ""
    prepare: str = "SELECT"
    item: State
    before: Mapping[str, str] = field(default_factory=dict)
    changes: Mapping[str, str]

    def with_changes(self, *, role: str | None = None, before: Mapping[str, str] = {}, **changes: str) -> Write:
        return replace(
            self, role=role or self.role, before={**self.before, **before}, changes={**self.changes, **changes}
        )


LEASED = {"lease_owner": "'w'", "lease_expires_at": "clock_timestamp() + interval '1 minute'"}
LEASE_OVER = {"lease_expires_at": "clock_timestamp() - interval '1 second'"}
STARTED_UNSTAMPED = {"job_type": "'of.type.d'"}
ONE_MORE = {"fence": "fence + 1", "attempts": "attempts + 1"}

CLAIM = Write(item=State.QUEUED, changes={"state": "'claimed'", "stamping_fence": "fence + 1", **ONE_MORE, **LEASED})
TAKEOVER = Write(item=State.CLAIMED, before=LEASE_OVER, changes={"stamping_fence": "fence + 1", **ONE_MORE, **LEASED})
HEARTBEAT = Write(item=State.CLAIMED, changes={"progress": "progress + 1"})
PARK = Write(item=State.CLAIMED, changes={"state": "'unknown'"})
RELEASE = Write(item=State.CLAIMED, changes={"state": "'queued'"})
NEW_DIGEST = Write(
    role="fencewatch_owner", item=State.QUEUED, changes={"op_digest": "sha256('x')", "digest_key_version": "2"}
)
REVOKE = Write(
    role="fencewatch_actions", verb="revoke", item=State.CLAIMED, changes={"state": "'unknown'", "fence": "fence + 1"}
)
REVOKE_TO_QUEUE = REVOKE.with_changes(state="'queued'")
REDRIVE = replace(REVOKE_TO_QUEUE, verb="redrive", item=State.UNKNOWN)
VERDICT = replace(REVOKE, verb="verdict", item=State.UNKNOWN)
APPROVE = replace(REVOKE_TO_QUEUE, verb="approve", item=State.QUARANTINED)
APPROVE_UNBEGUN = APPROVE.with_changes(unspent_attempts="unspent_attempts + 1")
ABANDON = replace(REVOKE, verb="abandon", item=State.QUEUED).with_changes(state="'failed_terminal'")
REPLACE = replace(ABANDON, verb="replace", item=State.FAILED_TERMINAL)
HOLD_FIRST_RUN = Write(
    role="fencewatch_owner",
    item=State.QUEUED,
    before={"fence": "0"},
    changes={"available_at": "'8999-12-31 00:00Z'", "start_when_approved": "available_at"},
)
PUT_OFF = Write(
    role="fencewatch_owner", item=State.QUEUED, changes={"available_at": "available_at + interval '2 hours'"}
)


@contextmanager
def changed_item(
    database: Database, item: State, before: Mapping[str, str]
) -> Iterator[psycopg.Cursor[dict[str, Any]]]:
    """Change these columns of the item inside the block. Afterwards everything is rolled back."""
    superuser = database.superuser
    with superuser.transaction(force_rollback=True), superuser.cursor(row_factory=dict_row) as cursor:
        if before:
            with guard_off(superuser):
                cursor.execute(_update(item, before))
        yield cursor


def write_row(write: Write, database: Database) -> dict[str, Any] | None:
    """The row after the write, or None if the guard skipped the row."""
    with changed_item(database, write.item, write.before) as cursor:
        cursor.execute(write.prepare.encode())
        cursor.execute("SELECT set_config('fencewatch.action', %s, true)", [json.dumps({"verb": write.verb})])
        cursor.execute(f"SET LOCAL ROLE {write.role}".encode())
        return cursor.execute(_update(write.item, write.changes) + b" RETURNING *").fetchone()


def _update(item: State, columns: Mapping[str, str]) -> bytes:
    changes = ", ".join(f"{column} = {value}" for column, value in columns.items())
    return f"UPDATE work_item SET {changes} WHERE operation_id = '{item}'".encode()
