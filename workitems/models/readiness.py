"""Read-only models for job types' production readiness: automatic checks, users' attestations and fault drills."""

from django.db import models

from fencewatch.workitems.models.querysets import ReadOnlyQuerySet
from fencewatch.workitems.models.work import ReadOnlyModel


class ControlCheck(ReadOnlyModel):
    """The last result of one readiness check of a job type. `passed` is None if the check could not run."""

    pk = models.CompositePrimaryKey("job_type", "code")
    job_type = models.TextField()
    code = models.TextField()
    passed = models.BooleanField(null=True)
    says = models.TextField()
    looked_at = models.DateTimeField()
    since = models.DateTimeField()

    objects = ReadOnlyQuerySet["ControlCheck"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."control_check"'


class Statement(ReadOnlyModel):
    """A user's attestation about a job type, such as its owner or runbook, with an expiry date."""

    statement_id = models.BigIntegerField(primary_key=True)
    job_type = models.TextField()
    kind = models.TextField()
    says = models.TextField()
    made_by = models.BigIntegerField(null=True)
    made_at = models.DateTimeField()
    expires_on = models.DateField()

    objects = ReadOnlyQuerySet["Statement"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."statement"'


class Drill(ReadOnlyModel):
    """The result of one injected fault in a drill, which tests a job type's handler and target on staging."""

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

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."drill"'
