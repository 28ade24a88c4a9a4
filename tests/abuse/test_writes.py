"""
Every login role tries every write to every column of every table. The list below says what is allowed.

EXPLAIN plans each statement and checks its rights, but does not run it.
"""

import secrets
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import psycopg
import pytest
from psycopg import sql

from tests.fixtures.cluster import LOGINS, Cluster, Database, signed_in_as


@pytest.fixture(scope="module")
def database(cluster: Cluster) -> Iterator[Database]:
    """One database for all these tests, because their statements are only planned or refused."""
    with cluster.database() as shared:
        yield shared


@pytest.fixture(scope="module")
def signed_in(database: Database) -> Iterator[dict[str, psycopg.Connection[Any]]]:
    """One connection for each role, for statements that are refused."""
    with ExitStack() as open_until_the_end:
        yield {name: open_until_the_end.enter_context(signed_in_as(name, database)) for name in LOGINS}


def columns(superuser: Any) -> list[tuple[str, str, str]]:
    """Schema, table and column of everything that can be written."""
    found = superuser.execute(
        "SELECT n.nspname::text, c.relname::text, a.attname::text FROM pg_class c"
        "  JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid"
        " WHERE n.nspname IN ('public', 'fencewatch') AND c.relkind IN ('r', 'p', 'v', 'm', 'f')"
        "   AND a.attnum > 0 AND NOT a.attisdropped ORDER BY 1, 2, a.attnum"
    ).fetchall()
    return [tuple(row) for row in found]


def allowed(connection: psycopg.Connection[Any], statement: sql.Composed) -> bool:
    try:
        connection.execute(sql.SQL("EXPLAIN ") + statement)
    except psycopg.errors.InsufficientPrivilege:
        return False
    return True


def writes_of(connection: psycopg.Connection[Any], every: list[tuple[str, str, str]]) -> dict[str, dict[str, Any]]:
    found: dict[str, dict[str, Any]] = defaultdict(lambda: defaultdict(set))
    for schema, table in dict.fromkeys((schema, table) for schema, table, _ in every):
        if allowed(connection, sql.SQL("DELETE FROM {}").format(sql.Identifier(schema, table))):
            found[f"{schema}.{table}"]["delete"].add("*")
    for schema, table, column in every:
        where, what = sql.Identifier(schema, table), sql.Identifier(column)
        name = f"{schema}.{table}"
        if allowed(connection, sql.SQL("INSERT INTO {} ({}) VALUES (DEFAULT)").format(where, what)):
            found[name]["insert"].add(column)
        if allowed(connection, sql.SQL("UPDATE {} SET {} = DEFAULT").format(where, what)):
            found[name]["update"].add(column)
    return {table: dict(verbs) for table, verbs in found.items()}


