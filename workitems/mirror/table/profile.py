"""A profile: the SQL expressions that read a row of the team's table, and the writes that change it."""

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any, NamedTuple

from fencewatch.workitems.mirror.table.names import COLUMNS, TEXT, TIME, Names
from fencewatch.workitems.mirror.table.statements import Statement, Write, statements_of
from fencewatch.workitems.states import WORKER_LOST, State

CONDITION = "a condition"
WRITE = ("park", "requeue", "succeed")
RUN_NOW = "run_now"  # a further write. It only hastens what the queue would do, so it has no `why_not`
WHY_NOT = {name: f"why_not_{name}" for name in WRITE}
"""For each write, the key of `[read]` that gives the reason why it is unsafe for a row."""
RUN_ELSEWHERE = "run it elsewhere."
"""The end of a reason against `requeue` that does not hold against the library's own command, `read.rerun_command`."""
READ = {
    **COLUMNS,
    **dict.fromkeys(("claimable", "unfinished", "invalid_payload", "may_have_lost_attempt"), CONDITION),
    **dict.fromkeys(("due_at", "failing_since"), TIME),
    **dict.fromkeys(("claim", "error", "payload", "rerun_command", *WHY_NOT.values()), TEXT),
}
"""The keys of `[read]`, with the kind of value of each."""
LATE_WRITES = ("accepted", "rejected while parked", "rejected")
DEAD = "dead"  # the state of a row that its queue has given up on. The row's item is in the state unknown
ROW_STATES = (*map(str, State), DEAD)
PARKED = (DEAD, State.UNKNOWN, State.QUARANTINED, State.FAILED_TERMINAL)  # unless the row is claimable
# During a rolling upgrade, a process of an earlier release cannot read a stored library that lacks these keys.
_FORMER_KEYS = {"goes_first": False}
# Nor one that has these, which are therefore stored under `queue`.
_LATER_KEYS = ("version", "known_versions", "is_worker_tested", "unseen", "may_keep_failures")
# It takes each write for a SET list. So a list of statements is stored as one that no table accepts.
_STATEMENTS = '"a list of statements" = '


@dataclass(frozen=True, kw_only=True)
class Library:
    """The queue library behind a built-in profile, from its section `[library]`. No SQL here is about a row."""

    name: str
    columns: Sequence[str]  # the columns that the library's table has in every version
    known: str  # a condition: the profile was tested with this schema
    notes: Sequence[str]  # text expressions, to print at the start unless they are NULL
    has_lease: bool  # False if `lease_expires_at` is a mere time limit, which says nothing of the worker
    gives_late_writes: bool  # False if the user's file sets `late_writes` itself
    version: str = ""  # a text expression: the version of the schema that is installed
    known_versions: str = ""  # in words
    is_worker_tested: bool = True  # False if only the worker's statements were, so that the user must name the profile
    unseen: str = ""  # in words, the part of the queue that is not in the profile's table
    may_keep_failures: bool = False  # True if `unseen` is about failed jobs, and ends when a scan finds one


