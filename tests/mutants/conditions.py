"""Finds the conditions in SQL and PL/pgSQL: the operands of AND and OR, and the expressions after WHERE, ON, IF and WHEN."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from sqlparse import tokens
from sqlparse.lexer import tokenize

# An expression ends before each of these words, and the next expression may begin after it.
BOUNDARIES = frozenset(
    (
        *(",", ";", ":=", "=>", "AS", "BEGIN", "DECLARE", "DEFAULT", "DO", "ELSE", "ELSIF", "END", "EXCEPT", "EXECUTE"),
        *("FETCH", "FOR", "FROM", "HAVING", "IF", "INTERSECT", "INTO", "LIMIT", "LOOP", "OFFSET", "ON", "PERFORM"),
        *("RAISE", "RETURN", "RETURNING", "SELECT", "SET", "STRICT", "THEN", "UNION", "USING", "VALUES", "WHEN"),
        *("WHERE", "WHILE", "WINDOW", "WITH"),
    )
)
FILTERS = ("WHERE", "ON", "HAVING", "CHECK")  # a removed condition becomes true: every row passes
BRANCHES = ("IF", "ELSIF", "WHEN")  # a removed condition becomes false: the branch is never taken
NO_CONDITION = "WHEN of a value or an error"
BODY = re.compile(r"(\$\w*\$)(.*)\1", re.DOTALL)


@dataclass(frozen=True, kw_only=True)
class Condition:
    """
    The position of a condition in the text, and the value that replaces it in a mutant.

    ``group``: the start and end of the whole AND or OR that contains it, or its own if it is in none.
    """

    start: int
    end: int
    replacement: str
    group: tuple[int, int]

    def moved(self, *, by: int) -> Condition:
        start, end = self.group
        return Condition(
            start=self.start + by, end=self.end + by, replacement=self.replacement, group=(start + by, end + by)
        )


@dataclass(frozen=True)
class _Word:
    text: str  # in capitals, with single spaces
    start: int
    end: int


@dataclass
class _Expression:
    """The words between two boundaries. ``cuts``: the positions of AND and OR that are not within parentheses."""

    after: str
    first: int
    cuts: list[tuple[str, int]] = field(default_factory=list)


def conditions(text: str) -> list[Condition]:
    """All conditions of the text in order, also those in function bodies and in nested expressions."""
    return sorted(_Reader(text).found(), key=lambda condition: (condition.start, -condition.end))


def _words(text: str) -> Iterator[_Word]:
    start = 0
    for kind, value in tokenize(text):
        end = start + len(value)
        if not value.isspace() and kind not in tokens.Comment:
            if value.upper().startswith(("IF ", "IF\n")):  # the tokenizer gives IF EXISTS as one word
                yield _Word("IF", start, start + 2)
                start += len(value) - len(value[2:].lstrip())
            yield _Word(" ".join(text[start:end].upper().split()), start, end)
        start = end


class _Reader:
    def __init__(self, text: str) -> None:
        self._text = text
        self._words = list(_words(text))
        self._at = 0
        self._found: list[Condition] = []
        self._is_policy = [word.text for word in self._words[:2]] == ["ALTER", "POLICY"]

    def found(self) -> list[Condition]:
        while self._at < len(self._words):
            self._read("", until="")
            self._at += 1
        return self._found

    def _word(self, place: int) -> str:
        return self._words[place].text if 0 <= place < len(self._words) else ""

    def _read(self, after: str, *, until: str, with_cases: bool = False) -> None:
        """Read up to the closing parenthesis or END. ``with_cases``: each WHEN has a condition, not a value."""
        now, betweens = _Expression(after, self._at), 0
        while self._at < len(self._words):
            word = self._word(self._at)
            if word == until or (until == "END" and word.startswith("END ") and word != "END IF"):
                break
            if word == "(":
                self._read_group()
            elif word == "CASE":
                self._at += 1
                self._read("", until="END", with_cases=self._word(self._at) == "WHEN")
            elif word.startswith("$") and (body := BODY.fullmatch(self._text, *self._span(self._at, self._at))):
                self._found += [condition.moved(by=body.start(2)) for condition in conditions(body[2])]
            elif word == "BETWEEN":
                betweens += 1
            elif word == "AND" and betweens:
                betweens -= 1
            elif word in ("AND", "OR"):
                now.cuts.append((word, self._at))
            elif self._is_boundary(word, now):
                self._close(now)
                now, betweens = _Expression(self._opens(word, now, with_cases=with_cases), self._at + 1), 0
            self._at += 1
        self._close(now)

    def _read_group(self) -> None:
        before = self._word(self._at - 1)
        is_check = before == "CHECK" and self._word(self._at - 2) != "."  # not a function of this name
        self._at += 1
        self._read("CHECK" if is_check or (before == "USING" and self._is_policy) else "", until=")")

    def _is_boundary(self, word: str, now: _Expression) -> bool:
        if word == "FROM" and self._word(self._at - 1) == "DISTINCT":
            return False
        if word == "=" and now.after == "SET":
            return True
        return word.split()[0] in BOUNDARIES or word.endswith((" BY", "JOIN"))

    def _opens(self, word: str, now: _Expression, *, with_cases: bool) -> str:
        """The word before the next expression, or an empty text if the expression as a whole is no condition."""
        if word == "WHEN" and not with_cases:
            return NO_CONDITION
        around = {self._word(self._at - 1), self._word(self._at + 1)}
        if word == "ON" and (self._is_policy or around & {"CONFLICT", "DISTINCT"}):
            return ""
        if word == "," and now.after in ("SET", "="):
            return "SET"
        return word

    def _span(self, first: int, last: int) -> tuple[int, int]:
        return self._words[first].start, self._words[last].end

    def _close(self, expression: _Expression) -> None:
        """Add the conditions of an expression that ends before the current word."""
        last = self._at - 1
        names_an_index = expression.after == "WHERE" and self._word(self._at) == "DO"  # ON CONFLICT (...) WHERE ... DO
        if last < expression.first or expression.after == NO_CONDITION or names_an_index:
            return
        kinds = {kind for kind, _ in expression.cuts}
        if expression.after in FILTERS and kinds != {"AND"}:
            self._add([(expression.first, last)], "true")
        if expression.after in BRANCHES and self._word(self._at) == "THEN" and "OR" not in kinds:
            self._add([(expression.first, last)], "false")
        operands = _parts(expression.first, last, [at for kind, at in expression.cuts if kind == "OR"])
        if len(operands) > 1:
            self._add(operands, "false")
        for first, end in operands:
            ands = [at for kind, at in expression.cuts if kind == "AND" and first < at < end]
            if ands:
                self._add(_parts(first, end, ands), "true")

    def _add(self, operands: Sequence[tuple[int, int]], replacement: str) -> None:
        group = self._span(operands[0][0], operands[-1][1])
        if self._text[slice(*group)].lower() in ("true", "false"):
            return
        for first, last in operands:
            start, end = self._span(first, last)
            self._found.append(Condition(start=start, end=end, replacement=replacement, group=group))


def _parts(first: int, last: int, cuts: Sequence[int]) -> list[tuple[int, int]]:
    return list(zip([first, *(cut + 1 for cut in cuts)], [*(cut - 1 for cut in cuts), last], strict=True))
