"""Read-only models for retention rules, counts, legal holds and erasures. None exposes a raw identifier."""

from django.db import models

from fencewatch.workitems.models.querysets import ReadOnlyQuerySet
from fencewatch.workitems.models.work import ReadOnlyModel


class RetentionRule(ReadOnlyModel):
    """The retention period for one kind of data, and the owner who is responsible for it."""

    pk = models.CompositePrimaryKey("kind", "job_type", "state")
    kind = models.TextField()
    job_type = models.TextField()
    state = models.TextField()
    keep_days = models.IntegerField(null=True)
    owner = models.TextField()
    is_default = models.BooleanField()  # dashboards from before schema 23 read this in place of `source`
    source = models.TextField()  # `default`, `user`, or `earlier` if a user set it before schema 23

    objects = ReadOnlyQuerySet["RetentionRule"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."retention_rule"'


class RetentionRound(ReadOnlyModel):
    """A single row that records when the retention task, which deletes old data, last scanned the whole work table."""

    only_row = models.BooleanField(primary_key=True)
    counted_at = models.DateTimeField(null=True)

    objects = ReadOnlyQuerySet["RetentionRound"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."retention_round"'


class RetentionCount(ReadOnlyModel):
    """The last retention scan's count of finished items by job type and state. Only all-tenant users can read it."""

    pk = models.CompositePrimaryKey("under_way", "job_type", "state")
    under_way = models.BooleanField()
    job_type = models.TextField()
    state = models.TextField()
    items = models.BigIntegerField()
    oldest = models.DateTimeField()
    due = models.BigIntegerField()
    held = models.BigIntegerField()
    due_since = models.DateTimeField(null=True)

    objects = ReadOnlyQuerySet["RetentionCount"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."retention_count"'


class LegalHold(ReadOnlyModel):
    """A legal hold, which blocks the removal of a tenant's data or of one operation."""

    hold_id = models.BigIntegerField(primary_key=True)
    tenant_digest = models.BinaryField()
    op_digest = models.BinaryField(null=True)
    placed_at = models.DateTimeField()
    placed_by = models.BigIntegerField()
    why = models.TextField()
    ends_at = models.DateTimeField(null=True)  # a user has lifted it; it is in force until it has a `lifted_at`
    ended_by = models.BigIntegerField(null=True)
    lifted_at = models.DateTimeField(null=True)
    lifted_by = models.BigIntegerField(null=True)

    objects = ReadOnlyQuerySet["LegalHold"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."legal_hold"'


class Erasure(ReadOnlyModel):
    """A request to erase a tenant or some of its operations, with its progress."""

    erasure_id = models.UUIDField(primary_key=True)
    tenant_digest = models.BinaryField()
    whole_tenant = models.BooleanField()
    ids = models.IntegerField()
    unknown_lines = models.JSONField()
    stage = models.TextField()
    found = models.JSONField()
    erased = models.JSONField()
    still_there = models.JSONField()
    elsewhere = models.JSONField()
    why = models.TextField()
    made_by = models.BigIntegerField()
    made_at = models.DateTimeField()
    started_at = models.DateTimeField(null=True)
    agreed_by = models.BigIntegerField(null=True)
    agreed_at = models.DateTimeField(null=True)
    deleting_since = models.DateTimeField(null=True)
    ended_at = models.DateTimeField(null=True)

    objects = ReadOnlyQuerySet["Erasure"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."erasure"'

    def __str__(self) -> str:
        return str(self.erasure_id)

    @property
    def standing(self) -> str:
        """The erasure's stage, such as `running`. It is `owed` if only the tenant's former shards have yet to erase."""
        return "owed" if self.stage == "ended" and not all(self.elsewhere.values()) else self.stage

    @property
    def can_be_cancelled(self) -> bool:
        """True if it was requested, and has deleted nothing yet. The SQL function `cancel_erasure` decides."""
        return self.stage in ("asked", "running") and not (
            self.deleting_since or any(self.erased.values()) or self.elsewhere
        )
