"""A program for the code of data formats 4 to 6: a user rejects an item, and hangs after the team's commit."""

import os
import signal
import sys
from importlib import import_module
from typing import Any
from uuid import uuid4

import django


def released(module: str) -> Any:
    """Import a module by its path in that release, which today's code need not have."""
    return import_module(f"fencewatch.{module}")


def main(user: str, digest: str) -> None:
    os.environ["DJANGO_SETTINGS_MODULE"] = "fencewatch.dashboard.embedded.settings"
    django.setup()
    theirs = released("workitems.features.mirror.their_row").Transaction
    commit = theirs.commit

    def commit_and_hang(transaction: Any) -> None:
        commit(transaction)
        signal.pause()

    theirs.commit = commit_and_hang
    actions = released("workitems.operations.actions")
    with released("dashboard.people.access").operator_context(int(user), writes=True):
        django.db.connection.cursor().execute("SET LOCAL idle_in_transaction_session_timeout = 0")
        seen = actions.ExpectedState(state="quarantined", fence=1, reason="a bad payload", token=uuid4())
        print(actions.submit_item_action("reject", bytes.fromhex(digest), seen, using="default"))


if __name__ == "__main__":
    main(*sys.argv[1:])
