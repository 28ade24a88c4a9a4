"""The tables of the audit log, of one entry, and of the rights."""

from typing import Any, NamedTuple

from fencewatch.dashboard.pages.common.tables import Cell, Table
from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.features.audit.entries import Entry
from fencewatch.workitems.queries.common.type_labels import type_label


class EntriesTable(Table):
    """One page of the audit log. The query sorts it, by time only."""

    caption = "Entries of the audit log"
    cells = "dashboard/audit/entries_cells.html"

    when = Cell("When", order_by=("at", "entry_id"))
    who = Cell("Who")
    verb = Cell("Action")
    outcome = Cell("Outcome")
    subject = Cell("Subject")
    reason = Cell("Reason")
    whose = Cell("Tenant")
    entry = Cell("Entry")

    class Meta(Table.Meta):
        attrs = {"class": "audit-table entries"}
        row_attrs = {"id": lambda record: f"a-{record.entry_id}{record.database}"}


class Difference(NamedTuple):
    """One value before and after an audited change. `kind` is `state`, `fence` or `value`."""

    kind: str
    name: str
    before: Any
    after: Any


class ChangesTable(Table):
    """The values that one audit entry changed."""

    caption = "Before and after"
    cells = EntriesTable.cells
    row_header = "changed"

    changed = Cell("What")
    before = Cell("Before", partial="side")
    after = Cell("After", partial="side")

    class Meta(Table.Meta):
        attrs = {"class": "changes"}

    @classmethod
    def of(cls, entry: Entry) -> ChangesTable:
        """Return the table of an entry's state, fence and details."""
        item = [("state", entry.state_before, entry.state_after), ("fence", entry.fence_before, entry.fence_after)]
        rows = [Difference(name, name, *sides) for name, *sides in item if sides != [None, None]]
        details = [(name, was, type_label(now) if name == "of" else now) for name, was, now in entry.subject_rows]
        lacking = abilities().lacking("details")  # such a detail is shown only if it has a value all the same
        details = [(name, was, now) for name, was, now in details if was or now or name not in lacking]
        if entry.verb == "attach":  # a profile has many keys, so the changed ones come first
            details.sort(key=lambda row: (row[0] not in entry.subject.get("is", ()), row[0]))
        return cls([*rows, *(Difference("value", *row) for row in details)])


class _SpansTable(Table):
    """Periods of rights. Each record is a dict with the `span` and the texts that its columns sort by."""

    cells = "dashboard/audit/rights_cells.html"
    row_header = "user"

    since = Cell("Since", order_by="first")
    granted = Cell("Granted by", order_by="granted")
    until = Cell("Until", order_by="end")
    removed = Cell("Removed by", order_by="removed")

    class Meta(Table.Meta):
        attrs = {"class": "audit-table spans"}


class RolesTable(_SpansTable):
    """The users' roles, by tenant."""

    caption = "Roles"

    user = Cell("User", order_by=("user", "name", "where"))
    role = Cell("Role", partial="name", order_by=("name", "user", "where"))
    where = Cell("Tenant", order_by=("where", "user", "name"))

    class Meta(_SpansTable.Meta):
        sequence = ("user", "role", "where", "...")


class TeamsTable(_SpansTable):
    """The members of producer teams."""

    caption = "Producer teams"

    user = Cell("User", order_by=("user", "name"))
    team = Cell("Team", partial="name", order_by=("name", "user"))

    class Meta(_SpansTable.Meta):
        prefix = "team_"
        sequence = ("user", "team", "...")


class InactiveTable(_SpansTable):
    """The accounts whose roles did not count."""

    caption = "Deactivated or deleted accounts"

    user = Cell("User", order_by="user")
    granted = Cell("Deactivated by", order_by="granted")
    removed = Cell("Activated by", order_by="removed")

    class Meta(_SpansTable.Meta):
        prefix = "account_"
        sequence = ("user", "since", "granted", "until", "removed")


class PermissionChangesTable(_SpansTable):
    """The permissions that a role did not have from the installation until today."""

    caption = "Permissions that were granted or removed"
    row_header = "permission"

    permission = Cell("Permission", order_by=("name", "role"))
    role = Cell("Role", order_by=("role", "name"))

    class Meta(_SpansTable.Meta):
        prefix = "permission_"
        sequence = ("permission", "role", "...")
