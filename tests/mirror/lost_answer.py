"""An action whose commit in the team's table is never confirmed."""

from typing import Any

import psycopg
import pytest

from fencewatch.workitems.mirror.writing.transaction import Transaction
from tests.mirror.attached import Attached


def lose_the_answer(attached: Attached, operation: str, verb: str, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Sends a form whose change the table commits, while the answer to the commit is lost."""
    commit = Transaction.commit

    def without_answer(self: Transaction) -> None:
        commit(self)
        raise psycopg.OperationalError("the connection is lost")

    with monkeypatch.context() as patch:
        patch.setattr(Transaction, "commit", without_answer)
        return attached.send(attached.form(operation, verb))
