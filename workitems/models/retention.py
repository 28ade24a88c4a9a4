"""Retention, as pages read it: rules, counts, legal holds and erasures. None of them has an identifier."""

from django.db import models

from fencewatch.workitems.models.querysets import ReadOnlyQuerySet
from fencewatch.workitems.models.work import ReadOnlyModel


class RetentionRule(ReadOnlyModel):
    """How long one kind of data is kept, and who answers for that."""

    pk = models.CompositePrimaryKey("kind", "job_type", "state")
    kind = models.TextField()
    job_type = models.TextField()
    state = models.TextField()
    keep_days = models.IntegerField(null=True)
    owner = models.TextField()

    objects = ReadOnlyQuerySet["RetentionRule"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."retention_rule"'

    def __str__(self) -> str:
        return self.kind


class RetentionRound(ReadOnlyModel):
    """When retention last went through the work table."""

    only_row = models.BooleanField(primary_key=True)
    counted_at = models.DateTimeField(null=True)

    objects = ReadOnlyQuerySet["RetentionRound"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."retention_round"'

    def __str__(self) -> str:
        return "a round"


class RetentionCount(ReadOnlyModel):
    """Ended items of one job type and state, as the last whole round counted them. For people who see all tenants."""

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

    class Meta:
        managed = False
        db_table = '"fencewatch"."retention_count"'

    def __str__(self) -> str:
        return self.job_type


class LegalHold(ReadOnlyModel):
    """What nobody may remove: a tenant, or one of its operations."""

    hold_id = models.BigIntegerField(primary_key=True)
    tenant_digest = models.BinaryField()
    op_digest = models.BinaryField(null=True)
    placed_at = models.DateTimeField()
    placed_by = models.BigIntegerField()
    why = models.TextField()
    lifted_at = models.DateTimeField(null=True)
    lifted_by = models.BigIntegerField(null=True)

    objects = ReadOnlyQuerySet["LegalHold"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."legal_hold"'

    def __str__(self) -> str:
        return f"hold {self.hold_id}"


class Erasure(ReadOnlyModel):
    """What a person asked to erase, and how far that is."""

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
    ended_at = models.DateTimeField(null=True)

    objects = ReadOnlyQuerySet["Erasure"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."erasure"'

    def __str__(self) -> str:
        return str(self.erasure_id)

    @property
    def standing(self) -> str:
        """Its stage; but it has not ended until each database that the tenant has left has done its part."""
        return "owed" if self.stage == "ended" and not all(self.elsewhere.values()) else self.stage
