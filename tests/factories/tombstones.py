"""Items that are old enough for retention, and the keeper's function that turns them into tombstones."""

from typing import Any

from django.db import connections

from tests.factories.items import moving_times


def age_items(superuser: Any, *, days: int = 40) -> None:
    """Make the last change of all items older."""
    with moving_times(superuser):
        superuser.execute("UPDATE work_item SET updated_at = updated_at - make_interval(days => %s)", [days])
    superuser.execute("ALTER TABLE archived_item DISABLE TRIGGER guard_archived")
    superuser.execute("UPDATE archived_item SET updated_at = updated_at - make_interval(days => %s)", [days])
    superuser.execute("ALTER TABLE archived_item ENABLE ALWAYS TRIGGER guard_archived")
    store_long_ago(superuser)


def age_history(superuser: Any, *, days: int) -> None:
    """Make all events older."""
    superuser.execute("ALTER TABLE work_event DISABLE TRIGGER append_only")
    superuser.execute("UPDATE work_event SET at = at - make_interval(days => %s)", [days])
    superuser.execute("ALTER TABLE work_event ENABLE ALWAYS TRIGGER append_only")


def store_long_ago(superuser: Any) -> None:
    """No producer is about to enqueue an item with a payload that is there."""
    superuser.execute(
        "UPDATE payload SET stored_at = stored_at - interval '25 hours'"
        " WHERE stored_at BETWEEN clock_timestamp() - interval '1 day' AND clock_timestamp()"
    )


def days_go_by(superuser: Any, days: int) -> None:
    """Make items, tombstones and the last round of retention older."""
    age_items(superuser, days=days)
    superuser.execute("UPDATE tombstone SET ended_at = ended_at - make_interval(days => %s)", [days])
    superuser.execute(
        "UPDATE retention_round SET began_at = began_at - make_interval(days => %s),"
        " payloads_gone_to = payloads_gone_to - make_interval(days => %s)",
        [days, days],
    )


def hour_goes_by(superuser: Any) -> None:
    """Make all tombstones 61 minutes older."""
    superuser.execute("UPDATE tombstone SET written_at = written_at - interval '61 minutes'")


def grace_goes_by() -> None:
    """Let three days pass for shortened periods, lifted legal holds, waiting erasures and restores."""
    with connections["owner"].cursor() as cursor:
        cursor.execute(
            "UPDATE former_period SET ends_at = ends_at - grace_period() WHERE ends_at > clock_timestamp();"
            "UPDATE legal_hold SET ends_at = ends_at - grace_period();"
            "UPDATE erasure SET started_at = started_at - grace_period() WHERE stage = 'asked';"
            "UPDATE epoch SET started_at = started_at - grace_period() WHERE kind = 'lossy';"
            "SELECT end_lifted_holds(), start_waiting_erasures()"
        )


def retire(keep_days: int = 30) -> tuple[int, int]:
    """Apply one whole round of retention. Returns how many items became tombstones, and how many were removed."""
    with connections["owner"].cursor() as cursor:
        for state in ("succeeded", "failed_terminal"):
            cursor.execute("SELECT fencewatch.set_retention('work', '', %s, %s, '')", [state, keep_days])
        cursor.execute("SELECT fencewatch.begin_round(true)")
    grace_goes_by()
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT tombstones, removed, is_over FROM fencewatch.retire(1000000, false)")
        buried, removed, is_over = cursor.fetchone()
    assert is_over
    return buried, removed
