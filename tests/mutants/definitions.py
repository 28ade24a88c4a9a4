"""Finds the SQL to mutate: the named statements, functions and policies that change data or decide about a change."""

import hashlib
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from fencewatch import workitems
from fencewatch.workitems.db.statements import statements
from tests.mutants.conditions import Condition, conditions

# The path through the package's link: `statements` caches by path, and a mutant must replace the product's own entry.
FOLDER = Path(workitems.__file__).parent
FUNCTION = re.compile(
    r"^CREATE OR REPLACE FUNCTION fencewatch\.(\w+)\(.*?(?:\$\$.*?\$\$[^;]*|\bRETURN\b[^;]*|^END);",
    re.DOTALL | re.MULTILINE,
)
POLICY = re.compile(r"^CREATE (POLICY (\w+ ON \w+))(?: FOR \w+)?( [^;]*;)", re.MULTILINE)
READ_BY_PAGES = re.compile(r"\bFOR SELECT TO fencewatch_(web|accounts)\b")
# This includes `FOR UPDATE`, which locks rows for a later change, and `INOUT press`, the parameter of operator actions.
CHANGES = re.compile(r"\b(INSERT|UPDATE|DELETE|RETURNS trigger|ALTER POLICY|INOUT press)\b")
CALL = re.compile(r"fencewatch\.(\w+)\(")
MAX_CHARACTERS = 100  # of a longer condition only the beginning and the end are shown


@dataclass(frozen=True, kw_only=True)
class Definition:
    """A statement, function or policy. ``text`` is sent to the server. The text of a statement has parameters."""

    file: str  # relative to the package workitems
    name: str
    text: str
    is_statement: bool = False

    def mutants(self) -> list[Mutant]:
        """A mutant for each condition. If a condition occurs several times, the second one gets `#2`, and so on."""
        seen: dict[str, int] = {}
        made = []
        for condition in conditions(self.text):
            shown = _shown(self.text[condition.start : condition.end])
            seen[shown] = seen.get(shown, 0) + 1
            number = f" #{seen[shown]}" if seen[shown] > 1 else ""
            made.append(Mutant(definition=self, condition=condition, shown=shown + number))
        return made


@dataclass(frozen=True, kw_only=True)
class Mutant:
    """A definition without one of its conditions."""

    definition: Definition
    condition: Condition
    shown: str

    @property
    def place(self) -> tuple[str, str, str]:
        """The file, definition and condition, as accepted.toml names them."""
        return self.definition.file, self.definition.name, self.shown

    @property
    def text(self) -> str:
        text, condition = self.definition.text, self.condition
        return text[: condition.start] + condition.replacement + text[condition.end :]

    @property
    def key(self) -> str:
        """An id that stays the same until the definition changes."""
        return hashlib.sha256(f"{self.definition.file}\0{self.definition.name}\0{self.text}".encode()).hexdigest()[:20]


def definitions() -> list[Definition]:
    """All definitions that change data, and the functions that they call."""
    found = [definition for path in sorted(FOLDER.rglob("*.sql")) for definition in _of_file(path)]
    chosen = {place for place, definition in enumerate(found) if CHANGES.search(_code(definition.text))}
    called: set[str] = set()
    while True:
        now = {name for place in chosen for name in CALL.findall(_code(found[place].text))}
        if now == called:
            return [definition for place, definition in enumerate(found) if place in chosen]
        called = now
        chosen |= {place for place, definition in enumerate(found) if definition.name in called}


def _of_file(path: Path) -> Iterable[Definition]:
    file, text = str(path.relative_to(FOLDER)), path.read_text(encoding="utf-8")
    for name, statement in statements(path).items():
        yield Definition(file=file, name=name, text=statement, is_statement=True)
    for function in FUNCTION.finditer(text):
        yield Definition(file=file, name=function[1], text=function[0])
    for policy in POLICY.finditer(text):
        if not READ_BY_PAGES.search(policy[0]):
            yield Definition(file=file, name=policy[2], text=f"ALTER {policy[1]}{policy[3]}")


def _code(text: str) -> str:
    return re.sub(r"--.*", "", text)


def _shown(text: str) -> str:
    line = " ".join(_code(text).split())
    return line if len(line) <= MAX_CHARACTERS else f"{line[: MAX_CHARACTERS - 25]} ... {line[-20:]}"
