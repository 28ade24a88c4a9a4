"""The classes for the table of the verbs: a verb, and the inputs of its form."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import ClassVar

from fencewatch.workitems.states import State


class Process(StrEnum):
    """The process that continues after a verb. It is woken, so that it starts at once."""

    WORKERS = "workers"
    RECONCILERS = "reconcilers"
    CHECKERS = "checkers"
    KEEPERS = "keepers"


@dataclass(frozen=True, kw_only=True)
class Input:
    """One field of a verb's form. On the command line it is an option of the same name."""

    kind: ClassVar[str]
    name: str
    label: str
    hint: str = ""  # beside the label
    placeholder: str = ""
    required: bool = False
    from_file: bool = False  # on the command line, because the process list shows arguments
    refusals: Mapping[str, str] = field(default_factory=dict)  # sentences for the database's codes about this input

    def read(self, typed: str) -> str | int | bytes:
        """The value for the database."""
        return typed.strip()


@dataclass(frozen=True, kw_only=True)
class Text(Input):
    """One line."""

    kind = "text"
    max_length: int
    pattern: str = ""


@dataclass(frozen=True, kw_only=True)
class NewId(Text):
    """The id of a new operation."""

    def read(self, typed: str) -> str:
        """The id, without the byte order mark and the spaces of the file that it was copied from."""
        return typed.strip().removeprefix("\ufeff").strip()


@dataclass(frozen=True, kw_only=True)
class LongText(Input):
    """Several lines."""

    kind = "long_text"
    max_length: int

    def read(self, typed: str) -> str:
        """The text, with its spaces and line breaks."""
        return typed


@dataclass(frozen=True, kw_only=True)
class Payload(Input):
    """The JSON of an operation."""

    kind = "payload"

    def read(self, typed: str) -> bytes:
        """The typed bytes. Browsers send line ends as CR LF, which are changed back. A byte order mark is left out."""
        return typed.removeprefix("\ufeff").replace("\r\n", "\n").encode()


@dataclass(frozen=True, kw_only=True)
class Hours(Input):
    """A number of hours from a list."""

    kind = "hours"
    offered: tuple[int, ...]
    usual: int

    def read(self, typed: str) -> int:
        """The number, or -1 for an invalid one, which the database refuses."""
        return int(typed) if typed.isascii() and typed.isdecimal() and len(typed) < 5 else -1


@dataclass(frozen=True, kw_only=True)
class Option:
    """One option of a choice."""

    value: str
    text: str
    consequence: str = ""


@dataclass(frozen=True, kw_only=True)
class Choice(Input):
    """A choice between options."""

    kind = "choice"
    options: tuple[Option, ...]


@dataclass(frozen=True, kw_only=True)
class Verb:
    """One thing that a person may do. `code` is its name in addresses, on the command line, in SQL and in the audit
    log.

    Pages offer it, and the database decides: each verb is a function of the schema `fencewatch`.
    """

    code: str
    button: str
    does: str  # text beside the button
    done: str  # text after it was done
    next: str = ""  # what happens next, if the item does not show it yet
    effect: str = ""  # for the documents: what it does
    condition: str = ""  # for the documents: when it is allowed
    states: tuple[State, ...] = ()  # the page shows the form in these states
    wrong_state: str = ""  # the database's code in other states. Empty: standing.sql has a condition for this verb
    leads_to: tuple[State, ...] = ()  # the possible states after it; empty: the state does not change
    changes: tuple[str, ...] = ()  # columns that it writes, besides state, fence and outcome code
    before_first_run: bool = False  # also for queued items whose first run needs approval
    inputs: tuple[Input, ...] = ()
    consequences: tuple[str, ...] = ()  # the form lists them
    template: str = ""  # lists them instead, if they depend on the item; in `templates/dashboard/verbs/`
    template_has_inputs: bool = False  # the template also contains the inputs
    reasons: tuple[str, ...] = ()  # usual reasons, which the form suggests
    roles: tuple[str, ...] = ()  # may use it by default; `fencewatch right` changes this
    by_team: bool = False  # only for the producer team, if teams have people
    is_destructive: bool = False  # its button is red
    for_two: bool = False  # a job type can demand a second person
    for_many: bool = False  # a batch can use it for many items
    takes_reason: bool = True
    command: str = ""  # its help text; empty: there is no command
    wakes: Process | None = None
    refusals: Mapping[str, str] = field(default_factory=dict)  # sentences for codes that only this verb gets
