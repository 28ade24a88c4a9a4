"""What becomes of each table when a tenant moves. A test fails for a table that is not named here."""

from collections.abc import Mapping
from dataclasses import dataclass, field

# The sessions of a move have these settings, so that no statement holds the tenant's id.
ID = "current_setting('fencewatch.moves')"
DIGEST = "(SELECT decode(current_setting('fencewatch.moves_digest'), 'hex'))"
BY_ID = f"tenant_id = {ID}"
BY_DIGEST = f"tenant_digest = {DIGEST}"
# An item in the archive has a tombstone too.
BY_ITEM = f"item_id IN (SELECT item_id FROM work_item WHERE {BY_ID} UNION ALL SELECT item_id FROM tombstone WHERE {BY_DIGEST})"


@dataclass(frozen=True)
class Table:
    """A table with rows that move.

    `key`: the columns that identify a row; none, if rows are only ever added. `rows`: which ones are the tenant's.
    `acts`: those on which somebody could still act; the hand-over sets them aside. `number`: a column that each
    database counts by itself, as it does item_id. `anew`: what columns get that mean nothing on another server.
    """

    name: str
    key: tuple[str, ...]
    rows: str = BY_DIGEST
    acts: str = ""
    number: str = ""
    anew: Mapping[str, str] = field(default_factory=dict)


WORK = Table("work_item", ("tenant_id", "operation_id"), BY_ID, acts="state <> 'succeeded'")
ARCHIVE = Table("archived_item", ("tenant_id", "operation_id"), BY_ID)
# The counters leave out events with this xid: the other database has counted them.
HISTORY = Table("work_event", (), number="event_id", anew={"xid": "-1", "part": "(SELECT open_part())"})
# Each row that is written here gets an audit entry, so they are copied only once, at the hand-over.
TOKENS = Table("producer_token", ("token_id",), BY_ID, number="token_id")
MOVED = (
    WORK,
    ARCHIVE,
    Table("tombstone", ("op_digest",), anew={"xid": "pg_current_xact_id()"}),
    HISTORY,
    Table("handler_error", ("error_id",), BY_ITEM, number="error_id"),
    Table("provider_reference", ("item_id", "reference"), BY_ITEM),
    Table("reconcile_run", ("run_id",), number="run_id"),
    Table("payload_check", ("check_id",), number="check_id"),
    # An agreement counts within the transaction of this number.
    Table(
        "second_person_request",
        ("request_id",),
        acts="ended_at IS NULL",
        anew={"ended_xid": "CASE WHEN s.ended_xid IS NOT NULL THEN '0'::xid8 END"},
    ),
    Table("payload", ("tenant_id", "payload_ref"), BY_ID),
    Table("payload_leftover", ("tenant_id", "payload_ref"), BY_ID, acts="true"),
    Table("former_digest", ("former",)),
    Table("replacement", ("replaced_digest",)),
    Table("enqueue_conflict", ("op_digest", "offered_hash")),
    Table("intake_rejected", ("rejected_id",), BY_ID, number="rejected_id"),
    Table("outbox", ("outbox_id",), acts="true", number="outbox_id"),
    Table("twin", ("op_digest",)),
    Table("double_effect", ("op_digest",), acts="closed_at IS NULL"),
    Table("payload_seen", ("tenant_digest", "job_type", "payload_hash")),
    Table("legal_hold", ("hold_id",), number="hold_id"),
    Table("tenant_key", ("tenant_id", "version"), BY_ID),
    TOKENS,
)
# Each database makes these from the items.
DERIVED = ("item_key", "waiting_count")
IN_EVERY_DATABASE = ("tenant", "erased_tenant", "membership", "worker_scope")
# Records of what happened in one database, often to several tenants at once. unfinished.sql erases in them.
STAYING = (
    *("audit_entry", "audit_text", "batch", "batch_item", "erasure", "erasure_item", "action_token", "taken_cause"),
    *("report", "report_part", "report_item", "minute_total", "tenant_move", "set_aside", "owed_erasure"),
)
OF_NO_TENANT = (
    *("adoption", "archive_round", "audit_leaf", "audit_publication", "audit_seal", "audit_unsealed", "auth_group"),
    *("auth_group_permissions", "auth_permission", "auth_user", "auth_user_groups", "auth_user_user_permissions"),
    *("check_round", "context_key", "control_check", "counted", "decided", "django_content_type", "django_migrations"),
    *("django_session", "drill", "duration_total", "event_total", "held_snapshot", "history_part", "history_round"),
    *("installed", "intake_delivery", "job_type", "job_type_presence", "lossless_failover", "notice", "notice_channel"),
    *("parcel_key", "personal_token", "probe", "replaced_task", "report_columns", "retention_count", "retention_round"),
    *("retention_rule", "shadow_application", "shadow_finding", "shadow_period", "shadow_task", "shared_hold"),
    *("sign_in_failure", "sign_in_limit", "statement", "team_member", "teams_decide", "this_database", "turn"),
    *("epoch", "server_run"),
    *("deleted_key", "early_webhook", "key_namespace", "rate_limit", "twin_search", "verb_right", "worker_presence"),
)
