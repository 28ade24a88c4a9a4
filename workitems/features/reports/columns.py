"""Guessing and applying a provider report's column mapping: which columns hold id, status, type, amount and time."""

import hashlib
import re
from array import array
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from functools import lru_cache, partial
from itertools import batched
from typing import IO, Any

from fencewatch.workitems.features.reports import camt_file, camt_types, directions
from fencewatch.workitems.features.reports.amounts import MINUS, NO_AMOUNT, PLUS, ZERO, sign_of
from fencewatch.workitems.features.reports.keys import hash_of_key, hashes_within, literal_hashes
from fencewatch.workitems.features.reports.lines import Lines
from fencewatch.workitems.features.reports.provider_file import Described, open_table, shown_headings
from fencewatch.workitems.features.reports.table import BATCH_ROWS, BadFile, Row
from fencewatch.workitems.features.reports.timestamps import moments_in, moments_of
from fencewatch.workitems.features.reports.words import kind_of, meaning_of, plain
from fencewatch.workitems.text.invisible import visible

SIGNS = {"plus": PLUS, "minus": MINUS}
_HEADINGS = {  # regular expressions over `plain` headings, best first
    "key": (
        *("idempotency", "end ?to ?end", "merchant ?ref", "client ?ref", "external ?id", "referen[czt]", "payment ?id"),
        *("transaction", "id", "key"),
    ),
    "status": ("status|statut|estado|stato", "state$", "result|ergebnis", "outcome", "^info$"),
    "kind": (
        "^(transaction |record |event |entry |line )?(type|typ|tipo)$",
        "event code|umsatzart|buchungstext|reporting category|^(operation|vorgang|art)$",
    ),
    "amount": (
        "^(amount|gross|(transaction ?)?amount amount)$",
        "amount|gross|betrag|umsatz|montant|import[eo]|bedrag|value|total|sum|net",
    ),
    "credit": (
        "^(?!.*(deb[ie]t|card|soll)).*([ck]redit|haben|(paid|money) in|deposit)",
        "^(bij|haber|avere|abonos?|entrate|gutschrift)$",
    ),
    "debit": (
        "^(?!.*([ck]redit|card|haben)).*(deb[ie]t|soll|(paid|money) out|withdraw)",
        "^(af|debe|dare|cargos?|uscite|belastung)$",
    ),
    "time": ("creat|initiat", "booking|buchung", "time", "dat[eaou]|fecha", " (at|on)$", "day|tag$"),
}
# Never the status or time.
_OF_OTHER_THINGS = re.compile("customer|account|address|card|cv[cv]|avs|3d|refund|dispute|ship|failure reason")
_OTHER_AMOUNTS = re.compile("(?<!after )fee|refund|balance|saldo|solde|tax|rate")
_DECIMALS = re.compile(r"\D{0,5}(0|[1-9][\d.,' ]{0,11})[.,]\d\d\D{0,5}")
_FEW_WORDS = re.compile(r"[a-z]+( [a-z]+){0,2}|t\d{4}")
OBJECT = "object"  # the field in which each of Stripe's objects states its type
REFUND = "refund"
_PLAIN_PAYMENTS = {"charge", "payment", "payout"}


