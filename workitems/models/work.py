"""Read-only models for tenants, job types, items, events and workers.

Writes raise ReadOnly in Python, and the dashboard's database role could not make them anyway. The models have no fields
for real tenant ids, operation ids or payload references.
"""

import datetime
from typing import Any

from django.db import models

from fencewatch.workitems.conf.options import is_own_project
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.models.querysets import ReadOnlyQuerySet, TenantQuerySet, WorkItemQuerySet, refuse
from fencewatch.workitems.states import LEGACY, State


class ReadOnlyModel(models.Model):
    """The base class for unmanaged models whose `save` and `delete` raise ReadOnly."""

    class Meta:
        abstract = True
        managed = False
        # In a host project the label is of no installed app, so that `apps.get_models()` stays the project's own.
        app_label = "workitems" if is_own_project() else "fencewatch_dashboard"

    save = save_base = delete = asave = adelete = refuse


class Tenant(ReadOnlyModel):
    """A tenant, identified by its digest, with an optional display label."""

    tenant_digest = models.BinaryField(primary_key=True)
    label = models.TextField()
    lives_in = models.TextField(null=True)

    objects = TenantQuerySet["Tenant"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."tenant"'

    def __str__(self) -> str:
        return self.label or show(bytes(self.tenant_digest), prefix="tn")


class Membership(ReadOnlyModel):
    """A user's role in one tenant, or in all tenants if `tenant_digest` is null."""

    membership_id = models.BigIntegerField(primary_key=True)
    user_id = models.BigIntegerField()
    tenant_digest = models.BinaryField(null=True)
    role = models.TextField()

    objects = ReadOnlyQuerySet["Membership"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."membership"'

    def __str__(self) -> str:
        return self.role


class HoldReason(models.TextField):
    """A column that is selected through `fencewatch.hold_reason`, which empties it for users who may not read it."""

    def select_format(self, compiler: Any, sql: str, params: Any) -> tuple[str, Any]:
        return f"fencewatch.hold_reason({sql}, {sql.rpartition('.')[0]}.held_by)", params


class JobTypes(models.Manager["JobType"]):
    """A manager for job types that hides the temporary copies which drills (fault injection tests) create."""

    def get_queryset(self) -> ReadOnlyQuerySet[JobType]:
        return ReadOnlyQuerySet(self.model, using=self._db).exclude(name__endswith=" (drill)")


class JobType(ReadOnlyModel):
    """A registered job type and its configuration."""

    name = models.TextField(primary_key=True)
    target = models.TextField()
    side_effect = models.TextField()
    owner = models.TextField()
    producer_team = models.TextField()
    system_owner = models.TextField()
    system = models.TextField()
    lease_seconds = models.IntegerField()
    progress_seconds = models.IntegerField()
    max_attempts = models.IntegerField()
    attempts_ceiling = models.IntegerField()
    auto_redrives = models.IntegerField()
    redrive_failed = models.BooleanField(null=True)
    backoff_seconds = models.IntegerField()
    answer_valid_seconds = models.IntegerField()
    settle_seconds = models.IntegerField()
    reconciles = models.BooleanField()
    no_reconciler_because = models.TextField()
    foreign_claims = models.BooleanField()
    reasons = models.JSONField()
    second_person = models.JSONField()
    approve_first_run = models.BooleanField()
    hold_twins_seconds = models.IntegerField(null=True)
    recent_sign_in_seconds = models.IntegerField(null=True)
    limits = models.JSONField(null=True)
    priority = models.SmallIntegerField(null=True)
    publish_outcomes = models.BooleanField()
    runbook = models.TextField()
    schedule = models.JSONField(null=True)
    held_until = models.DateTimeField(null=True)
    held_reason = HoldReason()
    held_by = models.BigIntegerField(null=True)
    key_window_seconds = models.BigIntegerField(null=True)
    key_scope = models.TextField()
    key_mismatch = models.TextField()
    key_source = models.TextField()
    key_verified_on = models.DateField(null=True)
    key_verified_by = models.TextField()
    key_expires_on = models.DateField(null=True)
    fingerprint = models.TextField()
    moved_at = models.DateTimeField(null=True)
    drops_repeats = models.BooleanField(null=True)
    declared_at = models.DateTimeField(null=True)
    operation_prefix = models.TextField(null=True)
    payload_ref_prefix = models.TextField(null=True)
    reads_payloads = models.BooleanField(null=True)
    renamed_to = models.TextField(null=True)
    retired_at = models.DateTimeField(null=True)

    objects = JobTypes()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."job_type"'

    def __str__(self) -> str:
        return self.name

    @property
    def answers_last_seconds(self) -> int:
        """The seconds for which a reconcile verdict or payload check stays valid, as in SQL's `answer_valid`."""
        return max(self.answer_valid_seconds, 14_400 if self.name == LEGACY else 0)

    def outdates(self, *, job_type: str, asked_at: datetime.datetime) -> bool:
        """Return whether a reconcile or payload check is obsolete because the item's job type has changed.

        The reconcile or check dates from `asked_at`, when the item's job type was named `job_type`. It is obsolete
        if this job type has another name, or was declared again from a file after `asked_at`.
        """
        return job_type != self.name or (self.declared_at is not None and asked_at < self.declared_at)


class Item(ReadOnlyModel):
    """The columns that live and archived items share. The primary key is the operation's digest."""

    op_digest = models.BinaryField(primary_key=True)
    tenant_digest = models.BinaryField()
    digest_key_version = models.IntegerField()
    item_id = models.BigIntegerField()
    job_type = models.TextField()
    state = models.TextField(choices=[(state.value, state.value) for state in State])
    fence = models.BigIntegerField()
    lease_owner = models.TextField(null=True)
    lease_expires_at = models.DateTimeField(null=True)
    attempts = models.IntegerField()
    max_attempts = models.IntegerField()
    unspent_attempts = models.IntegerField()
    outcome_code = models.TextField(null=True)
    payload_hash = models.BinaryField()
    updated_at = models.DateTimeField()
    available_at = models.DateTimeField()
    enqueued_at = models.DateTimeField()
    enqueue_timeline = models.BigIntegerField()
    timeline_shift = models.IntegerField()
    claimed_at = models.DateTimeField(null=True)
    stamping_fence = models.BigIntegerField(null=True)
    foreign_claimed = models.BooleanField()
    effect_system = models.TextField()
    effect_fence = models.BigIntegerField(null=True)
    effect_at = models.DateTimeField(null=True)
    first_effect_at = models.DateTimeField(null=True)
    progress = models.BigIntegerField()
    progress_at = models.DateTimeField(null=True)
    waiting_in_worker = models.BooleanField()
    cleared_for_attempt = models.IntegerField(null=True)
    fault = models.TextField()
    closed = models.BooleanField()
    start_when_approved = models.DateTimeField(null=True)
    traceparent = models.TextField(null=True)
    pending_since = models.DateTimeField(null=True)

    # An unregistered job type has no row. null=True makes this a left join, so that its items stay visible.
    registered = models.ForeignObject(
        JobType, on_delete=models.DO_NOTHING, from_fields=["job_type"], to_fields=["name"], null=True, related_name="+"
    )
    tenant = models.ForeignObject(
        Tenant,
        on_delete=models.DO_NOTHING,
        from_fields=["tenant_digest"],
        to_fields=["tenant_digest"],
        null=True,
        related_name="+",
    )

    class Meta:
        abstract = True

    def __str__(self) -> str:
        return show(bytes(self.op_digest))


class WorkItem(Item):
    """An item in the live work table."""

    claim_priority = models.SmallIntegerField()
    failing_since = models.DateTimeField(null=True)
    failed_with = models.TextField(null=True)

    objects = WorkItemQuerySet["WorkItem"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."work_item"'


class ArchivedItem(Item):
    """A finished item that has been moved to the archive table."""

    archived_at = models.DateTimeField()

    objects = TenantQuerySet["ArchivedItem"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."archived_item"'


class WorkEvent(ReadOnlyModel):
    """One event in an item's history: a change of its state, fence or `begin` stamp."""

    event_id = models.BigIntegerField(primary_key=True)
    item_id = models.BigIntegerField()
    tenant_digest = models.BinaryField()
    at = models.DateTimeField()
    verb = models.TextField()
    state_before = models.TextField(null=True)
    state_after = models.TextField()
    fence = models.BigIntegerField()
    attempts = models.IntegerField()
    worker = models.TextField(null=True)
    outcome_code = models.TextField(null=True)
    detail = models.JSONField(null=True)

    objects = TenantQuerySet["WorkEvent"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."work_event"'


class ItemKey(ReadOnlyModel):
    """A row of the table that maps digests to items. The real operation id in that row is deliberately not a field."""

    op_digest = models.BinaryField(primary_key=True)
    tenant_digest = models.BinaryField()

    objects = TenantQuerySet["ItemKey"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."item_key"'


class FormerDigest(ReadOnlyModel):
    """An item's digest from before a key rotation, visible for as long as old links stay valid."""

    former = models.BinaryField(primary_key=True)
    op_digest = models.BinaryField()

    objects = ReadOnlyQuerySet["FormerDigest"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."former_digest"'


class WorkerPresence(ReadOnlyModel):
    """A worker process as of its last periodic status report. The items that it has claimed are not stored here."""

    worker = models.TextField(primary_key=True)
    started_at = models.DateTimeField()
    seen_at = models.DateTimeField()
    woken_at = models.DateTimeField(null=True)
    slots = models.IntegerField()
    rate = models.FloatField()

    objects = ReadOnlyQuerySet["WorkerPresence"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."worker_presence"'

    def __str__(self) -> str:
        return self.worker
