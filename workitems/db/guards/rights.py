"""The rights that come with a verb (`Verb.roles`). A database gets them once, with the verb.

Later changes are made by `fencewatch right`.
"""

from typing import Any

from fencewatch.workitems.verbs import VERBS

RIGHTS = tuple((role, verb.code) for verb in VERBS.values() for role in verb.roles)


def known_verbs(cursor: Any) -> set[str]:
    """The verbs for which this database has a function."""
    cursor.execute("SELECT p.proname FROM pg_proc p WHERE p.pronamespace = 'fencewatch'::regnamespace")
    return {name for (name,) in cursor.fetchall()} & VERBS.keys()


def give_first(cursor: Any) -> None:
    """Give out all rights in a new database. This comes before its triggers, since nobody has decided anything yet."""
    cursor.executemany("INSERT INTO fencewatch.verb_right (role, verb) VALUES (%s, %s) ON CONFLICT DO NOTHING", RIGHTS)


def give_new(cursor: Any, *, known: set[str]) -> None:
    """After an upgrade, give out the rights of verbs that are new to the database, with audit entries. Others stay."""
    cursor.execute("SELECT set_config('fencewatch.reason', 'comes with the new verb', true)")
    for role, verb in RIGHTS:
        if verb not in known:
            # Other databases get them from main.
            cursor.execute(
                "SELECT fencewatch.give_right(%s, %s) FROM fencewatch.this_database WHERE name = 'main'", [role, verb]
            )