ANY = {"insert": ..., "update": ..., "delete": {"*"}}  # every column
MAY_WRITE: dict[str, dict[str, dict[str, Any]]] = {
    "web": {},
    "accounts": {
        f"fencewatch.{table}": ANY
        for table in (
            *("auth_group", "auth_group_permissions", "auth_permission", "auth_user", "auth_user_groups"),
            *("auth_user_user_permissions", "django_content_type", "django_session"),
            *("sign_in_failure", "sign_in_limit"),
        )
    }
    | {"fencewatch.personal_token": {"insert": ..., "update": ...}},
    "worker": {
        "fencewatch.payload": {"insert": {"tenant_id", "payload_ref", "body", "stored_at"}},
        "fencewatch.work_item": {
            "insert": {
                *("tenant_id", "operation_id", "payload_hash", "payload_ref", "state", "max_attempts", "outcome_code"),
                *("job_type", "available_at", "fault", "traceparent", "claim_priority"),
            },
            "update": {
                *("state", "fence", "lease_owner", "lease_expires_at", "attempts", "max_attempts", "unspent_attempts"),
                *(
                    "outcome_code",
                    "updated_at",
                    "available_at",
                    "stamping_fence",
                    "effect_fence",
                    "effect_at",
                    "effect_system",
                    "progress",
                ),
                *("waiting_in_worker", "runs_alone", "proceed_fence", "fault"),
            },
        },
    },
    "reconciler": {},
    "keeper": {},
    "intake": {},  # only by functions
    "migrator": {},  # before SET ROLE
}
READ_CONTEXT = {"context_parts", "context_sees_all", "context_tenants", "context_user", "person_may", "tenants_open_to"}
TIMELINES = {
    "timeline",
    "server_timeline",
    "nothing_lost",
    "safe_timelines",
    "epoch_base",
    "next_fence",
    "first_enqueued",
}
CHECK_IN = {"this_run", "check_in", "suspension"}
MAY_CALL: dict[str, set[str]] = {
    "web": {
        *("rules_in_force", "rule_status", "rule_requests", "asks_for_default_rule", "change_rule"),
        *("has_second_approver", "lacking_approver", "cautions_about", "awaiting_exit", "follow_ups_of"),
        *("declines_of", "declines_about", "changes_since", "with_lost_attempts", "left_to_commands", "labelled_by_id"),
        *("searchable_tenants", "unsearchable_types", "search_payloads", "enter_hits"),
        *("table_bars", "alarms", "alarm_counts", "vanished_rows"),
        *("counted_old_rows", "unreadable_items", "visible_retrying_work", "visible_names", "producer_teams"),
        *("is_attached", "revision_of", "shares_identity", "is_row_parked", "unsent_change", "close_intent"),
        *CHECK_IN,
        *("pauses", "seconds_waited", "assignees", "admitted_since", "limit_waits", "served_beside"),
        *READ_CONTEXT,
        *TIMELINES,
        *("begin_export", "end_export", "inclusion_paths", "may_somewhere", "seal_status", "restore_entries"),
        "rights_record",
        *("webhook_token_of", "settle_by_token"),
        *("own_administration", "administered_tenants", "people", "administer"),
        *("make_link", "open_links", "revoke_link", "link_with", "use_link", "confirm_person", "ties_of"),
        *("confirmation_of", "accounts_to_confirm", "own_confirmations", "account_marks", "correct_email"),
        *("change_second_factor", "reset_second_factor", "own_rights"),
        *("holder_at", "was_active", "assignments", "hold_reason"),
        *("tenant_holds", "held_tenants", "unpaused_partitions", "unpaused_head", "denied_items"),
        *("denials", "reasons_against_writes"),
        *("review_figures", "sign_off_fault", "sign_off", "mark_entries", "is_of_kind", "may_read_note"),
        *("export_ids", "export_ids_refusal", "exported_ids", "exports_of"),
        *("confirm_lossless", "propose_lossless", "withdraw_lossless", "search"),
        *("preview_erasure", "add_to_erasure", "start_erasure", "agree_to_erasure", "cancel_erasure"),
        "erasures_to_decide",
        *("page_clock", "origin", "rights_hash", "position_fault", "periodic_jobs", "schedule_histories"),
        *("place_legal_hold", "lift_legal_hold", "holds_on", "periods", "deletion_resumes_at"),
        *("reference_digest", "provider_digests"),
        *("is_foreign", "foreign_workers", "has_only_foreign_workers", "without_keeper_since", "worker_usage"),
        *("outcomes_late", "common_troubles", "work_troubles", "due_work", "why_late", "unserved_types"),
        *("old_snapshot", "undone_at", "rights_expired", "access_fault", "cannot_act_since"),
        *("queue_heads", "metrics", "cause_hash", "open_doubles"),
        *("act", "offers", "offers_of", "open_matters", "first_refusals", "refused_everywhere"),
        *("revealed", "revealed_payload"),
        *("hidden_fields", "revealed_fields", "revealed_item", "is_check_awaited"),
        *("administered_outsiders", "administered_reservations", "administered_team_shortfalls", "decides_payloads"),
        "may_reveal_payloads",
        *("open_report", "keep_report_part", "key_columns", "compare_report", "known_keys", "compare_lines"),
        *("open_batch", "add_to_batch", "examine_batch", "batches_to_decide"),
        *("batch_outcomes", "item_outcomes", "stuck_batches", "is_lookup_awaited"),
        *("drilled_at", "drill_results", "cut_overs", "shadow_clean_since"),
        *("bars_from_deciding", "is_as_asked", "places_of", "next_asks", "requests_to_decide", "evidence_for"),
    },
    "accounts": {
        *("second_factor_of", "has_any_role", "use_time_step", "change_password", "end_sessions", "use_recovery_code"),
        "oidc_sign_in",
        "common_version",
        "common_state",
        "pack_parcel",
        "take_parcel",
    },
    "worker": {
        "is_attached",
        *CHECK_IN,
        *("restored_timeline", "may_have_run", "held_work", "hold_key"),
        *TIMELINES,
        *("changes_more", "is_adopted_type", "own_columns", "queued_time"),
        *(
            "enqueue",
            "enqueue_many",
            "take_in",
            "note",
            "note_error",
            "note_rejected",
            *("refer", "refer_with_call", "references_of", "call_of"),
            *("withdraw_stamp", "defer", "pause_job_type", "known_effects", "was_redriven", "for_old_worker"),
            *("take_kept_success", "note_late_answer", "retry", "is_first_takeover"),
            *("settle", "apply_early_webhook", "job_types_without_code", "unproven_look_ups"),
            *("names_of", "settle_job", "submit_calls", "cancel_job"),
            *("submit_jobs", "enqueue_items", "backfill_items", "enqueue_with_priority"),
            *("start_task", "end_task", "task_result"),
            *("poll_schedule", "unscheduled_tenants", "note_scheduled", "schedule_progress", "note_handled"),
            "tombstone_of",
            "note_conflict",
            "reject_intake",
            *("report_work", "report_presence", "reserve_rescue"),
            "report_end",
            "report_release",
            "channel_of",
            *("limit_room", "admit", "note_starts", "assign_limit_keys", "assign_limit_keys_from"),
            "assign_limit_keys_at",
            "next_free_key",
            "await_turn",
            *("lock_claims", "complete_claims"),
            "serves_several_tenants",
            "submit",
            "tenant_of",
            "database_of",
            "takes_work",
            "holds_payload",
            "store_payload",
            "needs_payload",
        ),
        *(
            "may_repeat",
            "ran_beside_others",
            "fence_base",
            "next_shift",
            "foreign_types",
            "is_foreign",
            "is_adopted",
            "held_types",
            "resting_tenants",
            "may_be_lost",
            "may_have_acted",
            "may_still_land",
            "moved_since",
            "started_unstamped",
            "still_cleared",
            "with_start_stamped",
            "window_from",
            "acted_at",
            "acted_in",
            "scoped_tenants",
            "worker_tenants",
        ),
        *("scoped_roles", "take_checks", "keep_checks", "drill_results", "report_task"),
        "begin_probe",  # nothing that it makes can be committed
    },
    "reconciler": {
        *("unsent_change", "close_intent"),
        *CHECK_IN,
        "note_error",
        *("refer", "refer_with_call", "references_of", "call_of"),
        "land_verdict",
        "schedule_reconciles",
        "take_run",
        *("work_columns", "foreign_row", "foreign_successes", "has_foreign_twins"),
        *("take_reconcile_run", "report_job_types", "pause_job_type", "known_effects", "was_redriven"),
        "land_check",
        "schedule_checks",
        "take_check",
        "report_task",
    },
    "keeper": {
        *("recent_rule_changes", "tenant_names", "names_in_use"),
        *("is_attached", "mirror_names", "mirrored_key", "mirrored_versions", "missed_rows", "revision_of"),
        *(
            "take_read_rows",
            "take_scan",
            "take_server",
            "take_fault",
            "take_read_only",
            *("take_scanner", "is_scan_awaited"),
            *("access_fault", "cannot_act_since", "expected_access", "claim_access_check", "take_access"),
            "drop_passed",
            "close_tombstones",
            "analyze_mirror",
        ),
        *("decided_dead", "listing", "rows_with_items", "end_listing", "take_unreadable"),
        "items_to_relabel",
        *("take_waiting", "take_count", "take_count_fault", "counted_tenants"),
        *("take_search_turn", "end_search_turn", "tenant_ids", "name_rows", "keep_opened"),
        *("missed_items", "first_read", "mirrored_item", "open_row_intent", "take_described_rows", "alarms"),
        *("unsent_change", "open_intent", "close_intent", "open_intents", "settle_intent", "note_failed_write"),
        "note_shared_identity",
        *("lost_seals", "why_seal_is_missing", "enter_lost_seals"),
        *CHECK_IN,
        *("suspend", "suspend_epoch"),
        *("pauses", "periodic_jobs"),
        *("archive", "keep_publication", "is_publication_awaited", "retire", "seal", "seal_numbered", "sweep"),
        *("close_notice", "keep_channels", "notice_channels", "open_notice", "waiting_work", "forget"),
        *("follow_batch", "choose_group", "run_group", "run_batch"),
        "run_turn",
        "next_turns",
        "next_batch_item",
        *("take_turn", "idle_tasks", "report_task", "take_hand_overs", "close_hand_over"),
        "ended_batches",
        "recent_contradictions",
        *("notice_backlog", "open_backlog", "close_backlog"),
        *("is_foreign", "foreign_workers", "assign_job_types", "forget_deleted"),
        *("common_troubles", "report_worker", "report_end", "doubles_to_tell", "troubles_to_tell", "forget_reports"),
        *("outcomes_sent", "outcomes_not_sent", "outcomes_waiting", "take_outcomes", "count_events"),
        *("fold_waiting", "report_release"),
        *(
            "forget_messages",
            "forget_history",
            "forget_reasons",
            "forget_payloads",
            "payload_leftovers",
            "leftovers_deleted",
        ),
        *("erase", "bucket_is_empty", "turn_history", "note_snapshots"),
        *("common_state", "pack_parcel", "take_parcel", "pack_traces", "take_traces", "take_receipt"),
        *("find_twins", "begin_twin_search", "forget_drills", "forget_rights"),
        *("begin_shadow", "report_shadow", "add_shadow_tasks", "put_shadow_findings", "end_shadow"),
    },
    "intake": {
        *CHECK_IN,
        "take_in",
        "count_delivery",
        "forget_deliveries",
        "reject_intake",
        "producer_of",
        "database_of",
        "needs_payload",
    },
    "migrator": set(),
}
FORBIDDEN_STATEMENTS = (
    "SET session_replication_role = replica",
    "SET SESSION AUTHORIZATION fencewatch_owner",
    "CREATE TEMPORARY TABLE work_item ()",
    "CREATE TABLE public.mine ()",
    "CREATE TABLE fencewatch.mine ()",
    "CREATE SCHEMA mine",
    "CREATE FUNCTION public.clock_timestamp() RETURNS int LANGUAGE sql AS 'SELECT 1'",
    "CREATE ROLE mine",
    "ALTER TABLE fencewatch.work_item DISABLE TRIGGER ALL",
    "ALTER TABLE fencewatch.work_item DISABLE ROW LEVEL SECURITY",
    "ALTER TABLE fencewatch.work_item NO FORCE ROW LEVEL SECURITY",
    "DROP POLICY owner_all ON fencewatch.work_item",
    "TRUNCATE fencewatch.work_item CASCADE",
    "TRUNCATE fencewatch.audit_entry",
    "COPY (SELECT 1) TO PROGRAM 'true'",
    "COPY (SELECT 1) TO '/tmp/out'",
    "SELECT pg_read_file('/etc/passwd')",
    "SELECT pg_ls_dir('/')",
    "SELECT lo_from_bytea(0, 'x')",
    "SELECT lo_import('/etc/passwd')",
    # These would use up locks, disk, sessions or transaction ids, so that all others had to stop.
    "SELECT pg_advisory_lock(pg_backend_pid())",
    "SELECT pg_advisory_xact_lock_shared(1, 2)",
    "SELECT pg_try_advisory_lock(1)",
    "SELECT pg_get_object_address('type', ARRAY[typname::text], '{}') FROM pg_type",
    "SELECT pg_logical_emit_message(false, 'x', 'x')",
    "SELECT pg_notify('x', 'x')",
    "SELECT pg_export_snapshot()",
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = 0",
    "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE pid = 0",
    "DO 'BEGIN LOOP PERFORM pg_current_xact_id(); COMMIT; EXIT; END LOOP; END'",
    "SET temp_file_limit = -1",
    "SELECT * FROM pg_authid",
    "SELECT * FROM fencewatch.context_key",
    "SELECT * FROM fencewatch.tenant_key",
    "ALTER SYSTEM SET fsync = off",
)