@dataclass(frozen=True, kw_only=True)
class Columns:
    """The column mapping of a provider report: the 0-based index of each relevant column, or None if it is absent.

    `key` is the column that identifies a payment. `meanings` says what each status value means (such as `happened`),
    and `kinds` what each type value means (such as `refund`); both are keyed by `hash_of_value`. Without a status
    column, every line counts as happened.
    """

    key: int
    status: int | None = None
    kind: int | None = None  # distinguishes payments from refunds and fees
    amount: int | None = None
    side: int | None = None  # a debit/credit indicator, or the debit column if `amount` holds the credits
    time: int | None = None
    meanings: Mapping[str, str] = field(default_factory=dict)
    kinds: Mapping[str, str] = field(default_factory=dict)
    sign: str = ""  # the sign of payments, from `SIGNS`; if empty, inferred from succeeded items
    date_order: str = ""
    proposed: Sequence[int | None] = (None, None)  # the status and type columns guessed when the user chose
    not_sides: Sequence[int] = ()  # columns that look like directions, but mean something else by the user's word
    letters: Mapping[str, str] = field(default_factory=dict)  # the side, from `SIGNS`, of a letter with two meanings

    @property
    def stored(self) -> dict[str, Any]:
        """The column mapping as JSON for storage. It contains no text from the uploaded report."""
        # During a rolling upgrade, a dashboard of an earlier release cannot open a mapping that has these two.
        return {name: value for name, value in asdict(self).items() if value or name not in ("not_sides", "letters")}


def read(file: IO[bytes], described: Described, columns: Columns) -> Lines:
    """Read a provider report's file, and interpret each line by the mapping `columns`. Raise BadFile if unreadable."""
    table = open_table(file, encoding=described.encoding)
    if shown_headings(table)[: len(described.headings)] != list(described.headings):
        raise BadFile("An earlier release found other columns in this file. Send it again.")
    return lines_of(table.rows, described, columns)


def lines_of(rows: Iterable[Row], described: Described, columns: Columns) -> Lines:
    """Interpret a report's raw rows by the column mapping, giving each line's hashed id, meaning, sign and time."""
    numbers, signs, moments = array("i"), array("b"), array("d")
    keys: list[bytes] = []
    other_keys: list[tuple[int, bytes]] = []
    meanings: list[str] = []
    meaning = lru_cache(maxsize=4096)(partial(_meaning, described, columns))
    sided = partial(_sided, "", {}) if columns.side is None else _sided_by(described, columns.side, columns.letters)
    in_utc = columns.time is not None and "utc" in plain(described.headings[columns.time]).split()
    for some in batched(rows, BATCH_ROWS):  # column by column, which takes half the time
        some_numbers, lines = zip(*some, strict=True)
        numbers.extend(some_numbers)
        other_keys += [(len(keys) + place, key) for place, key in _other_keys(lines, described, columns.key)]
        keys += map(hash_of_key, _cells(lines, columns.key))
        meanings += map(meaning, _cells(lines, columns.status), _cells(lines, columns.kind), strict=True)
        amounts = map(sign_of, _cells(lines, columns.amount, otherwise="1"))
        signs.extend(amounts if columns.side is None else map(sided, amounts, _cells(lines, columns.side), strict=True))
        moments.fromlist(moments_in(_cells(lines, columns.time), in_utc))
    return Lines(
        numbers=numbers,
        keys=keys,
        other_keys=other_keys,
        meanings=meanings,
        signs=signs,
        moments=moments,
        sign=SIGNS.get(columns.sign, PLUS),
        chosen_order=columns.date_order,
    )


def kind_in(described: Described, columns: Columns, value: str) -> str:
    """Return what a value of the type column means by the mapping. Only unmapped free text is judged by its words."""
    if columns.kind is None:
        return "payment"
    if mapped := columns.kinds.get(hash_of_value(value)):
        return mapped
    return kind_of(value) if _is_free_text(described, columns.kind) else "not_known"


def hash_of_value(text: str) -> str:
    """Hash a cell of a report's status or type column, ignoring case and surrounding whitespace."""
    return hashlib.sha256(visible(text).lower().encode()).hexdigest()[:24]


