"""Read-only models for `fencewatch shadow`, which watches a Celery application for tasks that run twice or get lost."""

from django.db import models

from fencewatch.workitems.models.querysets import ReadOnlyQuerySet
from fencewatch.workitems.models.work import ReadOnlyModel


class ShadowApplication(ReadOnlyModel):
    """A Celery application that `fencewatch shadow` observes. The key that hashes its task ids is not exposed here."""

    application = models.TextField(primary_key=True)
    watcher = models.UUIDField(null=True)
    reported_at = models.DateTimeField()
    facts = models.JSONField()

    objects = ReadOnlyQuerySet["ShadowApplication"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."shadow_application"'

    def __str__(self) -> str:
        return self.application


class ShadowPeriod(ReadOnlyModel):
    """A period during which `fencewatch shadow` observed a Celery application without interruption."""

    pk = models.CompositePrimaryKey("application", "began_at")
    application = models.TextField()
    began_at = models.DateTimeField()
    watched_until = models.DateTimeField()

    objects = ReadOnlyQuerySet["ShadowPeriod"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."shadow_period"'


class ShadowTask(ReadOnlyModel):
    """The runs, repeats and losses of one Celery task, as counted by `fencewatch shadow`. Durations are in seconds."""

    pk = models.CompositePrimaryKey("application", "task")
    application = models.TextField()
    task = models.TextField()
    runs = models.BigIntegerField()
    ran_twice = models.BigIntegerField()
    overlapped = models.BigIntegerField()
    ended_late = models.BigIntegerField()
    lost = models.BigIntegerField()
    longest_run = models.FloatField()
    longest_held = models.FloatField()
    watched_since = models.DateTimeField()
    last_run_at = models.DateTimeField()
    last_finding_at = models.DateTimeField(null=True)

    objects = ReadOnlyQuerySet["ShadowTask"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."shadow_task"'

    def __str__(self) -> str:
        return self.task


class ShadowFinding(ReadOnlyModel):
    """A Celery task call that `fencewatch shadow` saw run twice, overlap itself, end late or get lost."""

    finding_id = models.UUIDField(primary_key=True)
    application = models.TextField()
    task = models.TextField()
    label = models.TextField()
    found_at = models.DateTimeField()
    overlapped = models.BooleanField()
    ended_late = models.BooleanField()
    lost = models.BooleanField()
    because = models.TextField()
    runs = models.JSONField()

    objects = ReadOnlyQuerySet["ShadowFinding"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."shadow_finding"'
