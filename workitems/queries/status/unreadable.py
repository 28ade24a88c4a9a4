"""The items of an attached table whose rows cannot be read (mirror/store/unreadable.sql)."""

from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.identifiers import full, show


@dataclass(frozen=True)
class UnreadableItem:
    """An item whose row cannot be read. `cause` quotes no value of the row."""

    digest: bytes
    tenant_digest: bytes
    job_type: str
    cause: str

    @property
    def full(self) -> str:
        """The item's full digest, as in the URL of its page."""
        return full(self.digest)

    @property
    def short(self) -> str:
        """The item's digest, as lists show it."""
        return show(self.digest)


def unreadable_items(*, most: int, item: bytes | None = None) -> list[UnreadableItem]:
    """Return the first of these items that the current user sees, or only `item` if it is one of them."""
    found = fetch_all("SELECT * FROM fencewatch.unreadable_items(%s, %s::bytea)", [most, item], using=DASHBOARD)
    return [UnreadableItem(*row) for row in found]
