"""Provider references: the provider's own ids for an item's effect, such as `re_3PqX`."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

from django.db import DatabaseError, InterfaceError

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.errors import FencewatchError, OwnershipLost
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.protocol import Claim, Verb, Write
from fencewatch.workitems.protocol.locks import project_lock_on
from fencewatch.workitems.states import Target

log = logging.getLogger(__name__)

CHARS = 200


class NoReference(FencewatchError):
    """The value is not a valid provider reference. The message says why, without quoting it."""


class References:
    """A reader and writer of the provider's ids for a claimed item's effects."""

    def __init__(self, claim: Claim) -> None:
        self._claim = claim
        self.known: set[str] = set()  # the ids seen so far, which logs must mask
        self.calls: dict[str, str] = {}  # by id, how to look it up, as JSON; `write` records it with the id

    def read(self, *, using: str) -> tuple[str, ...]:
        """Return the provider's ids for the item's effects, from all its claims, newest first."""
        if project_lock_on(using):  # target A has no provider, and the project's role may not read references
            return ()
        found = protocol.references(self._claim, using=using)
        self.known.update(found)
        return found

    def read_call(self, *, using: str) -> str | None:
        """Return, as JSON, how to look up the item's newest effect, or None if no preset has recorded that."""
        of_item = [self._claim.tenant_id, self._claim.operation_id]
        found: str | None = fetch_value("SELECT fencewatch.call_of(%s, %s)::text", of_item, using=using)
        return found

    def write(self, reference: object) -> Write:
        """Return the database write that records the provider's id for an effect. Raise NoReference if invalid."""
        if self._claim.target == Target.A:
            raise NoReference("a type A handler has no provider; keep what it refers to in tables of your own.")
        if not (isinstance(reference, str) and reference.isprintable() and 0 < len(reference) <= CHARS):
            raise NoReference(f"a reference is text of 1 to {CHARS} printable characters.")
        self.known.add(reference)
        return Write(Verb.REFER, self._claim, reference=reference, call=self.calls.get(reference))

    @contextmanager
    def only_logged(self) -> Iterator[None]:
        """Log and suppress errors while recording a provider's id, because raising would put a success in doubt."""
        try:
            yield
        except (NoReference, OwnershipLost, DatabaseError, InterfaceError) as error:
            why = error if isinstance(error, NoReference) else type(error).__name__
            log.warning("a reference of %s was not kept: %s", show(self._claim.op_digest), why)
