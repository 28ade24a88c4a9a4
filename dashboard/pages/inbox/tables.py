"""The tables of an inbox group's page and of the payload editor. The item's page shows the differences, too."""

from fencewatch.dashboard.pages.common.tables import Cell, Table
from fencewatch.workitems.queries.inbox.diagnosis import Diagnosis


class DifferencesTable(Table):
    """The differences of one or more payloads from their schema."""

    caption = "Differences from the schema"
    cells = "dashboard/inbox/payloads_cells.html"
    row_header = "path"

    path = Cell("Where")
    kind = Cell("Problem")
    expected = Cell("Expected")
    found = Cell("Found")
    share = Cell("Items")

    class Meta(Table.Meta):
        attrs = {"class": "differences"}

    def __init__(self, diagnosis: Diagnosis) -> None:
        super().__init__(diagnosis.lines, exclude=["share"] if diagnosis.total == 1 else [])


class ChangesTable(Table):
    """The differences between a payload and its replacement."""

    caption = "Changes from the old payload"
    cells = DifferencesTable.cells
    row_header = "where"

    where = Cell("Where")
    before = Cell("Old")
    after = Cell("New")

    class Meta(Table.Meta):
        attrs = {"class": "payload-changes"}


class MembersTable(Table):
    """The oldest items of a group."""

    caption = "Items of this group"
    cells = DifferencesTable.cells
    row_header = "item"

    pick = Cell("Select")
    item = Cell("Item")
    tenant = Cell("Tenant")
    result = Cell("Payload")
    since = Cell("For")

    class Meta(Table.Meta):
        attrs = {"class": "group-members"}
        row_attrs = {"id": lambda record: f"m-{record.row.full[:20]}"}
