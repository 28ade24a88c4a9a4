"""Wrappers for the functions of reveal.sql that reveal several fields at once, wherever their values are."""

from dataclasses import dataclass, fields
from typing import NamedTuple
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row


class Granted(NamedTuple):
    """A field that a user may read now. `fencewatch.places_of_texts` explains `place`."""

    place: str
    text: str | None


@dataclass(frozen=True, kw_only=True, repr=False)
class RevealedItem:
    """The real ids of an item whose error or payload is outside Fencewatch's database."""

    op_digest: bytes
    item_id: int
    fence: int
    tenant_id: str
    operation_id: str
    payload_ref: str
    payload_hash: bytes
    payload_digest: str | None  # of a profile's `payload`, if `payload_hash` is the team's own
    job_type: str
    fingerprint: str


def hidden_fields(op_digest: bytes) -> dict[str, str | None]:
    """Return an item's hidden fields, each with the code for why this user cannot reveal it, or None."""
    return dict(fetch_all("SELECT field, because FROM fencewatch.hidden_fields(%s)", [op_digest], using=DASHBOARD))


def granted(token: UUID) -> dict[str, Granted]:
    """Return the fields that this user has revealed with `token`. There are none after a minute."""
    rows = fetch_all("SELECT field, place, value FROM fencewatch.revealed_fields(%s)", [token], using=DASHBOARD)
    return {field: Granted(place, text) for field, place, text in rows}


def revealed_item(token: UUID) -> RevealedItem | None:
    """Return the item whose error or payload this user has revealed with `token`. None after a minute."""
    names = [field.name for field in fields(RevealedItem)]
    statement = f"SELECT {', '.join(names)} FROM fencewatch.revealed_item(%s)"  # noqa: S608
    row = fetch_row(statement, [token], using=DASHBOARD)
    return None if row is None else RevealedItem(**dict(zip(names, row, strict=True)))
