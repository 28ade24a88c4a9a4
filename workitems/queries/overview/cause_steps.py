"""The next steps behind the overview's buttons: that of each cause's oldest item."""

import datetime
from collections.abc import Sequence

from fencewatch.workitems.queries.common.rows import rows_of
from fencewatch.workitems.queries.overview.cause_history import Key
from fencewatch.workitems.queries.overview.causes import SHOWN, Waiting
from fencewatch.workitems.queries.work.next_step import Step, next_steps
from fencewatch.workitems.states import State


def oldest_steps(causes: Sequence[Waiting], *, at: datetime.datetime) -> dict[Key, Step]:
    """Return the next step of the oldest item of the first causes whose items may run again.

    Other causes have one button whatever their step is: to the inbox, or to take stalled items from their workers.
    """
    asked = [one for one in causes if one.verb and one.oldest and one.state in (State.UNKNOWN, State.FAILED_TERMINAL)]
    oldest = {cause.identity: bytes(cause.oldest[0]) for cause in asked[:SHOWN]}
    steps = next_steps(rows_of(list(oldest.values()), at=at))
    return {key: steps[digest] for key, digest in oldest.items() if digest in steps}
