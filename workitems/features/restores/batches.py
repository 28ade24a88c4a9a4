"""The step of `fencewatch restored` that pauses batches, the bulk actions that operators have started."""

from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.features.restores.epochs import Epoch


def pause(*, using: str, epoch: Epoch) -> list[str]:
    """After a restore that lost data, pause the bulk actions (batches) that were running at the time of the backup.

    They were decided on facts that may be outdated. For example, a batch would record "did not happen" for items that
    ran after the backup. Return the lines to print.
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
