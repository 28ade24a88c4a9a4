"""The tables of the review pages."""

from fencewatch.dashboard.pages.common.tables import Cell, Table


class PeriodsTable(Table):
    """Quarters and their months, newest first."""

    caption = "Periods"
    cells = "dashboard/tables/reviews.html"
    row_header = "period"

    period = Cell("Period")
    status = Cell("Status")
    signed = Cell("Signed off by")

    class Meta(Table.Meta):
        attrs = {"class": "work plain periods"}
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
        attrs = {"class": "work plain activities"}


class ReviewedTable(Table):
    """The entries that a reviewer reads and marks."""

    caption = "Entries to review"
    cells = PeriodsTable.cells
    row_header = "what"

    choose = Cell("Tick")
    what = Cell("Action")
    at = Cell("When")
    by = Cell("Who")
    about = Cell("Subject")
    why = Cell("Reason")
    marked = Cell("Mark")

    class Meta(Table.Meta):
        attrs = {"class": "work plain reviewed"}
        row_attrs = {"id": lambda record: f"a-{record['entry'].entry_id}"}
