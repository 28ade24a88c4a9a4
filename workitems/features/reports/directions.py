"""The headings and words by which a bank's export says whether a line is a debit or a credit."""

import re
from collections.abc import Collection
from dataclasses import dataclass
from functools import lru_cache

from fencewatch.workitems.features.reports.amounts import MINUS, NO_AMOUNT, PLUS
from fencewatch.workitems.features.reports.words import plain
from fencewatch.workitems.text.invisible import visible

MAX_VALUES = 4  # of a usual column of directions: debit, credit, and marks for reversals


@dataclass(frozen=True)
class _Pair:
    """The words for debit and for credit of one language, as regular expressions over `plain` text.

    The `letters` for debit and for credit count only under a heading of this pair, because they differ by language:
    C is a credit in English, but a debit (cargo) in Spanish.
    """

    debit: str
    credit: str
    letters: tuple[str, str] = ("", "")
    heading: str = ""  # a further heading, besides those that name both words

    def is_named_by(self, heading: str) -> bool:
        """Return whether a `plain` heading names this pair, as "Credit/Debit", "AfBij" and "Debit or credit" do."""
        orders = (f"({self.debit})( \\w+)? ?({self.credit})", f"({self.credit})( \\w+)? ?({self.debit})")
        both = rf"\b({'|'.join(orders)})(\b|ind|kenn|kz|code|flag|mark|typ)"
        return bool(re.search(both, heading) or (self.heading and re.fullmatch(self.heading, heading)))


_PAIRS = (
    _Pair("debit[os]?|debet|deb|dbit|dbt|d[rb]", "[ck]redit[os]?|krediet|cred|crdt|cdt|cr"),
    _Pair("(money |paid )?out(going|flow|bound)?", "(money |paid )?in(coming|flow|bound)?", ("o", "i")),
    _Pair("withdrawals?", "deposits?", ("w", "d")),
    _Pair("soll", "haben"),
    _Pair("aus|ausgang|ausgaben?", "ein|eingang|einnahmen?", ("a", "e")),
    _Pair("belastung", "gutschrift", ("b", "g")),
    _Pair("af", "bij", ("a", "b")),
    _Pair("debe", "haber"),
    _Pair("cargos?", "abonos?", ("c", "a")),
    _Pair("sa[il]{1,2}das?", "entradas?", ("s", "e")),
    _Pair("dare", "avere", ("d", "a"), heading="segno|d a"),
    _Pair("uscit[ae]", "entrat[ae]", ("u", "e")),
    _Pair("addebit[oi]", "accredit[oi]"),
    _Pair("wn|winien", "ma", ("w", "m")),
    _Pair("obciazeni[ea]", "uznani[ea]", ("o", "u")),
    _Pair("odchozi", "prichozi"),
    _Pair("terheles", "jovairas", ("t", "j")),
    _Pair("borc", "alacak", ("b", "a"), heading="b a"),
    _Pair("дебет|расход", "кредит|приход", ("д", "к")),
    _Pair("借方?|支出?|出金", "[贷貸]方?|收入?|入金"),
)
_USUAL_LETTERS = {"d": MINUS, "s": MINUS, "c": PLUS, "h": PLUS, "k": PLUS}
# Two usual letters have a second meaning: the headings under which it is likely, and both meanings in words.
_TWO_MEANINGS = {
    "d": (r"\b(direction|sign)$", "a debit or a deposit"),
    "c": (r"\b(signo|sentido)$", "a credit or a debit (cargo)"),
}
_SIGNS = {"+": PLUS, "-": MINUS, "−": MINUS, "–": MINUS}
_FLAGS = dict.fromkeys(("true", "t", "yes", "y", "1"), True) | dict.fromkeys(("false", "f", "no", "n", "0"), False)
_HEADING = re.compile(
    r"umsatztyp|^(\w+ )?(direction|richtung|richting|sign|signo|sinal|sens|sentido|vorzeichen|natureza)$"
    r"|^(\w+ )?(d ?[ckh]|[ck] ?d|s ?h|h ?s)( \w+)?$"
)
_OF_CARDS = re.compile("card|funding|karte|kaart|carte|tarjeta")  # a debit card or a credit card
_CAMEL, _DIGIT = re.compile(r"(?<=[a-z])(?=[A-Z])"), re.compile(r"\d")


def is_heading(heading: str) -> bool:
    """Return whether a heading announces a column of directions, such as "CreditDebet" or "S/H"."""
    words = _words(heading)
    return not _OF_CARDS.search(words) and bool(_HEADING.search(words) or _pair_of(heading))


