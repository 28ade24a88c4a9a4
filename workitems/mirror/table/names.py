"""The mapping from Fencewatch's names of columns and states to those of the team's table."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from fencewatch.workitems.mirror.table.connection import CannotWatch
from fencewatch.workitems.states import State

TEXT, NUMBER, TIME = "text", "a whole number", "a timestamp"
COLUMNS = {
    "tenant_id": TEXT,
    "operation_id": TEXT,
    "state": TEXT,
    "lease_expires_at": TIME,
    "updated_at": TIME,
    "fence": NUMBER,
    "attempts": NUMBER,
    "max_attempts": NUMBER,
    "lease_owner": TEXT,
    "outcome_code": TEXT,
    "payload_hash": TEXT,
    "payload_ref": TEXT,
    "job_type": TEXT,
}
REQUIRED = ("operation_id", "state", "lease_expires_at", "updated_at")
USUAL_TABLE = "work_item"


@dataclass(frozen=True, kw_only=True)
class Names:
    """The names of the table, its columns and its states in the team's database."""

    table: str = USUAL_TABLE
    # From Fencewatch's name to the team's. A column that is not listed has the same name, or is absent; "" is absent.
    columns: Mapping[str, str] = field(default_factory=dict)
    # From the team's name to Fencewatch's. Of several with one meaning, actions write the first.
    states: Mapping[str, str] = field(default_factory=dict)
    time_zone: str = ""  # for timestamps without a zone; empty means the session's

    @property
    def stored(self) -> dict[str, Any]:
        """The mapping as JSON. The states are a list, because jsonb keeps no order of keys."""
        states = [list(pair) for pair in self.states.items()]
        return {"table": self.table, "columns": dict(self.columns), "states": states, "time_zone": self.time_zone}

    @classmethod
    def from_stored(cls, stored: Mapping[str, Any]) -> Names:
        """Return the mapping that `stored` made."""
        return cls(
            table=stored["table"],
            columns=stored["columns"],
            states=dict(stored["states"]),
            time_zone=stored["time_zone"],
        )

    def over(self, earlier: Names) -> Names:
        """Return `earlier`, overridden by what this mapping names. An empty `table` keeps the earlier one."""
        kept = {yours: usual for yours, usual in earlier.states.items() if usual not in self.states.values()}
        return Names(
            table=self.table or earlier.table,
            columns={**earlier.columns, **self.columns},
            states=kept | dict(self.states),
            time_zone=self.time_zone or earlier.time_zone,
        )

    @property
    def options(self) -> list[str]:
        """The command-line arguments that give this mapping."""
        words = [] if self.table == USUAL_TABLE else ["--table", self.table]
        for usual in COLUMNS:
            if self.columns.get(usual, usual) != usual:
                words += ["--column", f"{usual}={self.columns[usual]}"]
        for yours, usual in self.states.items():
            words += ["--state", f"{usual}={yours}"]
        return words + (["--time-zone", self.time_zone] if self.time_zone else [])


def names_of(table: str, *, columns: Sequence[str] = (), states: Sequence[str] = (), time_zone: str = "") -> Names:
    """Parse the options --column and --state, of the form STANDARD=YOURS. Raises CannotWatch."""
    of_columns = _pairs("--column", columns, list(COLUMNS), optional=set(COLUMNS) - set(REQUIRED))
    of_states = [(yours, usual) for usual, yours in _pairs("--state", states, list(State), optional=set())]
    for option, pairs in (("--column", of_columns), ("--state", of_states)):
        if twice := [name for name, value in pairs if dict(pairs)[name] != value]:
            raise CannotWatch(f"{option} gives {twice[0]} two meanings. Remove one.")
    return Names(table=table, columns=dict(of_columns), states=dict(of_states), time_zone=time_zone)


def _pairs(option: str, given: Sequence[str], usual: Sequence[str], *, optional: set[str]) -> list[tuple[str, str]]:
    pairs = []
    for word in given:
        name, equals, yours = word.partition("=")
        if name not in usual or not (yours or (equals and name in optional)):
            raise CannotWatch(f"{option} {word}: write NAME=YOURS, where NAME is one of {', '.join(usual)}.")
        pairs.append((name, yours))
    return pairs
