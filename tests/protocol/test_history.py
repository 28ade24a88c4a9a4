"""The entries that the database itself writes to history and audit log when an item changes."""

from typing import Any

from django.db import connections

from fencewatch.workitems import protocol
from tests.factories.items import WORKER_VERBS, add_job_type, claim_one, enqueue, let_leases_run_out, row
from tests.fixtures.cluster import Database


def test_the_history_names_the_kind_of_each_write(
    database: Any, superuser: Any, tenants: tuple[str, str], verbs_of: Any
) -> None:
    add_job_type()
    for verb in ("begin", "complete", "fail", "park", "quarantine", "release"):
        enqueue(tenants[0], verb)
        WORKER_VERBS[verb](claim_one())
        assert verbs_of(tenants[0], verb) == ["enqueue", "claim", verb]
        superuser.execute("UPDATE work_item SET available_at = available_at + interval '1 day' WHERE state = 'queued'")
    let_leases_run_out(superuser)
    claim_one("next")
    assert verbs_of(tenants[0], "begin") == ["enqueue", "claim", "begin", "takeover"]


def test_each_item_that_one_statement_changes_gets_its_own_entries(
    unprotected_items: Database,
) -> None:
    superuser = unprotected_items.superuser
    with superuser.transaction(force_rollback=True):
        superuser.execute("""SELECT set_config('fencewatch.action', '{"verb": "any"}', true)""")
        superuser.execute("SET LOCAL ROLE fencewatch_actions")
        superuser.execute(
            "UPDATE work_item SET state = 'failed_terminal', fence = fence + 1"
            " WHERE state IN ('unknown', 'quarantined')"
        )
        superuser.execute("RESET ROLE")
        for table in ("work_event", "audit_entry"):
            assert superuser.execute(f"SELECT count(*) FROM {table} WHERE verb = 'any'").fetchone() == (2,)


def test_only_the_end_of_an_item_adds_an_outcome_to_the_outbox(unprotected_items: Database) -> None:
    outcomes = "SELECT array_agg(state || coalesce(outcome_code, '') ORDER BY state) FROM outbox"
    superuser = unprotected_items.superuser
    with superuser.transaction(force_rollback=True):
        superuser.execute("UPDATE job_type SET publish_outcomes = true")
        superuser.execute(
            "UPDATE work_item SET state = CASE operation_id WHEN 'claimed' THEN 'succeeded' ELSE state"
            " END, outcome_code = NULL"
            " WHERE state IN ('claimed', 'unknown')"
        )
        assert superuser.execute(outcomes).fetchone() == (["succeeded"],)
        superuser.execute("SET LOCAL ROLE fencewatch_owner")
        superuser.execute("UPDATE work_item SET op_digest = sha256(op_digest), digest_key_version = 2")
        superuser.execute("RESET ROLE")
        assert superuser.execute(outcomes).fetchone() == (["succeeded"],)


def test_a_worker_cannot_write_entries_of_an_operator_action(
    database: Any, superuser: Any, tenants: tuple[str, str]
) -> None:
    add_job_type()
    enqueue(tenants[0])
    with connections["worker"].cursor() as cursor:
        cursor.execute("""SELECT set_config('fencewatch.action', '{"verb": "revoke", "detail": {"note": 1}}', false)""")
    protocol.complete(claim_one(), outcome_code="done")
    assert row(tenants[0])["state"] == "succeeded"
    assert superuser.execute("SELECT count(*) FROM audit_entry WHERE verb = 'revoke'").fetchone() == (0,)
    assert superuser.execute("SELECT verb, detail FROM work_event ORDER BY event_id").fetchall() == [
        ("enqueue", None),
        ("claim", None),
        ("complete", None),
    ]
