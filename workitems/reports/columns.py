"""What the columns of a provider's file mean: the key, the status and the type with their values, the amount, the time."""

import hashlib
import re
from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from functools import cache, partial
from typing import IO, Any

from fencewatch.workitems.invisible import visible
from fencewatch.workitems.reports.amounts import MINUS, NO_AMOUNT, PLUS, ZERO, side_of, sign_of
from fencewatch.workitems.reports.lines import Covered, Lines
from fencewatch.workitems.reports.moments import NO_MOMENT, moment_of, moments_of
from fencewatch.workitems.reports.provider_file import Described, open_table
from fencewatch.workitems.reports.table import Row
from fencewatch.workitems.reports.words import kind_of, meaning_of, plain

__all__ = ["SIGNS", "Columns", "Covered", "guessed", "hash_of_key", "hash_of_value", "lines_of", "read"]

SIGNS = {"plus": PLUS, "minus": MINUS}
_HEADINGS = {  # the best first, in the spelling of `plain`
    "key": (
        *("idempotency", "end ?to ?end", "merchant ?ref", "client ?ref", "external ?id", "referen[cz]", "payment ?id"),
        *("transaction", "id", "key"),
    ),
    "status": ("^(status|statut|estado|stato)$", "status|statut|estado|stato", "state$", "result|ergebnis", "outcome"),
    "kind": ("^(transaction |record )?(type|typ|tipo)$", "event code|umsatzart|buchungstext|category", "type$|typ$"),
    "amount": (
        "^(amount|gross)$",
        "^(?!.*(fee|refund|balance|tax)).*(amount|gross|betrag|umsatz|montant|import[eo]|bedrag|value|total|sum|net)",
    ),
    "side": ("debit.*credit|credit.*debit|soll.*haben|af bij|^(dr cr|cr dr|d c|c d|s h|direction)$",),
    "time": ("creat|initiat", "booking|buchung", "time", "dat[eaou]|fecha", " (at|on)$", "day|tag$"),
}
_DECIMALS = re.compile(r"\D{0,5}\d[\d.,' ]*[.,]\d\d\D{0,5}")
_KEY = re.compile(r"[0-9A-F]{64}|[0-9A-F]{8}(-[0-9A-F]{4}){3}-[0-9A-F]{12}")


@dataclass(frozen=True, kw_only=True)
class Columns:
    """Numbers of columns, from 0 on. None: the file has no such column.

    Without a status, each line means that it happened. `meanings` and `kinds` have the hashes of the columns' values.
    """

    key: int
    status: int | None = None
    kind: int | None = None  # tells payments from refunds and fees
    amount: int | None = None
    side: int | None = None  # debit or credit
    time: int | None = None
    meanings: Mapping[str, str] = field(default_factory=dict)
    kinds: Mapping[str, str] = field(default_factory=dict)
    sign: str = ""  # of a payment, one of `SIGNS`; empty: as that of the items that succeeded
    date_order: str = ""

    @property
    def stored(self) -> dict[str, Any]:
        """This as JSON. It holds no text of the file."""
        return asdict(self)


def read(file: IO[bytes], described: Described, columns: Columns) -> Lines:
    """Read the whole file as these columns say. Raises: BadFile."""
    return lines_of(open_table(file, encoding=described.encoding).rows, described, columns)


def lines_of(rows: Iterable[Row], described: Described, columns: Columns) -> Lines:
    """Read these rows as these columns say."""
    numbers, signs, moments = array("i"), array("b"), array("d")
    keys, meanings = [], []
    meaning = cache(partial(_meaning, columns))
    key, status, kind, time = columns.key, columns.status, columns.kind, columns.time
    in_utc = time is not None and "utc" in plain(described.headings[time]).split()
    for number, fields in rows:
        numbers.append(number)
        keys.append(hash_of_key(fields[key]))
        meanings.append(meaning("" if status is None else fields[status], "" if kind is None else fields[kind]))
        signs.append(_sign(fields, columns))
        moments.extend(NO_MOMENT if time is None else moment_of(fields[time], in_utc=in_utc))
    return Lines(
        numbers=numbers,
        keys=keys,
        meanings=meanings,
        signs=signs,
        moments=moments,
        sign=SIGNS.get(columns.sign, PLUS),
        chosen_order=columns.date_order,
    )


