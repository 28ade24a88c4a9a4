"""Signed cursors for keyset pagination. Each is valid only for the list that issued it."""

import datetime
from dataclasses import dataclass
from typing import Any

from django.core import signing

from fencewatch.workitems.errors import FencewatchError


class BadCursor(FencewatchError):
    """This link to a page of the list is no longer valid. Start from the first page."""


@dataclass(frozen=True, kw_only=True, order=True)
class Position:
    """A keyset position in a list: just after the row with this time and digest, or just before it if `back`."""

    key: str | int = ""  # the value of the column that the list is sorted by, unless that is the time
    since: datetime.datetime
    digest: bytes
    back: bool = False


def seal(position: Position, *, of_list: str) -> str:
    """Encode a position as a signed cursor. `of_list` identifies the list, with its filters and order."""
    key = [] if position.key == "" else [position.key]
    values = [position.since.isoformat(), position.digest.hex(), int(position.back), *key]
    return signing.dumps(values, salt=f"fencewatch.cursor.{of_list}")


def unseal(cursor: str, *, of_list: str) -> Position:
    """Decode a cursor. Raise BadCursor if it was tampered with or belongs to another list."""
    if len(cursor) > 2_000:
        raise BadCursor
    try:
        value: Any = signing.loads(cursor, salt=f"fencewatch.cursor.{of_list}")
        since, digest, back, *keys = value
        at = datetime.datetime.fromisoformat(since)
        return Position(key=keys[0] if keys else "", since=at, digest=bytes.fromhex(digest), back=bool(back))
    except (signing.BadSignature, ValueError, TypeError) as error:
        raise BadCursor from error
