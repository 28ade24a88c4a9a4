"""The tables of the account page."""

from fencewatch.dashboard.pages.common.tables import Cell, Table


class SessionsTable(Table):
    """The user's live sessions."""

    caption = "Sessions"
    cells = "dashboard/account/account_cells.html"
    row_header = "browser"

    browser = Cell("Browser")
    address = Cell("Address")
    signed_in = Cell("Signed in")
    seen = Cell("Last active")
    end = Cell("Action")


class TokensTable(Table):
    """The user's tokens."""

    caption = "Personal tokens"
    cells = SessionsTable.cells
    row_header = "label"

    label = Cell("Label")
    scope = Cell("Scope")
    used = Cell("Last used")
    ends = Cell("Expires")
    ended = Cell("Why it ended")
    revoke = Cell("Action")
