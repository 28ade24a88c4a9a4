"""How a tenant move treats each table. A test fails for any table that is not listed here."""

from collections.abc import Mapping
from dataclasses import dataclass, field

# A move's sessions have these settings, so that no statement text contains the tenant's id.
ID = "current_setting('fencewatch.moves')"
DIGEST = "(SELECT decode(current_setting('fencewatch.moves_digest'), 'hex'))"
BY_ID = f"tenant_id = {ID}"
BY_DIGEST = f"tenant_digest = {DIGEST}"
# An item in the archive has a tombstone too.
BY_ITEM = (
    f"item_id IN (SELECT item_id FROM work_item WHERE {BY_ID}"
    f" UNION ALL SELECT item_id FROM tombstone WHERE {BY_DIGEST})"
)


@dataclass(frozen=True)
class Table:
    """A table whose rows move with their tenant to another shard."""

    name: str
    key: tuple[str, ...]  # the columns that identify a row; empty for an append-only table
    rows: str = BY_DIGEST  # an SQL condition that selects the tenant's rows
    acts: str = ""  # an SQL condition for the rows that could still change; the move takes them out of the live table
    number: str = ""  # a serial column that gets new values on the new shard
    # For each column whose values are specific to one server, an SQL expression for its new value.
    anew: Mapping[str, str] = field(default_factory=dict)


WORK = Table("work_item", ("tenant_id", "operation_id"), BY_ID, acts="state <> 'succeeded'")
ARCHIVE = Table("archived_item", ("tenant_id", "operation_id"), BY_ID)
# The counters skip events with xid -1, because the source has already counted them.
HISTORY = Table("work_event", (), number="event_id", anew={"xid": "-1", "part": "(SELECT open_part())"})
# Each write to this table is audited, so it is copied only once, at the hand-over.
TOKENS = Table("producer_token", ("token_id",), BY_ID, number="token_id")
MOVED = (
    WORK,
    ARCHIVE,
    Table("tombstone", ("op_digest",), anew={"xid": "pg_current_xact_id()"}),
    HISTORY,
    Table("handler_error", ("error_id",), BY_ITEM, number="error_id"),
    Table("provider_reference", ("item_id", "reference"), BY_ITEM),
    Table("task_attempt", ("item_id", "fence"), BY_ITEM),
    Table("reconcile_run", ("run_id",), number="run_id"),
    Table("payload_check", ("check_id",), number="check_id"),
    # An approval is valid only in the transaction `ended_xid`, which would be a different one on another server.
    Table(
        "second_person_request",
        ("request_id",),
        acts="ended_at IS NULL",
        anew={"ended_xid": "CASE WHEN s.ended_xid IS NOT NULL THEN '0'::xid8 END"},
    ),
    Table("payload", ("tenant_id", "payload_ref"), BY_ID),
    Table("payload_leftover", ("tenant_id", "payload_ref"), BY_ID, acts="true"),
    Table("payload_reservation", ("reservation_id",), BY_ID, number="reservation_id"),
    Table("former_digest", ("former",)),
    Table("replacement", ("replaced_digest",)),
    Table("enqueue_conflict", ("op_digest", "offered_hash")),
    Table("intake_rejected", ("rejected_id",), BY_ID, number="rejected_id"),
    Table("outbox", ("outbox_id",), acts="true", number="outbox_id"),
    Table("twin", ("op_digest",)),
    Table("double_effect", ("op_digest",), acts="closed_at IS NULL"),
    Table("payload_seen", ("tenant_digest", "job_type", "payload_hash")),
    Table("legal_hold", ("hold_id",), number="hold_id"),
    Table("tenant_hold", ("tenant_digest", "job_type"), acts="true"),
    Table("tenant_key", ("tenant_id", "version"), BY_ID),
    TOKENS,
)
# Each shard derives these from its items.
DERIVED = ("item_key", "waiting_count")
IN_EVERY_DATABASE = (
    *("tenant", "erased_tenant", "membership", "worker_scope", "group_mapping", "personal_token", "webhook_token"),
)
# Records of what happened on one shard, often to several tenants at once. unfinished.sql applies erasures to them.
STAYING = (
    *("audit_entry", "audit_text", "batch", "batch_item", "erasure", "erasure_item", "action_token", "taken_cause"),
    *("report", "report_part", "report_item", "minute_total", "tenant_move", "set_aside", "owed_erasure"),
    *("rollup", "rollup_delta", "cause_rollup", "marker", "worker_release", "one_time_link", "limit_start"),
    # Only a mirror fills these, and it has no shards.
    *("intent", "mirror_count", "mirrored_row", "old_rows", "job_flow", "finished_count", "name_in_use"),
)
OF_NO_TENANT = (
    *("attachment", "approval_rule"),
    *("account_tie", "oidc_identity", "second_factor"),
    *("adoption", "archive_round", "audit_leaf", "audit_publication", "audit_seal", "audit_unsealed", "auth_group"),
    *("auth_group_permissions", "auth_permission", "auth_user", "auth_user_groups", "auth_user_user_permissions"),
    *("check_round", "context_key", "control_check", "counted", "decided", "django_content_type", "django_migrations"),
    *("django_session", "drill", "duration_total", "event_total", "held_snapshot", "history_part", "history_round"),
    *(
        "installed",
        "intake_delivery",
        "job_type",
        "job_type_presence",
        "job_type_version",
        "lossless_failover",
        "notice",
        "notice_channel",
    ),
    *("parcel_key", "probe", "replaced_task", "report_columns", "retention_count", "retention_round", "former_period"),
    *("retention_rule", "shadow_application", "shadow_finding", "shadow_period", "shadow_task", "shared_hold"),
    *("sign_in_failure", "sign_in_limit", "statement", "team_member", "teams_decide", "this_database", "turn"),
    *("epoch", "job_name", "limit_cursor", "limit_state", "rolled_up", "server_run", "task_run", "periodic_job"),
    *("deleted_key", "early_webhook", "key_namespace", "rate_limit", "twin_search", "verb_right", "worker_presence"),
)
