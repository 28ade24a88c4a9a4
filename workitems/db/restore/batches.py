"""The step of `fencewatch restored` that pauses operators' batches."""

from fencewatch.workitems.db.restore.epochs import Epoch
from fencewatch.workitems.db.statements import execute


def pause(*, using: str, epoch: Epoch) -> list[str]:
    """After a restore that lost data, pause the batches that were running when the backup was taken.

    Their operators decided without knowing what happened after the backup. A batch of verdicts would otherwise record
    "did not happen" again for items that have run since.
    """
    if epoch.kind != "lossy":
        return []
    paused = execute(
        "UPDATE fencewatch.batch SET stage = 'paused', due_at = clock_timestamp(),"
        " holds_until = clock_timestamp() + interval '1 hour' WHERE stage = 'running'",
        using=using,
    )
    line = f"Batches that ran at the time of the backup are paused ({paused:,}). Resume or cancel them."
    return [line] if paused else []
