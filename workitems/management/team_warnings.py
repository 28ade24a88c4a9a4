"""The warning of a command whose change to one user decides who else may approve a team's payloads."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from django.db import transaction

from fencewatch.workitems.features.accounts import teams


@contextlib.contextmanager
def warning_of_teams(warn: Callable[[str], Any], *, dry_run: bool = False) -> Iterator[None]:
    """Run a `with` block in a transaction, and call `warn` with each effect on other approvers before the commit."""
    with transaction.atomic(using="owner"):
        before = teams.OWNER.reservations()
        yield
        for effect in teams.OWNER.effects(before, teams.OWNER.reservations()):
            warn(str(effect))
        if dry_run:
            transaction.set_rollback(True, using="owner")
