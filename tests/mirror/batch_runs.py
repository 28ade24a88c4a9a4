"""Starts a batch on an attached table, and reads what it has done."""

from tests.factories import batches
from tests.mirror.attached import Attached
from tests.mirror.team import Team


def started(attached: Attached, verb: str, digests: list[bytes] | None = None, *, first: int = 1000, speed=10_000):
    """Start a batch of all items, in the order of the numbers in their ids."""
    assert attached.ada
    in_order = "SELECT op_digest FROM work_item ORDER BY length(operation_id), operation_id"
    digests = digests or [digest for (digest,) in attached.ours.execute(in_order)]
    batch = batches.preview(attached.people["ada"], verb, digests)
    while attached.ours.execute("SELECT FROM batch_item WHERE forecast IS NULL").rowcount:
        attached.run_batches()
    batches.start(attached.people["ada"], batch, first=first, speed=speed)
    return batch


def results(attached: Attached, batch) -> list[str]:
    return [one for one, _ in batches.results(attached.ours, batch)]


def groups(attached: Attached) -> list[int]:
    """The number of applied audit entries in each of the batch's transactions."""
    statement = "SELECT count(*) FROM audit_entry WHERE op_digest IS NOT NULL AND outcome = 'applied' GROUP BY xid"
    return [entries for (entries,) in attached.ours.execute(f"{statement} ORDER BY xid")]


def changed(team: Team) -> list[int]:
    """The numbers of the rows that an action has changed."""
    return [
        n for (n,) in team.run("SELECT split_part(operation_id, '-', 2)::int FROM work_item WHERE fence > 1 ORDER BY 1")
    ]
