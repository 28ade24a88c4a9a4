"""The tables of the Workers page, and of the page of observed Celery applications."""

import django_tables2 as tables

from fencewatch.dashboard.pages.common.tables import Cell, Table


class WorkersTable(Table):
    """Fencewatch's own workers."""

    caption = "Workers"
    cells = "dashboard/status/workers_cells.html"
    row_header = "host"

    host = tables.Column(verbose_name="Host", orderable=True)
    process = Cell("Process")
    release = tables.Column(verbose_name="Release", orderable=True)
    report = Cell("Last report", order_by="seen_at")
    started = Cell("Started", order_by="started_at")
    slots = Cell("Slots", order_by="slots")
    rate = Cell("Ended per second", order_by="rate")
    usage = Cell("In use")
    holds = Cell("Claimed items")

    class Meta(Table.Meta):
        row_attrs = {"id": lambda record: f"p-{record.host}-{record.process}"}


class ForeignWorkersTable(Table):
    """Workers of other programs."""

    caption = "Workers of other programs"
    cells = WorkersTable.cells
    row_header = "name"

    name = Cell("Lease owner", order_by="name")
    seen = Cell("Last seen", order_by="seen_at")
    holds = Cell("Claimed items")

    class Meta(Table.Meta):
        prefix = "foreign_"


class TasksTable(Table):
    """The observed tasks of one Celery application."""

    caption = "Tasks"
    cells = "dashboard/status/shadow_cells.html"
    row_header = "task"

    task = Cell("Task", order_by="seen__task")
    clean = Cell("Clean for")
    runs = Cell("Runs", order_by="seen__runs")
    longest = Cell("Longest run", order_by="seen__longest_run")
    last = Cell("Last run", order_by="seen__last_run_at")


class RunsTable(Table):
    """The runs of one Celery task id, as bars on a timeline."""

    caption = "Runs"
    cells = TasksTable.cells
    row_header = "worker"

    worker = tables.Column(verbose_name="Worker")
    began = Cell("Began")
    picture = Cell("Picture")
    took = Cell("Took")

    class Meta(Table.Meta):
        attrs = {"class": "bars", "thead": {"class": "visually-hidden"}}
