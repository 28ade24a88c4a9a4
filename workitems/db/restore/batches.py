"""The step of `fencewatch restored` for batches."""

from django.db import connections

from fencewatch.workitems.db.restore.epochs import Epoch


def pause(*, using: str, epoch: Epoch) -> list[str]:
    """Pause the batches that ran at the time of the backup.

    Their persons decided without knowing the lost time. A batch of verdicts would otherwise record "did not happen" anew
    for items that have run since.
    """
    if epoch.kind != "lossy":
        return []
    with connections[using].cursor() as cursor:
        cursor.execute(
            "UPDATE fencewatch.batch SET stage = 'paused', due_at = clock_timestamp(),"
            " holds_until = clock_timestamp() + interval '1 hour' WHERE stage = 'running'"
        )
        paused = cursor.rowcount
    return [f"Batches that ran at the time of the backup are paused ({paused:,}). Resume or cancel them."] * bool(
        paused
    )