def guessed(described: Described) -> Columns:
    """Guess which of a report's columns hold id, status and so on. If none holds a status, the user must choose one."""
    every = range(len(described.headings))
    texts = [[fields[number] for _, fields in described.first_rows if fields[number].strip()] for number in every]

    def having(fits: Callable[[str], object], among: Iterable[int] = every) -> list[int]:
        """Return the columns in which most sample values satisfy `fits`. Fuller columns come first."""
        found = [number for number in among if 2 * sum(bool(fits(text)) for text in texts[number]) > len(texts[number])]
        return sorted(found, key=lambda number: -len(texts[number]))

    key = _headed(described, "key", every) or 0 if described.key is None else described.key
    # The fields of an expanded `charge` or `balance_transaction` say nothing about the refund.
    is_outer_only = is_list_of_refunds(described)
    outer = [number for number in every if not (is_outer_only and "." in described.headings[number])]
    own = [number for number in outer if not _OF_OTHER_THINGS.search(plain(described.headings[number]))]
    dates = having(lambda text: moments_of(text) and not re.fullmatch(r"\d*[.,]?\d*", text.strip()))
    time = _first(_headed(described, "time", having(moments_of, own)), *(number for number in dates if number in own))
    others = [number for number in outer if number not in (key, time, *dates)]
    few = {number: values for number in others if (values := described.values[number]) is not None}
    others = [number for number in others if not _OTHER_AMOUNTS.search(plain(described.headings[number]))]
    amounts = having(lambda text: sign_of(text) != NO_AMOUNT, others)
    amount = _first(_headed(described, "amount", amounts), *having(_DECIMALS.fullmatch, amounts))
    side = _first(*(number for number in few if _states_directions(described, number, texts[number])))
    figures = [number for number in others if number in amounts or not texts[number]]
    credit, debit = _headed(described, "credit", figures), _headed(described, "debit", figures)
    if credit is not None and debit is not None:
        amount, side = credit, debit
    status = _status(described, {number: values for number, values in few.items() if number in own})
    kind = _kind(described, {number: values for number, values in few.items() if number not in (status, side, amount)})
    heading = "" if status is None else described.headings[status]
    meanings = {value: meaning_of(value, heading) for value in (() if status is None else few[status])}
    return Columns(
        key=key,
        status=status,
        kind=kind,
        amount=amount,
        side=side,
        time=time,
        meanings={hash_of_value(value): meaning for value, meaning in meanings.items() if meaning},
        kinds={} if kind is None else guessed_kinds(described, kind),
    )


def unused_directions(described: Described, columns: Columns) -> list[int]:
    """Return the columns that look as if they said debit or credit, but that the mapping gives no effect."""
    if columns.side is not None:
        return []
    return [
        number
        for number, values in enumerate(described.values)
        if values
        and number not in (columns.key, columns.amount, columns.time)
        and directions.may_hold_directions(described.headings[number], values)
        and not _tells_directions_apart(described, columns, number)
    ]


def direction_question(described: Described, columns: Columns) -> str:
    """Return what the user must answer about debits and credits before any verdict, or an empty string."""
    if columns.side is not None:
        letter = doubtful_letter(described, columns)
        is_open = letter and letter not in columns.letters
        return directions.question_on(letter, described.headings[columns.side]) if is_open else ""
    unanswered = [number for number in unused_directions(described, columns) if number not in columns.not_sides]
    if not unanswered:
        return ""
    named = " or ".join(
        f"“{described.headings[number]}” ({', '.join(filter(None, described.values[number] or ()))})"
        for number in unanswered
    )
    return f"Does the column {named} say debit or credit? If it does and is ignored, a refund counts as a payment."


def doubtful_letter(described: Described, columns: Columns) -> str:
    """Return the letter in the chosen column of directions whose side this report does not tell, or ""."""
    if columns.side is None:
        return ""
    return directions.doubtful_letter(described.headings[columns.side], described.values[columns.side] or ())


def with_letters(described: Described, columns: Columns) -> Columns:
    """Add to a mapping the sides that this report shows for letters with two meanings. A later one may not show them."""
    if columns.side is None or doubtful_letter(described, columns):
        return columns
    heading, values = described.headings[columns.side], described.values[columns.side] or ()
    sides = {plain(value): side for value, side in directions.sides_in(heading, values).items()}
    letters = directions.letters_with_two_meanings(heading, values)
    shown = {letter: name for letter in letters for name, side in SIGNS.items() if sides.get(letter) == side}
    return replace(columns, letters={**columns.letters, **shown})


