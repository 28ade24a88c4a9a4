"""What pages may read, as the ORM sees it. Nothing here writes.

The database gives the role of the pages no right to write, and these models refuse it earlier. Raw tenant ids,
operation ids and payload references have no field.
"""

import datetime

from django.db import models

from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.models.querysets import ReadOnlyQuerySet, TenantQuerySet, WorkItemQuerySet, refuse
from fencewatch.workitems.states import LEGACY, State


class ReadOnlyModel(models.Model):
    """A row that pages read."""

    class Meta:
        abstract = True

    save = save_base = delete = asave = adelete = refuse


class Tenant(ReadOnlyModel):
    """A tenant, by its digest and the name that people gave it."""

    tenant_digest = models.BinaryField(primary_key=True)
    label = models.TextField()
    lives_in = models.TextField(null=True)

    objects = TenantQuerySet["Tenant"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."tenant"'

    def __str__(self) -> str:
        return self.label or show(bytes(self.tenant_digest), prefix="tn")


class Membership(ReadOnlyModel):
    """A person's role in one tenant, or in all of them if `tenant_digest` is null."""

    membership_id = models.BigIntegerField(primary_key=True)
    user_id = models.BigIntegerField()
    tenant_digest = models.BinaryField(null=True)
    role = models.TextField()

    objects = ReadOnlyQuerySet["Membership"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."membership"'

    def __str__(self) -> str:
        return self.role


class JobTypes(models.Manager["JobType"]):
    """The job types of the code. The copy that a drill makes of one for a minute is left out."""

    def get_queryset(self) -> ReadOnlyQuerySet["JobType"]:
        return ReadOnlyQuerySet(self.model, using=self._db).exclude(name__endswith=" (drill)")


class JobType(ReadOnlyModel):
    """A job type as the code registered it."""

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
    publish_outcomes = models.BooleanField()
    runbook = models.TextField()
    held_until = models.DateTimeField(null=True)
    held_reason = models.TextField()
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

    objects = JobTypes()

    class Meta:
        managed = False
        db_table = '"fencewatch"."job_type"'

    def __str__(self) -> str:
        return self.name

    @property
    def answers_last_seconds(self) -> int:
        """How long an answer or a payload check counts, as in `fencewatch.answer_valid`."""
        return max(self.answer_valid_seconds, 14_400 if self.name == LEGACY else 0)

    def outdates(self, *, job_type: str, asked_at: datetime.datetime) -> bool:
        """Return whether a machine's answer is from before the file of job types changed."""
        return job_type != self.name or (self.declared_at is not None and asked_at < self.declared_at)


class Item(ReadOnlyModel):
    """An item, by its digest. It is in the work table or in the archive."""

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

    # A job type that nobody registered has no row: null=True makes this a left join, so its items stay in sight.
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

    @property
    def full_digest(self) -> str:
        """The digest for links."""
        return full(bytes(self.op_digest))


class WorkItem(Item):
    """An item in the work table."""

    objects = WorkItemQuerySet["WorkItem"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."work_item"'


class ArchivedItem(Item):
    """A finished item that has left the work table."""

    archived_at = models.DateTimeField()

    objects = TenantQuerySet["ArchivedItem"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."archived_item"'


class WorkEvent(ReadOnlyModel):
    """One change of an item's state, fence or effect stamp."""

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

    class Meta:
        managed = False
        db_table = '"fencewatch"."work_event"'

    def __str__(self) -> str:
        return f"{self.verb} under fence {self.fence}"


class ItemKey(ReadOnlyModel):
    """That there is an item with this digest. The raw key in the same row has no field."""

    op_digest = models.BinaryField(primary_key=True)
    tenant_digest = models.BinaryField()

    objects = TenantQuerySet["ItemKey"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."item_key"'

    def __str__(self) -> str:
        return show(bytes(self.op_digest))


class FormerDigest(ReadOnlyModel):
    """A digest that an item had under an earlier key. Pages see it as long as old links are valid."""

    former = models.BinaryField(primary_key=True)
    op_digest = models.BinaryField()

    objects = ReadOnlyQuerySet["FormerDigest"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."former_digest"'

    def __str__(self) -> str:
        return show(bytes(self.former))


class WorkerPresence(ReadOnlyModel):
    """The last report of a worker. What it holds is counted from the items that a person may see."""

    worker = models.TextField(primary_key=True)
    started_at = models.DateTimeField()
    seen_at = models.DateTimeField()
    woken_at = models.DateTimeField(null=True)
    slots = models.IntegerField()
    rate = models.FloatField()

    objects = ReadOnlyQuerySet["WorkerPresence"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."worker_presence"'

    def __str__(self) -> str:
        return self.worker
