"""The tables of retention periods."""

import django_tables2 as tables

from fencewatch.dashboard.pages.common.tables import Cell, Table


class FinishedWorkTable(Table):
    """The retention of each job type's finished items."""

    caption = "Retention of finished work"
    cells = "dashboard/retention/retention_cells.html"
    row_header = "title"

    title = tables.Column(verbose_name="Job type", orderable=True)
    kept = Cell("Kept now", partial="number", accessor="items", order_by="items")
    succeeded = Cell("Succeeded", accessor="work")
    failed = Cell("Failed or unresolved", accessor="work")
    payload = Cell("Payload, if stored here")
    history = Cell("History")
    owner = tables.Column(verbose_name="Owner", default="nobody", orderable=True)
    due = Cell("Due", order_by="due")

    class Meta(Table.Meta):
        empty_text = "There are no job types yet."


class OtherDataTable(Table):
    """The retention of everything but work items."""

    caption = "Retention of other data"
    cells = FinishedWorkTable.cells
    row_header = "title"

    title = tables.Column(verbose_name="Data")
    keep_days = Cell("How long")
    counted_from = tables.Column(verbose_name="Counted from")
    owner = tables.Column(verbose_name="Owner", default="nobody")