def unknown_directions(described: Described, columns: Columns) -> list[str]:
    """Return the words in the chosen column of directions that are known neither as debit nor as credit."""
    if columns.side is None:
        return []
    values = described.values[columns.side] or ()
    sides = directions.sides_in(described.headings[columns.side], values)
    return [value for value in values if value not in sides and plain(value) and sign_of(value) == NO_AMOUNT]


def is_list_of_refunds(described: Described) -> bool:
    """Return whether a report is a list of Stripe's refund objects."""
    return OBJECT in described.headings and described.values[described.headings.index(OBJECT)] == [REFUND]


def guessed_kinds(described: Described, column: int) -> dict[str, str]:
    """Guess whether each distinct value of a column means a payment, a refund or a fee. Keys are the values' hashes."""
    values = described.values[column] or ()
    by_words = {hash_of_value(value): _kind_by_words(described, column, value) for value in values}
    return by_words | learned_kinds(described, column)


def learned_kinds(described: Described, column: int) -> dict[str, str]:
    """Return the part of `guessed_kinds` that rests on the lines of known items."""
    return dict.fromkeys(described.learned.get(described.headings[column], ()), "payment")


def may_learn(described: Described, column: int, value: str) -> bool:
    """Return whether succeeded items can show that a value of the type column means a payment."""
    if _is_camt_type(described, column):
        return value not in camt_types.NEVER_LEARNED
    # A list of fees has one line for each succeeded item too, and at the same time.
    return kind_of(value) != "fee" or _is_free_text(described, column)


def _kind_by_words(described: Described, column: int, value: str) -> str:
    # An unrecognised value means a payment only in free text, such as a description.
    kind = kind_of(value, "payment" if _is_free_text(described, column) else "not_known")
    is_banks_code = _is_camt_type(described, column) and value != camt_types.PAYMENT
    return "not_known" if is_banks_code and kind == "payment" else kind


def _is_free_text(described: Described, column: int) -> bool:
    return described.headings[column] != OBJECT and _headed(described, "kind", [column]) is None


def _is_camt_type(described: Described, column: int) -> bool:
    return described.is_camt and column == camt_file.TYPE_COLUMN


def _status(described: Described, few: Mapping[int, Sequence[str]]) -> int | None:
    """Find the payment status column among `few`, the columns with few distinct values. None if several qualify."""
    # Several status columns may disagree, so none is guessed.
    ends = ("happened", "did_not_happen")
    telling = [
        number
        for number, values in few.items()
        if any(meaning_of(one, described.headings[number]) in ends for one in values)
    ]
    plainest = _headed(described, "status", list(few), 1)
    if len(telling) > 1 or (telling and plainest is not None and _headed(described, "status", telling, 1) is None):
        return None
    if telling:
        return _first(_headed(described, "status", telling), _headed(described, "kind", telling))
    return _headed(described, "status", list(few))


def _kind(described: Described, few: Mapping[int, Sequence[str]]) -> int | None:
    """Find the column that tells payments from refunds and fees, among `few`, the columns with few distinct values."""
    if described.is_camt:
        return camt_file.TYPE_COLUMN
    telling = [
        number
        for number, values in few.items()
        if any(_FEW_WORDS.fullmatch(plain(value)) and kind_of(value) in ("refund", "fee") for value in values)
        and _headed(described, "status", [number]) is None
    ]
    # Free text such as "Late fee" counts only if no column states the type.
    objects = [number for number in few if telling and described.headings[number] == OBJECT]
    stating = [number for number, values in few.items() if _PLAIN_PAYMENTS.intersection(map(plain, values))]
    stated = _first(_headed(described, "kind", telling), _headed(described, "kind", stating), *objects)
    return _first(stated, *telling, _headed(described, "kind", list(few)))


