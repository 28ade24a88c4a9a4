"""Which items each database role may change, and to which states, by the policies alone. The guard is switched off."""

from typing import Any

import psycopg
import pytest
from django.conf import settings

from fencewatch.dashboard.people.access import sign_context
from fencewatch.workitems.states import State
from tests.factories.items import add_job_type, guard_off, make_item, row


@pytest.fixture(autouse=True)
def items(tenants: tuple[str, str]) -> None:
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])
    make_item(State.UNKNOWN, tenants[1])
    make_item(State.SUCCEEDED, tenants[0], "op-2")


def set_context(superuser: Any, *tenants: str, sees_all: bool = False) -> None:
    """Give the superuser's session the context of a person who sees these tenants."""
    pid, soon = superuser.execute(
        "SELECT pg_backend_pid(), floor(extract(epoch FROM clock_timestamp()))::bigint + 30"
    ).fetchone()
    digests = [bytes(row(tenant)["tenant_digest"]) for tenant in tenants]
    context = sign_context(
        key=settings.CONTEXT_KEY, user_id=1, sees_all=sees_all, tenants=digests, expires_at=soon, backend_pid=pid
    )
    superuser.execute("SELECT set_config('fencewatch.context', %s, false)", [context])


def test_operator_actions_change_only_open_items_of_tenants_that_the_person_sees(
    tenants: tuple[str, str], superuser: Any
) -> None:
    changed = []
    with guard_off(superuser):
        for seen, sees_all in ((), False), (tenants[:1], False), ((), True):
            set_context(superuser, *seen, sees_all=sees_all)
            superuser.execute("SET ROLE fencewatch_actions")
            changed.append(superuser.execute("UPDATE work_item SET outcome_code = 'changed'").rowcount)
            superuser.execute("RESET ROLE")
    assert changed == [0, 1, 2]


def test_tombstones_are_visible_only_to_people_who_see_their_tenant(tenants: tuple[str, str], superuser: Any) -> None:
    superuser.execute(
        "INSERT INTO tombstone (op_digest, tenant_digest, digest_key_version, item_id, job_type,"
        " payload_hash, state, fence, ended_at)"
        " SELECT op_digest, tenant_digest, 1, item_id, job_type, payload_hash, 'succeeded', 7, updated_at"
        " FROM work_item"
    )
    known = []
    for seen, sees_all in ((), False), (tenants[1:], False), ((), True):
        set_context(superuser, *seen, sees_all=sees_all)
        superuser.execute("SET ROLE fencewatch_actions")
        known.append(superuser.execute("SELECT count(op_digest) FROM tombstone").fetchone()[0])
        superuser.execute("RESET ROLE")
    assert known == [0, 1, 3]


@pytest.mark.parametrize(
    ("role", "state"), [("fencewatch_actions", "quarantined"), ("fencewatch_reconciling", "quarantined")]
)
def test_no_action_can_set_a_state_of_another_action(superuser: Any, role: str, state: str) -> None:
    set_context(superuser, sees_all=True)
    with guard_off(superuser):
        superuser.execute(f"SET ROLE {role}")
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="row-level security"):
            superuser.execute("UPDATE work_item SET state = %s", [state])
        superuser.execute("RESET ROLE")


def test_an_answer_of_a_system_changes_only_unknown_items(superuser: Any) -> None:
    with guard_off(superuser):
        superuser.execute("SET ROLE fencewatch_reconciling")
        assert superuser.execute("UPDATE work_item SET outcome_code = 'changed'").rowcount == 2
        superuser.execute("RESET ROLE")


def test_the_sweep_can_end_only_claims_that_ran_out_of_lease_and_attempts(
    superuser: Any, tenants: tuple[str, str]
) -> None:
    make_item(State.CLAIMED, tenants[0], "claimed")
    ran_out = "lease_expires_at = clock_timestamp() - interval '1 second'"
    with guard_off(superuser):
        for columns, locked in {
            "max_attempts = attempts": 0,
            f"{ran_out}, max_attempts = attempts + 1": 0,
            f"{ran_out}, max_attempts = attempts": 1,
        }.items():
            superuser.execute(f"UPDATE work_item SET {columns} WHERE state = 'claimed'")
            superuser.execute("SET ROLE fencewatch_keeping")
            found = superuser.execute("SELECT FROM work_item FOR UPDATE").rowcount
            superuser.execute("RESET ROLE")
            assert (columns, found) == (columns, locked)
        superuser.execute("SET ROLE fencewatch_keeping")
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="row-level security"):
            superuser.execute("UPDATE work_item SET state = 'succeeded'")
        superuser.execute("RESET ROLE")


def test_a_producer_cannot_insert_an_ended_item(superuser: Any, tenants: tuple[str, str]) -> None:
    insert = (
        "INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state)"
        " VALUES (%s, %s, 'x', 'ref', %s)"
    )
    with guard_off(superuser):
        superuser.execute("SET ROLE fencewatch_worker")
        assert superuser.execute(insert, [tenants[0], "new", State.QUARANTINED]).rowcount == 1
        with pytest.raises(psycopg.errors.InsufficientPrivilege, match="row-level security"):
            superuser.execute(insert, [tenants[0], "over", State.SUCCEEDED])
        superuser.execute("RESET ROLE")


def test_only_ended_items_can_be_removed(superuser: Any) -> None:
    with guard_off(superuser):
        superuser.execute("SET ROLE fencewatch_keeping")
        assert superuser.execute("DELETE FROM work_item RETURNING state").fetchall() == [("succeeded",)]
        superuser.execute("RESET ROLE")


def test_a_revoked_token_cannot_be_made_valid_again(superuser: Any) -> None:
    superuser.execute(
        "INSERT INTO personal_token (user_id, token_hash, label, expires_at)"
        " VALUES (1, sha256('x'), 'mine', 'infinity')"
    )
    superuser.execute("SET ROLE fencewatch_owner")
    assert superuser.execute("UPDATE personal_token SET revoked_at = clock_timestamp()").rowcount == 1
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="row-level security"):
        superuser.execute("UPDATE personal_token SET revoked_at = NULL")
    superuser.execute("RESET ROLE")
