"""The default permissions of user roles for operator actions (`Verb.roles`), granted when an action is first installed.

After that, only `fencewatch right` changes them.
"""

from typing import Any

from fencewatch.workitems.verbs import VERBS

RIGHTS = tuple((role, verb.code) for verb in VERBS.values() for role in verb.roles)


def known_verbs(cursor: Any) -> set[str]:
    """Return the names of the operator actions, such as `redrive`, whose SQL function is installed in this database."""
    cursor.execute("SELECT p.proname FROM pg_proc p WHERE p.pronamespace = 'fencewatch'::regnamespace")
    return {name for (name,) in cursor.fetchall()} & VERBS.keys()


def give_first(cursor: Any) -> None:
    """Insert a new database's default permissions. Call this before the audit triggers exist, so none is logged."""
    cursor.executemany("INSERT INTO fencewatch.verb_right (role, verb) VALUES (%s, %s) ON CONFLICT DO NOTHING", RIGHTS)


def give_new(cursor: Any, *, known: set[str]) -> None:
    """After an upgrade, grant the default permissions of the actions that are not in `known`, with audit entries."""
    cursor.execute("SELECT set_config('fencewatch.reason', 'comes with the new verb', true)")
    for role, verb in RIGHTS:
        if verb not in known:
            # The other shards receive the permissions from `main` by metadata sync.
            cursor.execute(
                "SELECT fencewatch.give_right(%s, %s) FROM fencewatch.this_database WHERE name = 'main'", [role, verb]
            )
