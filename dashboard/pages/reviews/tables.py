"""The tables of the review pages."""

from fencewatch.dashboard.pages.audit.tables import EntriesTable
from fencewatch.dashboard.pages.common.tables import Cell, Table


class PeriodsTable(Table):
    """Quarters and their months, newest first."""

    caption = "Periods"
    cells = "dashboard/reviews/reviews_cells.html"
    row_header = "period"

    period = Cell("Period")
    status = Cell("Status")
    signed = Cell("Signed off by")

    class Meta(Table.Meta):
        attrs = {"class": "audit-table periods"}
        row_attrs = {
            "id": lambda record: f"p-{record.period.code}",
            "class": lambda record: "quarter" if record.period.is_quarter else None,
        }


class ActivitiesTable(Table):
    """A period's entries, counted by person and action."""

    caption = "Entries by person and action"
    cells = PeriodsTable.cells
    row_header = "person"

    person = Cell("Who", order_by=("name", "activity__verb"))
    action = Cell("Action", order_by=("activity__verb", "name"))
    exceptions = Cell("Exceptions", order_by="activity__exceptions")
    entries = Cell("Entries", order_by="activity__entries")

    class Meta(Table.Meta):
        attrs = {"class": "audit-table activities"}


class ReviewedTable(EntriesTable):
    """The log's table, with a box to tick, why each entry is an exception, and its newest mark."""

    caption = "Entries to review"

    when = Cell("When")  # `sort` belongs to the summary
    choose = Cell("Select", partial=f"{PeriodsTable.cells}#choose")
    why = Cell("Exception", partial=f"{PeriodsTable.cells}#why")
    marked = Cell("Mark", partial=f"{PeriodsTable.cells}#marked")

    class Meta(EntriesTable.Meta):
        attrs = {"class": "audit-table entries reviewed"}
        sequence = ("choose", "when", "who", "verb", "outcome", "why", "...", "marked")
