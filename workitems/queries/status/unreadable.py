"""The items of an attached table whose rows cannot be read (mirror/store/unreadable.sql)."""

from dataclasses import dataclass

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all


@dataclass(frozen=True)
class UnreadableItem:
    """An item whose row cannot be read. `cause` quotes no value of the row."""

    digest: bytes
    tenant_digest: bytes
    job_type: str
    cause: str


def unreadable_items(*, most: int, item: bytes | None = None) -> list[UnreadableItem]:
    """Return the first of these items that the current user sees, or only `item` if it is one of them."""
    found = fetch_all("SELECT * FROM fencewatch.unreadable_items(%s, %s::bytea)", [most, item], using=DASHBOARD)
    return [UnreadableItem(*row) for row in found]
