"""The one path by which an action, a batch or a reconcile changes the team's table (docs/internals/mirror.md).

The actions run unchanged on the mirror, while their rows are locked in the team's table. Their changes are then repeated
there. An intent is committed, then the team's transaction, and last the actions' own, which holds the audit entries.
"""

import contextlib
import json
from collections.abc import Callable, Sequence

from django.db import transaction

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import execute, fetch_all
from fencewatch.workitems.mirror.writing.group import Asked, Group, Unconfirmed, Unreachable, Unsent
from fencewatch.workitems.mirror.writing.session import MOST_ITEMS, Session

__all__ = ["Asked", "Unconfirmed", "Unreachable", "write_through"]

MOST_RUNS = MOST_ITEMS + 10  # how often one step may run. Each rerun has an obstacle more, or has locked another row


def write_through[Result](
    step: Callable[[], Result],
    *,
    using: str,
    items: Sequence[bytes] = (),
    revision: int | None = None,
    skips_locked: bool = False,
    can_wait: bool = False,
    asks: Callable[[Result], Sequence[Asked]] = lambda _: (),
    session: Session | None = None,
) -> Result:
    """Run `step` on the connection `using`, and repeat its changes in the attached table, if there is one.

    `step` may be rolled back and run again, so it must have no effect outside that connection. It learns of obstacles
    in the team's table from `fencewatch.refusal`. `items` are the digests of its items. With `skips_locked`, a locked
    row is such an obstacle at once. Otherwise the call waits for the row, and the step may change only one item. If
    `items` lacks that item, a first run of the step finds it. If it no longer has the `revision` that the user saw,
    the step finds it changed.

    `asks` returns the actions for which the step has requested a second approver. Their writes are tried and rolled
    back, so that the requester learns of a refusal. Consecutive calls may share a `session`.

    Raises: Unconfirmed; with `can_wait`, Unreachable; with several items, GroupTooLarge.
    """
    if not options.ATTACHED_URL:
        return step()
    with transaction.atomic(using=using), contextlib.ExitStack() as stack:
        session = session or stack.enter_context(contextlib.closing(Session()))
        group = Group(session, can_wait=can_wait, waits=not skips_locked)
        stack.callback(group.release)
        if items:
            group.lock(items, revision=revision)
        for _ in range(MOST_RUNS):
            with transaction.atomic(using=using):
                execute(
                    "SELECT set_config('fencewatch.obstacles', %s, true)", [json.dumps(group.obstacles)], using=using
                )
                result = step()
                changes = fetch_all("SELECT change, signature FROM fencewatch.unsent_change()", using=using)
                unsent = [Unsent(*change) for change in changes]
                if unsent and group.send(unsent):
                    group.release()
                    execute(
                        "SELECT fencewatch.close_intent(), set_config('fencewatch.obstacles', '', true)", using=using
                    )
                    return result
                if not unsent and group.would_take(asks(result)):
                    execute("SELECT set_config('fencewatch.obstacles', '', true)", using=using)
                    return result
                transaction.set_rollback(True, using=using)
            if unsent and not skips_locked:  # only the step could name its item, or the mirror was behind its row
                group.lock([unsent[0].digest])
    raise Unreachable("the row changed again and again.")