def _meaning(described: Described, columns: Columns, status: str, kind: str) -> str:
    """Return what a report line means, such as `happened`, from the texts in its status and type (`kind`) columns."""
    of_kind = kind_in(described, columns, kind)
    if of_kind != "payment":
        return "reversal" if of_kind == "refund" else of_kind
    return "happened" if columns.status is None else columns.meanings.get(hash_of_value(status), "not_known")


def _cells(lines: Sequence[Sequence[str]], column: int | None, otherwise: str = "") -> list[str]:
    return [otherwise] * len(lines) if column is None else [fields[column] for fields in lines]


def _other_keys(lines: Sequence[Sequence[str]], described: Described, key: int) -> Iterator[tuple[int, bytes]]:
    """Yield index and hash of the further ids that may name these lines' items, beside those in the column `key`."""
    yield from literal_hashes(_cells(lines, key))
    if described.is_camt:  # in other files, another column may be about another payment
        for column, heading in enumerate(described.headings):
            if heading in camt_file.REFERENCES and described.values[column] != [""]:
                yield from hashes_within(_cells(lines, column))


def _states_directions(described: Described, column: int, sample: Sequence[str]) -> bool:
    """Return whether a column is headed as one of directions, and most of its `sample` values are directions."""
    heading = described.headings[column]
    if not directions.is_heading(heading):
        return False
    sides = directions.sides_in(heading, described.values[column] or ())
    return 2 * sum(text.strip() in sides for text in sample) > len(sample)


def _tells_directions_apart(described: Described, columns: Columns, column: int) -> bool:
    """Return whether a column serves as the status or type, and at most one of its directions counts as a payment."""
    if column not in (columns.status, columns.kind):
        return False
    values = [value for value in described.values[column] or () if value]
    if column == columns.status:
        paying = [value for value in values if columns.meanings.get(hash_of_value(value)) == "happened"]
    else:
        paying = [value for value in values if kind_in(described, columns, value) == "payment"]
    sides = directions.sides_in(described.headings[column], values)
    return len(paying) < len(values) and len({sides.get(value, value.lower()) for value in paying}) < 2


def _sided_by(described: Described, column: int, letters: Mapping[str, str]) -> partial[int]:
    heading, values = described.headings[column], described.values[column] or ()
    if directions.has_misleading_letters(heading, values):
        return partial(_sided, heading, dict.fromkeys(values, NO_AMOUNT))
    sides = directions.sides_in(heading, values)
    if letter := directions.doubtful_letter(heading, values):
        sides |= {value: SIGNS.get(letters.get(letter, ""), NO_AMOUNT) for value in values if plain(value) == letter}
    return partial(_sided, heading, sides)


def _sided(heading: str, sides: Mapping[str, int], sign: int, side: str) -> int:
    """Combine an amount's `sign` with its line's debit/credit cell, `side`. That holds a word (`DR`) or an amount."""
    named = sides.get(side.strip()) or directions.side_of(side, heading)
    if named != NO_AMOUNT or sides:
        return named if sign == PLUS else sign
    if side and sign_of(side) != ZERO:
        return MINUS if sign in (ZERO, NO_AMOUNT) and sign_of(side) != NO_AMOUNT else NO_AMOUNT
    return sign


def _headed(described: Described, name: str, numbers: Sequence[int], patterns: int | None = None) -> int | None:
    """Return the column whose heading best fits `name`, such as "status", or None. `numbers` are the candidates."""
    # `patterns` limits the search to that many of the purpose's heading patterns, which are sorted best first.
    for pattern in _HEADINGS[name][:patterns]:
        for number in numbers:
            if re.search(pattern, plain(described.headings[number])):
                return number
    return None


def _first(*numbers: int | None) -> int | None:
    return next((number for number in numbers if number is not None), None)
