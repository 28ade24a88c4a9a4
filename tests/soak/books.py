"""The books of a run: every effect in the targets' records is the first of its operation, or has to be explained."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import pairwise
from typing import NamedTuple

type Identity = tuple[str, str]  # tenant and operation


def target_of(identity: Identity) -> str:
    return identity[1][0]


class Effect(NamedTuple):
    of: Identity
    fence: int = 0  # of the claim that caused it; only the gateway's record has it


class Entry(StrEnum):
    """The lines of the books.

    Each effect counts as exactly one of FIRST, HARMLESS (a repeat at type E), DECIDED, LOST_ENQUEUE and UNEXPLAINED.
    LOST is an operation without an effect, or whose item is missing or failed. STUCK is an item that is still open
    after the drain. The other three compare the duplicates on an item's page with the records of workers and targets.
    """

    FIRST = "first effects"
    HARMLESS = "harmless repeats"
    DECIDED = "repeats that two people decided"
    LOST_ENQUEUE = "repeats after a failover lost the enqueue"
    SHOWN = 'shown as "happened twice"'
    UNEXPLAINED = "unexplained duplicates"
    LOST = "lost"
    STUCK = "stuck"
    NOT_SHOWN = "known duplicates that are not shown"
    FALSELY_SHOWN = "duplicates that are shown but did not happen"


ERRORS = (Entry.UNEXPLAINED, Entry.LOST, Entry.STUCK, Entry.NOT_SHOWN, Entry.FALSELY_SHOWN)


@dataclass(kw_only=True)
class Facts:
    made: set[Identity] = field(default_factory=set)
    effects: list[Effect] = field(default_factory=list)
    states: dict[Identity, str] = field(default_factory=dict)  # of the items at the end
    # The audit log's redrives by two people, each with the fence that the item had then.
    redrives: set[tuple[Identity, int]] = field(default_factory=set)
    # The items that a promoted standby lacked, each with the lowest fence of the new timeline.
    lost_enqueues: set[tuple[Identity, int]] = field(default_factory=set)
    known_twice: set[Identity] = field(default_factory=set)  # two claims got the target's answer, and could report it
    shown_twice: set[Identity] = field(default_factory=set)


class Books:
    def __init__(self, facts: Facts) -> None:
        self.facts = facts
        self.entries: dict[Entry, list[Identity]] = {entry: [] for entry in Entry}
        fences = defaultdict[Identity, list[int]](list)
        for effect in facts.effects:
            fences[effect.of].append(effect.fence)
        for identity in sorted(facts.made | fences.keys()):
            for entry in (*self._of_effects(identity, fences[identity]), *self._of_item(identity, fences[identity])):
                self.entries[entry].append(identity)

    @property
    def errors(self) -> dict[Entry, list[Identity]]:
        return {entry: self.entries[entry] for entry in ERRORS if self.entries[entry]}

    def table(self) -> str:
        lines = {"operations": self.facts.made, "effects": [effect.of for effect in self.facts.effects], **self.entries}
        rows = ["| | A | B | C | D | E | all |", f"|---|{'--:|' * 6}"]
        for name, identities in lines.items():
            counts = Counter(map(target_of, identities))
            cells = (f"{count:,}" for count in (*(counts[target] for target in "abcde"), counts.total()))
            rows.append(f"| {name} | {' | '.join(cells)} |")
        return "\n".join(rows)

    def _of_effects(self, identity: Identity, fences: list[int]) -> Iterator[Entry]:
        """One entry for each effect."""
        if fences:
            yield Entry.FIRST if identity in self.facts.made else Entry.UNEXPLAINED
        for earlier, later in pairwise(sorted(fences)):
            yield self._of_repeat(identity, earlier, later)

    def _of_repeat(self, identity: Identity, earlier: int, later: int) -> Entry:
        """Only what happened between two claims explains the second one's effect."""
        if target_of(identity) == "e":
            return Entry.HARMLESS
        if target_of(identity) == "d":
            if any(of == identity and earlier <= fence < later for of, fence in self.facts.redrives):
                return Entry.DECIDED
            if any(of == identity and earlier < fence <= later for of, fence in self.facts.lost_enqueues):
                return Entry.LOST_ENQUEUE
        return Entry.UNEXPLAINED

    def _of_item(self, identity: Identity, fences: list[int]) -> Iterator[Entry]:
        state = self.facts.states.get(identity)
        if state in ("queued", "claimed", "unknown", "quarantined"):
            yield Entry.STUCK
        elif state != "succeeded" or not fences:
            yield Entry.LOST
        if identity in self.facts.shown_twice:
            yield Entry.SHOWN if len(fences) > 1 else Entry.FALSELY_SHOWN
        elif identity in self.facts.known_twice:
            yield Entry.NOT_SHOWN
