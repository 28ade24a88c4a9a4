"""Items in the archive, moved there by the keeper's own function."""

from typing import Any

from django.db import connections

from tests.factories.tombstones import age_items, hour_goes_by


def archive_round(superuser: Any, *, maximum: int = 10_000) -> tuple[int, int]:
    """Run one whole round now. Returns how many items got a tombstone, and how many moved."""
    superuser.execute("UPDATE archive_round SET began_at = '-infinity'")
    steps: list[Any] = []
    with connections["keeper"].cursor() as cursor:
        while not steps or not steps[-1][2]:
            cursor.execute("SELECT tombstones, moved, is_over FROM fencewatch.archive(%s)", [maximum])
            steps.append(cursor.fetchone())
    return sum(step[0] for step in steps), sum(step[1] for step in steps)


def make_ready(superuser: Any, *, days: int = 8) -> None:
    """Make all items so many days older. The next step of the keeper moves those that are finished."""
    age_items(superuser, days=days)
    archive_round(superuser)
    hour_goes_by(superuser)
    superuser.execute("UPDATE tombstone SET xid = '3'")  # so that no transaction in another database delays the move
    superuser.execute("UPDATE archive_round SET began_at = '-infinity'")


def archive_items(superuser: Any, *, days: int = 8) -> int:
    """Make all items so many days older, and move the finished ones to the archive. Returns how many moved."""
    make_ready(superuser, days=days)
    return archive_round(superuser)[1]
