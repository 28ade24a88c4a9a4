"""Finds the columns and states that a mapping seems to have left out, by the words that a draft uses."""

from dataclasses import dataclass

from fencewatch.workitems.mirror.profiles.drafting.evidence import Evidence
from fencewatch.workitems.mirror.profiles.drafting.fields import Field
from fencewatch.workitems.mirror.profiles.drafting.roles import kinds_of, roles_of
from fencewatch.workitems.mirror.profiles.drafting.vocabulary import FAILED, PLAIN_NAMES, STATES, plain
from fencewatch.workitems.mirror.table.connection import Reads
from fencewatch.workitems.mirror.table.mapping import Mapped, fits
from fencewatch.workitems.mirror.table.names import COLUMNS
from fencewatch.workitems.states import State

# The draft's role for each optional column of a mapping. A job type has too many usual names to be guessed.
_ROLES = {
    "tenant_id": "tenant",
    "fence": "fence",
    "attempts": "attempts",
    "max_attempts": "limit",
    "lease_owner": "owner",
    "outcome_code": "outcome",
    "payload_hash": "payload_hash",
    "payload_ref": "payload_ref",
}


@dataclass(frozen=True)
class LookAlike:
    """A column, or a value of the state column, that the mapping does not name."""

    option: str  # --column or --state
    usual: str  # what it seems to be. Empty for a failed row, because no name tells whether that row has acted
    yours: str

    @property
    def is_plain(self) -> bool:
        """True if the name leaves little doubt, or is the usual one in another spelling, such as `maxAttempts`."""
        return plain(self.yours) in (plain(self.usual), *PLAIN_NAMES.split())


def look_alikes(source: Reads, mapped: Mapped) -> list[LookAlike]:
    """Return what the table seems to have for the columns and states that the mapping lacks. Raises psycopg.Error."""
    return [*_columns(mapped), *_states(source, mapped)]


def _columns(mapped: Mapped) -> list[LookAlike]:
    free = {name: one for name, one in mapped.relation.columns.items() if one not in mapped.columns.values()}
    by_role = roles_of({name: kinds_of(name, one.type, one.category) for name, one in free.items()})
    by_word = {plain(name): name for name in free}
    lacking = [usual for usual in COLUMNS if usual not in (*mapped.columns, *mapped.names.columns)]
    found = {usual: by_word.get(plain(usual)) or by_role.get(_ROLES.get(usual, "")) for usual in lacking}
    return [LookAlike("--column", usual, name) for usual, name in found.items() if name and fits(usual, free[name])]


def _states(source: Reads, mapped: Mapped) -> list[LookAlike]:
    column = mapped.columns["state"]
    evidence = Evidence(source, mapped.relation._replace(columns={column.name: column}), time_zone="UTC")
    evidence.fields["status"] = Field(column)
    free = [value for value in evidence.values if value not in mapped.states]
    present = {*mapped.names.states.values(), *(mapped.states.get(value) for value in evidence.values)}
    found = []
    for usual in State:
        if usual not in present:
            # The draft's words for failed_terminal are those for a cancelled row, which a table need not map.
            words = [plain(usual)] if usual == State.FAILED_TERMINAL else STATES[usual].split()
            found += [LookAlike("--state", usual.value, value) for value in free if plain(value) in words]
    if State.FAILED_TERMINAL not in present:
        words = f"{STATES[FAILED]} {STATES['dead']}".split()
        found += [LookAlike("--state", "", value) for value in free if plain(value) in words]
    return found