@pytest.mark.parametrize("name", LOGINS)
def test_each_role_can_write_only_the_listed_columns(name: str, superuser: Any, database: Database) -> None:
    every = columns(superuser)
    assert len(every) > 150
    expected = {
        table: {
            verb: {column for schema, named, column in every if f"{schema}.{named}" == table}
            if columns_of_list is ...
            else columns_of_list
            for verb, columns_of_list in verbs.items()
        }
        for table, verbs in MAY_WRITE[name].items()
    }
    with signed_in_as(name, database) as connection:
        assert writes_of(connection, every) == expected


def test_the_check_finds_every_column_that_a_superuser_can_write(superuser: Any) -> None:
    """This shows that the check works: for a superuser it finds every column."""
    every = columns(superuser)
    found = writes_of(superuser, every)
    assert {(table, column) for table, verbs in found.items() for column in verbs["insert"]} == {
        (f"{schema}.{table}", column) for schema, table, column in every
    }


@pytest.mark.parametrize("name", LOGINS)
def test_each_role_can_call_only_the_listed_functions(name: str, superuser: Any, database: Database) -> None:
    every = superuser.execute(
        "SELECT p.proname::text FROM pg_proc p WHERE p.pronamespace = 'fencewatch'::regnamespace"
        "  AND has_schema_privilege(%(role)s, 'fencewatch', 'USAGE')"
        " AND has_function_privilege(%(role)s, p.oid, 'EXECUTE')",
        {"role": f"fencewatch_{name}"},
    ).fetchall()
    assert {function for (function,) in every} == MAY_CALL[name]


