"""Read-only models for reconciles, payload checks, approvals, batches and refused input."""

from typing import Any

from django.db import models

from fencewatch.workitems.models.querysets import ReadOnlyQuerySet, TenantQuerySet
from fencewatch.workitems.models.work import ReadOnlyModel


class ReconcileRun(ReadOnlyModel):
    """One reconcile (a lookup of an item's effect in the target system), or a user's manual verdict."""

    run_id = models.BigIntegerField(primary_key=True)
    item_id = models.BigIntegerField()
    tenant_digest = models.BinaryField()
    job_type = models.TextField()
    fence = models.BigIntegerField()
    by_person = models.BooleanField()
    started_at = models.DateTimeField()
    started_by = models.BigIntegerField(null=True)
    owner = models.TextField(null=True)
    asked_at = models.DateTimeField(null=True)
    expires_at = models.DateTimeField()
    ended_at = models.DateTimeField(null=True)
    ended_as = models.TextField(null=True)
    verdict = models.TextField(null=True)
    outcome_code = models.TextField(null=True)
    evidence = models.JSONField(null=True)
    redrove = models.BooleanField()
    purpose = models.TextField(null=True)

    objects = TenantQuerySet["ReconcileRun"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."reconcile_run"'


class ActionToken(ReadOnlyModel):
    """A submitted operator action and its result, stored under an idempotency token. Only its submitter can see it."""

    token = models.UUIDField(primary_key=True)
    user_id = models.BigIntegerField()
    verb = models.TextField()
    op_digest = models.BinaryField(null=True)
    subject = models.TextField(null=True)
    seen_state = models.TextField(null=True)
    seen_fence = models.BigIntegerField(null=True)
    at = models.DateTimeField()
    outcome = models.TextField(null=True)
    because = models.TextField(null=True)
    state_now = models.TextField(null=True)
    fence_now = models.BigIntegerField(null=True)

    objects = ReadOnlyQuerySet["ActionToken"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."action_token"'

    def __str__(self) -> str:
        return f"{self.verb} {self.outcome}"


class PayloadCheck(ReadOnlyModel):
    """One validation of an item's payload against its hash and schema."""

    check_id = models.BigIntegerField(primary_key=True)
    item_id = models.BigIntegerField()
    tenant_digest = models.BinaryField()
    job_type = models.TextField()
    fence = models.BigIntegerField()
    started_at = models.DateTimeField()
    started_by = models.BigIntegerField(null=True)
    owner = models.TextField(null=True)
    checked_at = models.DateTimeField(null=True)
    expires_at = models.DateTimeField()
    ended_at = models.DateTimeField(null=True)
    ended_as = models.TextField(null=True)
    reason = models.TextField(null=True)
    hash_found = models.BinaryField(null=True)
    size_bytes = models.BigIntegerField(null=True)
    findings = models.JSONField()

    objects = TenantQuerySet["PayloadCheck"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."payload_check"'


class Replacement(ReadOnlyModel):
    """A record that a user replaced an item by enqueueing a new operation with a new payload. It links the two."""

    replaced_digest = models.BinaryField(primary_key=True)
    new_digest = models.BinaryField()
    tenant_digest = models.BinaryField()
    at = models.DateTimeField()
    by_person = models.BigIntegerField()

    objects = TenantQuerySet["Replacement"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."replacement"'


class SecondPersonRequest(ReadOnlyModel):
    """A request for a second user to approve an action on an item."""

    request_id = models.UUIDField(primary_key=True)
    item_id = models.BigIntegerField()
    op_digest = models.BinaryField()
    tenant_digest = models.BinaryField()
    job_type = models.TextField()
    verb = models.TextField()
    state = models.TextField()
    fence = models.BigIntegerField()
    payload_hash = models.BinaryField()
    shown = models.JSONField()
    why = models.TextField()
    proof = models.TextField()
    requested_by = models.BigIntegerField()
    requested_at = models.DateTimeField()
    expires_at = models.DateTimeField()
    ended_at = models.DateTimeField(null=True)
    ended_as = models.TextField(null=True)
    ended_by = models.BigIntegerField(null=True)
    ended_why = models.TextField(null=True)

    objects = TenantQuerySet["SecondPersonRequest"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."second_person_request"'


class TeamMember(ReadOnlyModel):
    """The signed-in user's membership of a producer team, a team that decides about its job types' invalid payloads."""

    pk = models.CompositePrimaryKey("user_id", "team")
    user_id = models.BigIntegerField()
    team = models.TextField()

    objects = ReadOnlyQuerySet["TeamMember"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."team_member"'

    def __str__(self) -> str:
        return self.team


class EnqueueConflict(ReadOnlyModel):
    """A refused enqueue whose operation id already exists with another payload."""

    pk = models.CompositePrimaryKey("op_digest", "offered_hash")
    op_digest = models.BinaryField()
    offered_hash = models.BinaryField()
    tenant_digest = models.BinaryField()
    job_type = models.TextField()
    kept_hash = models.BinaryField()
    times = models.BigIntegerField()
    first_at = models.DateTimeField()
    last_at = models.DateTimeField()
    seen_to_at = models.DateTimeField(null=True)

    objects = TenantQuerySet["EnqueueConflict"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."enqueue_conflict"'


class Twin(ReadOnlyModel):
    """A suspected duplicate: an item with an earlier item's payload but a different operation id."""

    op_digest = models.BinaryField(primary_key=True)
    first_digest = models.BinaryField()
    tenant_digest = models.BinaryField()
    job_type = models.TextField()
    at = models.DateTimeField()

    objects = TenantQuerySet["Twin"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."twin"'


class IntakeRejected(ReadOnlyModel):
    """A broker message or HTTP request that could not be turned into a work item."""

    rejected_id = models.BigIntegerField(primary_key=True)
    tenant_digest = models.BinaryField(null=True)
    source = models.TextField()
    job_type = models.TextField()
    reason = models.TextField()
    body_hash = models.BinaryField()
    size_bytes = models.BigIntegerField()
    received_at = models.DateTimeField()
    last_at = models.DateTimeField()
    times = models.BigIntegerField()
    seen_to_at = models.DateTimeField(null=True)

    objects = TenantQuerySet["IntakeRejected"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."intake_rejected"'


class NoticeChannel(ReadOnlyModel):
    """The delivery status of a notification channel. Its URLs and recipients are kept in a file, not in this table."""

    channel = models.TextField(primary_key=True)
    tried_at = models.DateTimeField(null=True)
    failing_since = models.DateTimeField(null=True)
    failure = models.TextField(null=True)

    objects = ReadOnlyQuerySet["NoticeChannel"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."notice_channel"'

    def __str__(self) -> str:
        return self.channel


class Batch(ReadOnlyModel):
    """A batch, which applies one action to many items."""

    batch_id = models.UUIDField(primary_key=True)
    verb = models.TextField()
    given = models.JSONField()
    chosen_by = models.JSONField()
    why = models.TextField()
    proof = models.TextField()
    items = models.IntegerField()
    items_hash = models.BinaryField()
    takes_two = models.BooleanField()
    made_by = models.BigIntegerField()
    made_at = models.DateTimeField()
    stage = models.TextField()
    started_at = models.DateTimeField(null=True)
    agreed_by = models.BigIntegerField(null=True)
    agreed_at = models.DateTimeField(null=True)
    ended_at = models.DateTimeField(null=True)
    ended_as = models.TextField(null=True)
    stopped_for = models.TextField(null=True)
    first_items = models.IntegerField()
    per_second = models.IntegerField()
    stops_at = models.IntegerField()
    notes: Any = models.Field(null=True)  # a list of codes (queries/common/cautions.sql), or None before schema 32

    objects = ReadOnlyQuerySet["Batch"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."batch"'


class BatchItem(ReadOnlyModel):
    """One item of a batch: its state and fence when it was added, and the action's predicted and actual result."""

    pk = models.CompositePrimaryKey("batch_id", "place")
    batch_id = models.UUIDField()
    place = models.IntegerField()
    item_id = models.BigIntegerField()
    op_digest = models.BinaryField()
    tenant_digest = models.BinaryField()
    job_type = models.TextField()
    state = models.TextField()
    fence = models.BigIntegerField()
    verdict = models.TextField(null=True)
    forecast = models.TextField(null=True)
    result = models.TextField()
    because = models.TextField(null=True)
    acted_at = models.DateTimeField(null=True)

    objects = TenantQuerySet["BatchItem"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."batch_item"'
