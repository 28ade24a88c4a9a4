"""The table of an item's history."""

from fencewatch.dashboard.pages.common.tables import Cell, Table


class HistoryTable(Table):
    """The changes of one item, newest first."""

    caption = "History"
    cells = "dashboard/work/history_cells.html"

    when = Cell("When")
    action = Cell("Action")
    state = Cell("State")
    at_fence = Cell("Fence")
    claim = Cell("Claim")
    by = Cell("By and outcome")

    class Meta(Table.Meta):
        attrs = {"class": "events"}
        row_attrs = {"id": lambda record: f"e-{record.event.event_id}"}
        empty_text = "No older changes."
