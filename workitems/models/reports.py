"""Read-only models for uploaded provider reports: exports of payments, used to resolve unknown items.

Users see only their own uploads, and none of the payment ids in them.
"""

from django.db import models

from fencewatch.workitems.models.querysets import ReadOnlyQuerySet, TenantQuerySet
from fencewatch.workitems.models.work import ReadOnlyModel


class Report(ReadOnlyModel):
    """A payment provider's export that a user uploaded to resolve unknown items, and the period that it covers."""

    report_id = models.UUIDField(primary_key=True)
    job_type = models.TextField()
    tenant_digest = models.BinaryField(null=True)
    sha256 = models.BinaryField()
    lines = models.IntegerField()
    headings = models.BinaryField()
    sent_at = models.DateTimeField()
    expires_at = models.DateTimeField()
    compared_at = models.DateTimeField(null=True)
    chosen = models.JSONField(null=True)
    covers_from = models.DateTimeField(null=True)
    covers_until = models.DateTimeField(null=True)
    lines_matched = models.IntegerField(null=True)
    basis = models.JSONField(null=True)  # null if not compared yet, or compared by an earlier release's rules

    objects = ReadOnlyQuerySet["Report"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."report"'


class ReportPart(ReadOnlyModel):
    """One encrypted chunk of an uploaded report."""

    pk = models.CompositePrimaryKey("report_id", "number")
    report_id = models.UUIDField()
    number = models.IntegerField()
    sealed = models.BinaryField()

    objects = ReadOnlyQuerySet["ReportPart"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."report_part"'


class ReportItem(ReadOnlyModel):
    """The result of comparing one unknown item with an uploaded provider report, such as `happened` or `absent`."""

    pk = models.CompositePrimaryKey("report_id", "op_digest")
    report_id = models.UUIDField()
    op_digest = models.BinaryField()
    tenant_digest = models.BinaryField()
    unknown_since = models.DateTimeField()
    lines = models.IntegerField()
    finding = models.TextField()

    objects = TenantQuerySet["ReportItem"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."report_item"'


class ReportColumns(ReadOnlyModel):
    """A saved choice of which columns hold id, status and so on, for one layout of a job type's provider reports."""

    pk = models.CompositePrimaryKey("job_type", "headings")
    job_type = models.TextField()
    headings = models.BinaryField()
    chosen = models.JSONField()
    chosen_by = models.BigIntegerField()
    chosen_at = models.DateTimeField()

    objects = ReadOnlyQuerySet["ReportColumns"].as_manager()

    class Meta(ReadOnlyModel.Meta):
        db_table = '"fencewatch"."report_columns"'