@dataclass(frozen=True, kw_only=True)
class Profile:
    """How to read and write the team's table (docs/reference/profiles.md). All SQL is about the row `t`."""

    table: str
    key: tuple[str, ...]
    read: Mapping[str, str]
    write: Mapping[str, Write] = field(default_factory=dict)
    late_writes: str = LATE_WRITES[0]
    time_zone: str = ""  # for timestamps without a zone; empty means the session's
    source: str = field(default="", compare=False)  # the file's path, or the name of a built-in profile
    library: Library | None = field(default=None, compare=False)
    allows_unknown_schema: bool = False  # the user has passed --profile for a schema that is not `library.known`
    allows_untested_worker: bool = False  # and for a library without `is_worker_tested`

    def for_schema(self, *, is_known: bool) -> Profile:
        """Return the profile to store. Consent given for a known schema does not cover the library's next one."""
        if is_known:
            return replace(self, allows_unknown_schema=False)
        return replace(self, late_writes=LATE_WRITES[0]) if self.library and self.library.gives_late_writes else self

    @property
    def state(self) -> str:
        """The SQL of `read.state`, in which a dead row is quarantined if `read.invalid_payload` is true for it.

        A row whose worker may still run stays dead, because only a redrive asks whether that worker has exited.
        """
        state, is_invalid = self.read["state"], self.read.get("invalid_payload")
        if is_invalid is None:
            return state
        is_lost = f"({self.read.get('outcome_code', 'NULL')})::text = ANY ('{{{','.join(WORKER_LOST)}}}')"
        of_dead = f"CASE WHEN ({is_lost}) IS NOT TRUE AND ({is_invalid}) THEN 'quarantined' ELSE '{DEAD}' END"
        return f"CASE ({state})::text WHEN '{DEAD}' THEN {of_dead} ELSE ({state})::text END"

    @property
    def tells_claims(self) -> bool:
        """True if the profile tells a new claim from a heartbeat. Attempts cannot: some queues count only retries."""
        return "fence" in self.read or "claim" in self.read

    @property
    def statements(self) -> list[Statement]:
        """The statements of all writes that are lists of them."""
        return [one for write in self.write.values() for one in statements_of(write)]

    def removes(self, name: str) -> bool:
        """Return whether the write with this name may remove the row."""
        return any(one.removes_row for one in statements_of(self.write.get(name, "")))

    @property
    def keeps_state_elsewhere(self) -> bool:
        """True if a write may leave the row itself untouched, as a run of its job may then do too."""
        lists = filter(None, map(statements_of, self.write.values()))
        return not all(any(one.is_of_own_row and not one.when for one in statements) for statements in lists)

    @property
    def stored(self) -> dict[str, Any]:
        """The profile as JSON. `read` is stored as `columns`, so that SQL can query profiles and mappings alike."""
        return {
            "table": self.table,
            "key": list(self.key),
            "columns": dict(self.read),
            "write": {name: _stored_write(write) for name, write in self.write.items()},
            "late_writes": self.late_writes,
            "time_zone": self.time_zone,
            "source": self.source,
            **(_stored_library(self.library) if self.library else {}),
            **({"allows_unknown_schema": True} if self.allows_unknown_schema else {}),
            **({"allows_untested_worker": True} if self.allows_untested_worker else {}),
        }

    @property
    def fingerprint(self) -> str:
        """A SHA-256 in hex of all that the profile says about rows."""
        said = replace(self, source="", library=None).stored
        return hashlib.sha256(json.dumps(said, sort_keys=True).encode()).hexdigest()


class Mistake(NamedTuple):
    """A validation error in a profile: the key, such as `read.state`, and the message."""

    key: str
    cause: str

    def __str__(self) -> str:
        return f"{self.key}: {self.cause}{'' if self.cause.endswith((';', '?', '.')) else '.'}"


type Description = Profile | Names
"""A user's profile or mapping of the table. A mapping becomes a profile once the catalog is known (mapping.py)."""


def from_stored(stored: Mapping[str, Any]) -> Description:
    """Return the profile or the mapping whose `stored` this is."""
    if "key" not in stored:
        return Names.from_stored(stored)
    same = {name: stored[name] for name in ("table", "late_writes", "time_zone", "source")}
    library = {name: value for name, value in stored.get("library", {}).items() if name not in _FORMER_KEYS}
    return Profile(
        key=tuple(stored["key"]),
        read=stored["columns"],
        write={name: _write_of(text) for name, text in stored["write"].items()},
        library=Library(**library, **stored.get("queue", {})) if library else None,
        allows_unknown_schema="allows_unknown_schema" in stored,
        allows_untested_worker="allows_untested_worker" in stored,
        **same,
    )


def _stored_library(library: Library) -> dict[str, Any]:
    values = asdict(library)
    later = {name: values.pop(name) for name in _LATER_KEYS}
    return {"library": values | _FORMER_KEYS, "queue": later}


def _stored_write(write: Write) -> str:
    if isinstance(write, str):
        return write
    return _STATEMENTS + "'{}'".format(json.dumps([[one.sql, one.when] for one in write]).replace("'", "''"))


def _write_of(stored: str) -> Write:
    if not stored.startswith(_STATEMENTS):
        return stored
    return tuple(Statement(*one) for one in json.loads(stored[len(_STATEMENTS) + 1 : -1].replace("''", "'")))