def sides_in(heading: str, values: Collection[str]) -> dict[str, int]:
    """Return MINUS for each debit and PLUS for each credit among a column's distinct values. Omit all others."""
    if has_misleading_letters(heading, values):
        return {}
    sides = {value: side_of(value, heading) for value in values}
    sides |= _sides_by_letters(heading, values) or _sides_by_flag(heading, values)
    # In a column of debit amounts, a dash stands for no amount.
    if set(values) <= {"", *_SIGNS} and ("+" in values or is_heading(heading)):
        sides = {value: _SIGNS.get(value, NO_AMOUNT) for value in values}
    return {value: side for value, side in sides.items() if side != NO_AMOUNT}


def has_misleading_letters(heading: str, values: Collection[str]) -> bool:
    """Return whether a column uses a usual letter for the opposite side, such as D for a deposit beside W.

    Unless its heading says so, a later file that has only that letter could not be told from a usual one.
    """
    letters = {value.lower() for value in values}
    return not _pair_of(heading) and any(
        {debit, credit} <= letters and (_USUAL_LETTERS.get(debit) == PLUS or _USUAL_LETTERS.get(credit) == MINUS)
        for debit, credit in (pair.letters for pair in _PAIRS)
    )


def doubtful_letter(heading: str, values: Collection[str]) -> str:
    """Return the letter, in lower case, whose side neither the heading nor the column's other values tell, or "".

    D alone under "Direction" may be a debit or a deposit. Beside C, it is a debit.
    """
    if len(set(sides_in(heading, values).values())) != 1:
        return ""
    return next(iter(letters_with_two_meanings(heading, values)), "")


def letters_with_two_meanings(heading: str, values: Collection[str]) -> list[str]:
    """Return the letters among a column's values, in lower case, that its heading does not explain."""
    used = set(map(plain, values))
    return [
        letter
        for letter, (headings, _) in _TWO_MEANINGS.items()
        if letter in used
        and not _pair_of(heading)
        and (not is_heading(heading) or re.search(headings, _words(heading)))
    ]


def question_on(letter: str, heading: str) -> str:
    """Return the question that settles a `doubtful_letter`."""
    return f"Does {letter.upper()} in the column “{heading}” mean {_TWO_MEANINGS[letter][1]}?"


def may_hold_directions(heading: str, values: Collection[str]) -> bool:
    """Return whether a column looks as if it said debit or credit, by its heading or by its distinct values."""
    filled = {value.lower() for value in values if value}
    if not filled or (_OF_CARDS.search(_words(heading)) and min(map(len, filled)) > 2):  # "debit" is a kind of card
        return False
    sides = sides_in(heading, filled)
    named = {*sides.values(), *(side_of(value, heading) for value in filled)}  # misleading letters count here too
    has_both = {MINUS, PLUS} <= named or any(filled == set(pair.letters) for pair in _PAIRS)
    return has_both or (len(filled) <= MAX_VALUES and (is_heading(heading) or sides.keys() == filled))


def side_of(text: str, heading: str) -> int:
    """Return MINUS for a debit word (`DR`, `Soll`), PLUS for a credit word (`CR`, `Haben`), and else NO_AMOUNT."""
    return NO_AMOUNT if _DIGIT.search(text) else _side_of_word(text, heading)  # amounts would flood the cache


def _sides_by_letters(heading: str, values: Collection[str]) -> dict[str, int]:
    """Read the two letters of one language, such as A and B for af and bij, if the heading names no language."""
    letters = {value.lower() for value in values if value}
    pairs = [pair for pair in _PAIRS if set(pair.letters) == letters]
    if len(pairs) != 1 or _pair_of(heading):
        return {}
    return {value: MINUS if value.lower() == pairs[0].letters[0] else PLUS for value in values if value}


def _sides_by_flag(heading: str, values: Collection[str]) -> dict[str, int]:
    """Read a column of yes and no whose heading names one side, such as "IsDebit"."""
    words, filled = _words(heading), [value for value in values if value]
    named = words.removeprefix("is ").removesuffix(" flag")
    may_be_amounts = named == words and any(value.isdigit() for value in filled)
    side = side_of(named, "") if len(named) > 1 else NO_AMOUNT
    if side == NO_AMOUNT or may_be_amounts or any(value.lower() not in _FLAGS for value in filled):
        return {}
    opposite = PLUS if side == MINUS else MINUS
    return {value: side if _FLAGS[value.lower()] else opposite for value in filled}


@lru_cache(maxsize=1024)
def _side_of_word(text: str, heading: str) -> int:
    word = plain(visible(text))
    if word and (own := _pair_of(heading)) and word in own.letters:
        return MINUS if word == own.letters[0] else PLUS
    for pair in _PAIRS:
        if re.fullmatch(pair.debit, word):
            return MINUS
        if re.fullmatch(pair.credit, word):
            return PLUS
    return _USUAL_LETTERS.get(word, NO_AMOUNT)


@lru_cache(maxsize=256)
def _pair_of(heading: str) -> _Pair | None:
    words = _words(heading)
    return next((pair for pair in _PAIRS if pair.is_named_by(words)), None)


def _words(heading: str) -> str:
    return plain(_CAMEL.sub(" ", heading))
