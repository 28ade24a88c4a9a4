"""Fencewatch's exceptions. The docstring of a class is its default message, and says what to do next."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any


class FencewatchError(Exception):
    """Fencewatch cannot continue."""

    def __init__(self, message: str = "") -> None:
        super().__init__(message or (type(self).__doc__ or "").strip())


class BadIdentifier(FencewatchError):
    """An identifier must have 1 to 1,000 characters, without NUL."""


class UnknownTenant(FencewatchError):
    """The tenant does not exist, or is being erased. `fencewatch tenant add` adds a new one."""


class LivesElsewhere(FencewatchError):
    """The tenant lives on the shard that `database` names, so nothing was written here.

    At the end of a tenant's move between shards, each briefly points to the other. In that case, retry after a moment.
    """

    SQLSTATE = "FW006"

    def __init__(self, database: str) -> None:
        super().__init__(database)  # pickle rebuilds the exception from this argument
        self.database = database

    def __str__(self) -> str:
        return f"This tenant lives in the database {self.database}. Send it there."

    @classmethod
    @contextmanager
    def if_told(cls) -> Iterator[None]:
        """Translate the database's error FW006 (wrong shard) into this exception within the block."""
        try:
            yield
        except Exception as error:
            cause: Any = error.__cause__ or error
            if getattr(cause, "sqlstate", None) == cls.SQLSTATE:
                raise cls(cause.diag.message_detail) from None
            raise


class TenantNeeded(FencewatchError):
    """There is not exactly one tenant, so the call must name it: `enqueue(tenant=...)`.

    Or set the option TENANT to a function that returns the caller's tenant.
    """


class NotSetUp(FencewatchError):
    """This database, or the role of this connection, is not ready for Fencewatch. Run `fencewatch setup`.

    In tests, add `fencewatch` to INSTALLED_APPS: then jobs are kept in the test database.
    """


class TwoTransactions(FencewatchError):
    """Transactions are open on two databases, and a job can commit with only one. Nothing was enqueued.

    Open one only on the tenant's database: `transaction.atomic(using=fencewatch.database_of(tenant))`.
    """


class Conflict(FencewatchError):
    """This key was used with other arguments before, so nothing was enqueued. Use a new key for a new operation."""


class PeopleUnreadable(FencewatchError):
    """Fencewatch cannot read your project's users. Run the script from `fencewatch roles` again."""


class RightsExpired(FencewatchError):
    """This shard has not synced with main for too long, so it refuses all users: a permission may have been revoked.

    It recovers once a keeper reaches both databases. If main stays unreachable, see `fencewatch database limit --help`.
    """


class BadItem(FencewatchError):
    """The item is invalid and cannot be enqueued. The message names the field."""


class OwnershipLost(FencewatchError):
    """The claim is lost, because a newer claim exists or the item changed. Stop at once, and do not retry the write."""


class Terminal(FencewatchError):
    """A confirmed failure that no retry can fix. Raise it in a handler to fail the item with an outcome code."""

    def __init__(self, outcome_code: str) -> None:
        super().__init__(f"terminal failure: {outcome_code}")
        self.outcome_code = outcome_code


class InputRefused(FencewatchError):
    """The handler found its payload invalid. Raise it before `begin` to quarantine the item.

    `rule` is a code that the producer team knows: 1 to 100 characters of A-Z, a-z, 0-9 and _.:-. `path` is a JSON
    pointer (RFC 6901) to the member. Neither may contain a payload value. After `begin`, the item becomes unknown
    instead.
    """

    def __init__(self, rule: str, path: str = "") -> None:
        super().__init__(f"input refused: {rule}")
        self.rule = rule
        self.path = path


class InDoubt(FencewatchError):
    """The target's response does not say whether the effect happened. The item is reconciled, or becomes unknown."""

    def __init__(self, kind: str) -> None:
        super().__init__(f"in doubt: {kind}")
        self.kind = kind


class BadHandler(FencewatchError):
    """A handler broke a rule of its target type; the message says which. After `begin`, the outcome is in doubt."""


class BadJobType(FencewatchError):
    """The definition of a job type is invalid. The message names the job type and the field."""


class JobTypesDiffer(FencewatchError):
    """The code and the job_type table differ. Run `fencewatch sync_job_types`, then workers can claim."""


class ReadOnly(FencewatchError):
    """Models are read-only. Change work items through the protocol or an operator action."""
