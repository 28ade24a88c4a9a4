"""Lookup of the ids that the audit log shows, as people paste them: short, in a link, or with punctuation around."""

import re
import uuid
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.queries.work.find import DigestQuery
from fencewatch.workitems.text.invisible import plain

FILTERS = ("item", "tenant", "batch", "request", "entry")
_LOG = "fencewatch.audit_entry"
# The indexed columns in which each filter's values occur. An item may have no entry of its own.
_COLUMNS = {
    "item": ((_LOG, "op_digest"), ("fencewatch.item_key", "op_digest")),
    "tenant": ((_LOG, "tenant_digest"),),
    "batch": ((_LOG, "batch"),),
    "request": ((_LOG, 'request_id COLLATE "C"'),),
    "entry": ((_LOG, "entry_id"),),
}
_AROUND = re.compile(r"\A[\W_]+|[\W_]+\Z")
_NAMED = re.compile(rf"({'|'.join(FILTERS)})\W+(.+)", re.IGNORECASE)
_DIGEST = re.compile(r"(?<![0-9a-f])[0-9a-f]{64}(?![0-9a-f])")
_UUID = re.compile(r"(?<![0-9a-f])[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}(?![0-9a-f])")
_SHORT = re.compile(r"(op|tn)_([a-z2-7]{4,16})|([a-z2-7]{8,16})")
_ENTRY = re.compile(r"(?:.*/audit/|audit-entry-)?(\d{1,18}|\d{1,3}(?:,\d{3}){1,5})(?:/proof|\.json)?", re.ASCII)


class Guess(NamedTuple):
    """One reading of a pasted id: a filter, and the lowest and highest value that the text may stand for."""

    name: str
    first: Any
    last: Any


class Match(NamedTuple):
    """A filter with a complete value, as it is written in a URL."""

    name: str
    value: str

    @property
    def shown(self) -> str:
        """The value as pages show it."""
        prefix = {"item": "op", "tenant": "tn"}.get(self.name)
        return show(bytes.fromhex(self.value), prefix=prefix) if prefix else self.value


def guesses(text: str, *, among: Sequence[str] = FILTERS) -> list[Guess]:
    """Return the readings of a pasted id as one of the filters `among`. No reading means that it is no such id."""
    bare = _AROUND.sub("", plain(text))
    if named := _NAMED.fullmatch(bare):
        among, bare = [name for name in among if name == named[1].lower()], named[2]
    return [guess for guess in _guesses(bare) if guess.name in among]


def _guesses(text: str) -> Iterator[Guess]:
    lower = text.lower()
    if digest := _DIGEST.search(lower):
        yield from (Guess(name, *[bytes.fromhex(digest[0])] * 2) for name in ("item", "tenant"))
        return
    if whole := _UUID.search(lower):
        lower = text = whole[0]
    elif number := _ENTRY.fullmatch(lower):
        yield Guess("entry", *[int(number[1].replace(",", ""))] * 2)
    joined = re.sub(r"[\s-]", "", lower)
    if short := _SHORT.fullmatch(joined):
        yield Guess("tenant" if short[1] == "tn" else "item", *DigestQuery(short=(short[2] or short[3]).upper()).range)
    if re.fullmatch(r"[0-9a-f]{8,32}", joined):
        yield Guess("batch", uuid.UUID(joined.ljust(32, "0")), uuid.UUID(joined.ljust(32, "f")))
    if re.fullmatch(r"[!-~]{8,100}", text):  # a proxy may have made the request's id, in any form
        yield Guess("request", text, f"{text}\x7f")


def matches(readings: Sequence[Guess]) -> set[Match]:
    """Return the lowest and highest id that the current user may see for each reading. One match is unambiguous."""
    probes = [
        (guess, f"(SELECT {column} FROM {table} WHERE {column} BETWEEN %s AND %s ORDER BY 1 {way} LIMIT 1)")  # noqa: S608
        for guess in readings
        for table, column in _COLUMNS[guess.name]
        for way in ("ASC", "DESC")
    ]
    bounds = [bound for guess, _ in probes for bound in (guess.first, guess.last)]
    found = fetch_row(f"SELECT {', '.join(sql for _, sql in probes)}", bounds, using=DASHBOARD)
    return {
        Match(guess.name, value.hex() if isinstance(value, bytes) else str(value))
        for (guess, _), value in zip(probes, found, strict=True)
        if value is not None
    }