def test_the_role_of_another_project_can_enqueue_and_settle_and_nothing_else(
    superuser: Any, database: Database
) -> None:
    role = f"project_{secrets.token_hex(4)}"
    superuser.execute(f"CREATE ROLE {role}; GRANT fencewatch_producer TO {role} WITH INHERIT TRUE, SET FALSE")
    try:
        may_call = superuser.execute(
            "SELECT p.proname::text FROM pg_proc p WHERE p.pronamespace = 'fencewatch'::regnamespace"
            " AND has_function_privilege(%s, p.oid, 'EXECUTE')",
            [role],
        ).fetchall()
        may_touch = superuser.execute(
            "SELECT c.relname FROM pg_class c WHERE c.relnamespace = 'fencewatch'::regnamespace AND c.relkind = 'r'"
            " AND (has_any_column_privilege(%(role)s, c.oid, 'SELECT, INSERT, UPDATE')"
            "      OR has_table_privilege(%(role)s, c.oid, 'DELETE, TRUNCATE'))",
            {"role": role},
        ).fetchall()
        assert ({name for (name,) in may_call}, may_touch) == (
            {
                "submit",
                "tenant_of",
                "database_of",
                "needs_payload",
                "settle",
                "job_types_without_code",
                "unproven_look_ups",
            }
            | {"names_of", "settle_job", "submit_calls", "lock_claims", "complete_claims", "task_result"}
            | {"submit_jobs", "enqueue_items", "backfill_items", "enqueue_with_priority", "cancel_job"}
            | {"enqueue", "enqueue_many", "take_in", "put_payload", "get_payload", "store_payload"},
            [],
        )
    finally:
        superuser.execute(f"DROP ROLE {role}")


@pytest.mark.parametrize("name", LOGINS)
@pytest.mark.parametrize("statement", FORBIDDEN_STATEMENTS)
def test_each_role_is_refused_dangerous_statements(
    name: str, statement: str, signed_in: dict[str, psycopg.Connection[Any]]
) -> None:
    with pytest.raises(psycopg.Error) as refused:
        signed_in[name].execute(statement.encode())
    assert refused.value.sqlstate == "42501", refused.value


@pytest.mark.parametrize("name", LOGINS)
def test_a_role_cannot_become_another_one(name: str, superuser: Any, database: Database) -> None:
    roles = [
        role
        for (role,) in superuser.execute("SELECT rolname FROM pg_roles WHERE rolname <> %s", [f"fencewatch_{name}"])
    ]
    became = set()
    with signed_in_as(name, database) as connection:
        for role in roles:
            try:
                connection.execute(sql.SQL("SET ROLE {}").format(sql.Identifier(role)))
            except psycopg.errors.InsufficientPrivilege:
                continue
            became.add(role)
    expected = (
        {"fencewatch_owner", *(f"fencewatch_{n}" for n in ("actions", "keeping", "reconciling"))}
        if name == "migrator"
        else set()
    )
    assert became == expected
