"""An action whose commit in the team's table is never confirmed."""

from typing import Any

import psycopg
import pytest

from fencewatch.workitems.mirror.writing.transaction import Transaction
from tests.mirror.attached import Attached


def lose_the_answer(attached: Attached, operation: str, verb: str, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Send an action's form. The team's database commits the change, but its reply to the commit is lost."""
    commit = Transaction.commit

    def without_answer(self: Transaction) -> None:
        commit(self)
        raise psycopg.OperationalError("the connection is lost")

    with monkeypatch.context() as patch:
        patch.setattr(Transaction, "commit", without_answer)
        return attached.send(attached.form(operation, verb))
