"""Whether job types are safe to run, as pages read it. Nothing of this belongs to a tenant."""

from django.db import models

from fencewatch.workitems.models.querysets import ReadOnlyQuerySet
from fencewatch.workitems.models.work import ReadOnlyModel


class ControlCheck(ReadOnlyModel):
    """The last result of one check of a job type. `passed` is None if it could not be checked."""

    pk = models.CompositePrimaryKey("job_type", "code")
    job_type = models.TextField()
    code = models.TextField()
    passed = models.BooleanField(null=True)
    says = models.TextField()
    looked_at = models.DateTimeField()
    since = models.DateTimeField()

    objects = ReadOnlyQuerySet["ControlCheck"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."control_check"'

    def __str__(self) -> str:
        return self.code


class Statement(ReadOnlyModel):
    """What a person stated about a job type, and until when it counts."""

    statement_id = models.BigIntegerField(primary_key=True)
    job_type = models.TextField()
    kind = models.TextField()
    says = models.TextField()
    made_by = models.BigIntegerField(null=True)
    made_at = models.DateTimeField()
    expires_on = models.DateField()

    objects = ReadOnlyQuerySet["Statement"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."statement"'

    def __str__(self) -> str:
        return self.kind


class Drill(ReadOnlyModel):
    """How one fault of a drill ended."""

    pk = models.CompositePrimaryKey("drill_id", "fault")
    drill_id = models.UUIDField()
    fault = models.TextField()
    job_type = models.TextField()
    fingerprint = models.TextField()
    passed = models.BooleanField()
    says = models.TextField()
    place = models.TextField()
    ended_at = models.DateTimeField()

    objects = ReadOnlyQuerySet["Drill"].as_manager()

    class Meta:
        managed = False
        db_table = '"fencewatch"."drill"'

    def __str__(self) -> str:
        return self.fault
