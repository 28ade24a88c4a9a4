"""The classes that declare an operator action (`Verb`) and the inputs of its form."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import ClassVar

from fencewatch.workitems.states import State


class Process(StrEnum):
    """A kind of process, such as workers, that an operator action wakes so that its follow-up work starts at once."""

    WORKERS = "workers"
    RECONCILERS = "reconcilers"
    CHECKERS = "checkers"
    KEEPERS = "keepers"


@dataclass(frozen=True, kw_only=True)
class Input:
    """One field of an action's form, and the command-line option of the same name."""

    kind: ClassVar[str]
    name: str
    label: str
    hint: str = ""  # shown beside the label
    placeholder: str = ""
    required: bool = False
    from_file: bool = False  # the command reads it from a file, since the process list exposes arguments
    refusals: Mapping[str, str] = field(default_factory=dict)  # messages for this input's refusal codes

    def read(self, typed: str) -> str | int | bytes:
        """Convert the text that a user typed into this form input to the value that is sent to the database."""
        return typed.strip()


@dataclass(frozen=True, kw_only=True)
class Text(Input):
    """A single-line text input."""

    kind = "text"
    max_length: int
    pattern: str = ""


@dataclass(frozen=True, kw_only=True)
class NewId(Text):
    """A form input for the id of the new operation that replaces an item."""

    def read(self, typed: str) -> str:
        """Return the typed id without the byte order mark and whitespace that copying from a file can add."""
        return typed.strip().removeprefix("\ufeff").strip()


@dataclass(frozen=True, kw_only=True)
class LongText(Input):
    """A multi-line text input."""

    kind = "long_text"
    max_length: int

    def read(self, typed: str) -> str:
        """Return the text unchanged, keeping whitespace and line breaks."""
        return typed


@dataclass(frozen=True, kw_only=True)
class Payload(Input):
    """An input for an operation's JSON payload."""

    kind = "payload"

    def read(self, typed: str) -> bytes:
        """Return the text as UTF-8, with the browser's CR LF converted to LF and without a byte order mark."""
        return typed.removeprefix("\ufeff").replace("\r\n", "\n").encode()


@dataclass(frozen=True, kw_only=True)
class Hours(Input):
    """A form input for a number of hours. `offered` lists the choices, and `usual` is the default."""

    kind = "hours"
    offered: tuple[int, ...]
    usual: int

    def read(self, typed: str) -> int:
        """Return the typed number of hours, or -1 for invalid text, so that the database refuses the action."""
        return int(typed) if typed.isascii() and typed.isdecimal() and len(typed) < 5 else -1


@dataclass(frozen=True, kw_only=True)
class SeenCount(Input):
    """A number as the user saw it, which a page sends in a hidden field."""

    kind = "seen_count"
    required: bool = True

    def read(self, typed: str) -> int:
        """Return the number, or -1 for invalid text, which matches nothing."""
        return int(typed) if typed.isascii() and typed.isdecimal() and len(typed) < 10 else -1


@dataclass(frozen=True, kw_only=True)
class Option:
    """One option of a `Choice` input."""

    value: str
    text: str
    consequence: str = ""


@dataclass(frozen=True, kw_only=True)
class Choice(Input):
    """An input that selects one of several options."""

    kind = "choice"
    options: tuple[Option, ...]


@dataclass(frozen=True, kw_only=True)
class Verb:
    """The declaration of an operator action. `code` is its name in URLs, commands, SQL and the audit log.

    Each action is implemented and authorised by the SQL function of that name in the schema `fencewatch`.
    """

    code: str
    button: str
    submit: str = ""  # the form's own button, where `button` would read as leaving the form
    does: str  # short description beside the button
    done: str  # confirmation after success
    next: str = ""  # what happens next, if the item does not show it yet
    effect: str = ""  # for the manual: what it does
    condition: str = ""  # for the manual: when it is allowed
    states: tuple[State, ...] = ()  # item states in which the form is shown
    own_states: tuple[State, ...] = ()  # further ones, except on an attached table
    wrong_state: str = ""  # refusal code in other states; if empty, standing.sql decides
    leads_to: tuple[State, ...] = ()  # possible resulting states; empty if the state does not change
    changes: tuple[str, ...] = ()  # columns that it writes, besides state, fence and outcome code
    before_first_run: bool = False  # also for queued items whose first run needs approval
    inputs: tuple[Input, ...] = ()
    consequences: tuple[str, ...] = ()  # listed in the form
    template: str = ""  # in templates/dashboard/work/actions/; replaces `consequences` if they depend on the item
    template_has_inputs: bool = False  # the template also contains the inputs
    reasons: tuple[str, ...] = ()  # reasons that the form suggests
    roles: tuple[str, ...] = ()  # roles permitted by default; `fencewatch right` changes this
    comes_with: str = ""  # an upgrade that adds this action permits it to the roles that have that one, and to no other
    by_team: bool = False  # restricted to the producer team, in the tenants that are reserved to it
    is_destructive: bool = False  # its button is red
    allows_second_approver: bool = False  # a job type can require two-person approval
    allows_batch: bool = False  # can be applied in a batch
    works_on_mirror: bool = False  # an action on items is offered on attached tables only if this is set
    needs_mirror: bool = False  # it is offered nowhere else
    takes_reason: bool = True
    command: str = ""  # command-line help; empty if there is no command
    wakes: Process | None = None
    refusals: Mapping[str, str] = field(default_factory=dict)  # messages for this action's own refusal codes
