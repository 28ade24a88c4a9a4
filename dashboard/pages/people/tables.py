"""The tables of the people pages."""

from typing import Any

from fencewatch.dashboard.pages.common.tables import Cell, Table


class _PeopleTable(Table):
    cells = "dashboard/people/people_cells.html"

    class Meta(Table.Meta):
        attrs: dict[str, Any] = {"class": "audit-table people-table"}


class PeopleTable(_PeopleTable):
    """One page of accounts, by name."""

    caption = "People"
    row_header = "user"

    user = Cell("User")
    roles = Cell("Roles")
    teams = Cell("Teams")
    next_end = Cell("Next end")
    ways_in = Cell("Signs in with")
    last_login = Cell("Last sign-in")


class RightsTable(_PeopleTable):
    """One account's roles and teams, with a checkbox for each."""

    caption = "Roles and teams"
    row_header = "right"

    right = Cell("Role or team")
    where = Cell("Tenant")
    ends = Cell("Ends")


class WaitingTable(_PeopleTable):
    """The accounts that wait for a confirmation."""

    caption = "Accounts to confirm"
    row_header = "account"

    account = Cell("User")
    state = Cell("Status")
    meaning = Cell("As a second approver")
