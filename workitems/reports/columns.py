"""What the columns of a provider's file mean: the key, the status and its values, the amount, the time."""

import datetime
import hashlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import IO, Any

from fencewatch.workitems.reports.provider_file import Described, open_table

type Covered = tuple[datetime.datetime, datetime.datetime]
"""From when until when a file names everything that happened."""
YEARS = range(2000, 9000)  # other times do not pass through PostgreSQL and Python
_WORDS: dict[str, str] = {
    "happened": "paid|settled|succeeded|success|successful|completed?|delivered|captured|executed|booked|done|ok",
    "did_not_happen": "failed|failure|rejected|refused|declined|cancell?ed|error|undelivered|bounced|expired",
    "neither": "pending|processing|created|queued|open|scheduled|in.transit|submitted|accepted",
}
_HEADINGS = {
    "key": (
        "idempotency",
        "merchant.?ref",
        "client.?ref",
        "external.?id",
        "reference",
        "payment.?id",
        "transaction",
        "id",
    ),
    "status": ("status", "state", "result", "outcome"),
    "amount": ("amount", "gross", "price", "value", "total", "betrag", ""),
    "time": ("created", "time", "date", "at$", "datum", ""),
}
_AMOUNT = re.compile(r"\D{0,4}\d[\d.,' ]*[.,]\d\d\D{0,4}")
_KEY = re.compile(r"[0-9A-F]{64}|[0-9A-F]{8}(-[0-9A-F]{4}){3}-[0-9A-F]{12}")
_BELOW_ZERO = re.compile(r"[-\u2212\u2013(]")  # -1.00, 1.00-, (1.00), EUR -1.00


@dataclass(frozen=True, kw_only=True)
class Columns:
    """Numbers of columns, from 0 on. None: the file has no such column.

    Without a status, each line means that it happened. `meanings` has the hashes of the status's values.
    """

    key: int
    status: int | None = None
    amount: int | None = None
    time: int | None = None
    meanings: Mapping[str, str] = field(default_factory=dict)

    @property
    def stored(self) -> dict[str, Any]:
        """This as JSON. It holds no text of the file."""
        return asdict(self)


@dataclass(frozen=True, kw_only=True)
class Lines:
    """What each line says, and the time that the lines cover for certain. None: there is no such time."""

    keys: list[bytes]
    says: list[str]
    covers: Covered | None


def read(file: IO[bytes], described: Described, columns: Columns) -> Lines:
    """Read the lines as these columns say. Raises: BadFile."""
    keys, says = [], []
    since = until = None
    for _, fields in open_table(file, encoding=described.encoding).rows:
        keys.append(hash_of_key(fields[columns.key]))
        says.append(_says(fields, columns))
        moments = None if columns.time is None else moments_of(fields[columns.time])
        if moments:
            since = min(since or moments[1], moments[1])
            until = max(until or moments[0], moments[0])
    # A time in the future is a date of another kind, such as when a payment is due. It says nothing about the file.
    covers = (since, until) if since and until and since < until < datetime.datetime.now(datetime.UTC) else None
    return Lines(keys=keys, says=says, covers=covers)


def moments_of(text: str) -> tuple[datetime.datetime, datetime.datetime] | None:
    """The first and the last moment that a text such as `2026-12-20` or `2026-12-20T03:04:05Z` may mean.

    A time without a zone may be local anywhere on earth. None: it is no such text.
    """
    text = text.strip()
    try:
        at = datetime.datetime.fromisoformat(text)
        if at.year not in YEARS:
            return None
        if at.tzinfo is not None:
            return at, at
        at = at.replace(tzinfo=datetime.UTC)
        last = at + datetime.timedelta(days=1) if len(text) <= len("2026-12-20") else at
        return at - datetime.timedelta(hours=14), last + datetime.timedelta(hours=12)
    except ValueError:
        return None


def hash_of_key(text: str) -> bytes:
    """The hash by which the database finds an item. Some programs write a key of either form in capitals."""
    text = text.strip()
    return hashlib.sha256((text.lower() if _KEY.fullmatch(text) else text).encode()).digest()


def hash_of_value(text: str) -> str:
    """The hash of a status. Spaces around it do not matter."""
    return hashlib.sha256(text.strip().encode()).hexdigest()


def guessed(described: Described) -> Columns:
    """First values for the form, from known keys, headings and values."""
    every = range(len(described.headings))
    few = [number for number in every if described.values[number] is not None]
    texts = list(zip(*described.sample, strict=True))
    amounts = [number for number in every if all(_AMOUNT.fullmatch(text) for text in texts[number])]
    times = [number for number in every if all(map(moments_of, texts[number]))]
    status = _headed(described, "status", few)
    values = () if status is None else described.values[status] or ()
    return Columns(
        key=_headed(described, "key", every) or 0 if described.key is None else described.key,
        status=status,
        amount=_headed(described, "amount", amounts),
        time=_headed(described, "time", times),
        meanings={hash_of_value(value): meaning for value in values if (meaning := meaning_of(value))},
    )


def meaning_of(value: str) -> str:
    """What a status probably means; empty: no idea."""
    return next((meaning for meaning, words in _WORDS.items() if re.fullmatch(words, value.strip(), re.IGNORECASE)), "")


def _says(fields: Sequence[str], columns: Columns) -> str:
    if columns.amount is not None and _BELOW_ZERO.search(fields[columns.amount]):
        return "negative"
    if columns.status is None:
        return "happened"
    return columns.meanings.get(hash_of_value(fields[columns.status]), "not_known")


def _headed(described: Described, kind: str, numbers: Sequence[int]) -> int | None:
    """The column among these whose heading fits best."""
    for pattern in _HEADINGS[kind]:
        for number in numbers:
            if re.search(pattern, described.headings[number], re.IGNORECASE):
                return number
    return None