def hash_of_key(text: str) -> bytes:
    """The hash by which the database finds an item; empty for no key. Some programs write a key in capitals."""
    text = visible(text)
    if len(text) in (36, 64) and _KEY.fullmatch(text):
        text = text.lower()
    return hashlib.sha256(text.encode()).digest() if text else b""


def hash_of_value(text: str) -> str:
    """The hash of a status or a type. Capitals, and spaces around it, do not matter."""
    return hashlib.sha256(visible(text).lower().encode()).hexdigest()[:24]


def guessed(described: Described) -> Columns:
    """First values for the form, from known keys, headings and values. Without a status, the form has to ask."""
    every = range(len(described.headings))
    texts = [[fields[number] for _, fields in described.first_rows if fields[number].strip()] for number in every]

    def having(fits: Callable[[str], object], among: Iterable[int] = every) -> list[int]:
        """The columns in which most of the first values fit; those with more values first."""
        found = [number for number in among if 2 * sum(bool(fits(text)) for text in texts[number]) > len(texts[number])]
        return sorted(found, key=lambda number: -len(texts[number]))

    key = _headed(described, "key", every) or 0 if described.key is None else described.key
    dates = having(lambda text: moments_of(text) and not re.fullmatch(r"\d*[.,]?\d*", text.strip()))
    time = _first(_headed(described, "time", having(moments_of)), *dates)
    amounts = having(lambda text: sign_of(text) != NO_AMOUNT, set(every) - {key, time, *dates})
    few = {number: values for number, values in enumerate(described.values) if values is not None and number != key}
    side = _headed(described, "side", having(lambda text: side_of(text) != NO_AMOUNT, few))
    status = _status(described, few)
    typed = [number for number in few if number not in (status, side)]
    telling = [number for number in typed if any(kind_of(value) != "payment" for value in few[number])]
    kind = _first(_headed(described, "kind", telling), _headed(described, "kind", typed, patterns=2))
    heading = "" if status is None else described.headings[status]
    meanings = {value: meaning_of(value, heading) for value in (() if status is None else few[status])}
    return Columns(
        key=key,
        status=status,
        kind=kind,
        amount=_first(_headed(described, "amount", amounts), *having(_DECIMALS.fullmatch, amounts)),
        side=side,
        time=time,
        meanings={hash_of_value(value): meaning for value, meaning in meanings.items() if meaning},
        kinds={hash_of_value(value): kind_of(value) for value in (() if kind is None else few[kind])},
    )


def _status(described: Described, few: Mapping[int, Sequence[str]]) -> int | None:
    """The column that says how a payment ended: by its heading and its values, or else by one of the two."""
    ends = ("happened", "did_not_happen")
    telling = [
        number
        for number, values in few.items()
        if any(meaning_of(one, described.headings[number]) in ends for one in values)
    ]
    return _first(
        _headed(described, "status", telling),
        _headed(described, "status", list(few), patterns=2),
        _headed(described, "kind", telling),
        *(number for number in telling if all(meaning_of(value) for value in few[number])),
        _headed(described, "status", list(few)),
    )


def _meaning(columns: Columns, status: str, kind: str) -> str:
    of_kind = "payment" if columns.kind is None else columns.kinds.get(hash_of_value(kind), "not_known")
    if of_kind != "payment":
        return of_kind
    return "happened" if columns.status is None else columns.meanings.get(hash_of_value(status), "not_known")


def _sign(fields: Sequence[str], columns: Columns) -> int:
    sign = PLUS if columns.amount is None else sign_of(fields[columns.amount])
    if columns.side is None or sign in (MINUS, ZERO, NO_AMOUNT):
        return sign
    return side_of(fields[columns.side])


def _headed(described: Described, name: str, numbers: Sequence[int], patterns: int | None = None) -> int | None:
    """The column among these whose heading fits best. `patterns`: only so many of the best count."""
    for pattern in _HEADINGS[name][:patterns]:
        for number in numbers:
            if re.search(pattern, plain(described.headings[number])):
                return number
    return None


def _first(*numbers: int | None) -> int | None:
    return next((number for number in numbers if number is not None), None)
