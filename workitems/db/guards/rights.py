"""Grants user roles their default permissions for an operator action (`Verb.roles`) when it is first installed.

After that, only `fencewatch right` changes them.
"""

from typing import Any

from fencewatch.workitems.verbs import VERBS

RIGHTS = (
    *((role, verb.code) for verb in VERBS.values() for role in verb.roles),
    ("auditor", "sign_off"),  # not in VERBS, but it too has an SQL function of its name (features/audit/reviews.sql)
)


def known_verbs(cursor: Any) -> set[str]:
    """Return the names of the operator actions, such as `redrive`, whose SQL function is installed in this database."""
    cursor.execute("SELECT p.proname FROM pg_proc p WHERE p.pronamespace = 'fencewatch'::regnamespace")
    return {name for (name,) in cursor.fetchall()} & {*VERBS, *(verb for _, verb in RIGHTS)}


def give_first(cursor: Any) -> None:
    """Give user roles their default permissions in a new database. Call this before the audit triggers exist."""
    cursor.executemany("INSERT INTO fencewatch.verb_right (role, verb) VALUES (%s, %s) ON CONFLICT DO NOTHING", RIGHTS)


def give_new(cursor: Any, *, known: set[str]) -> None:
    """Give user roles their default permissions for each operator action not in `known`, with audit entries."""
    cursor.execute("SELECT set_config('fencewatch.reason', 'comes with the new verb', true)")
    cursor.execute("SELECT role, verb FROM fencewatch.verb_right ORDER BY 1, 2")
    held = cursor.fetchall()
    following = {verb.code: verb.comes_with for verb in VERBS.values() if verb.comes_with in known}
    rights = [(role, verb) for role, verb in RIGHTS if verb not in following]
    rights += [(role, verb) for verb, other in following.items() for role, has in held if has == other]
    for role, verb in rights:
        if verb not in known:
            # The other shards receive the permissions from `main` by metadata sync.
            cursor.execute(
                "SELECT fencewatch.give_right(%s, %s) FROM fencewatch.this_database WHERE name = 'main'", [role, verb]
            )
