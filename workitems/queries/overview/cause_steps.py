"""The next steps behind the overview's buttons: that of each cause's oldest item."""

import datetime
from collections.abc import Sequence
from pathlib import Path

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.queries.common import scope as conditions
from fencewatch.workitems.queries.common.rows import rows_of
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.overview.cause_history import Key
from fencewatch.workitems.queries.overview.causes import SHOWN, STALLED, Waiting
from fencewatch.workitems.queries.work.next_step import Step, next_steps
from fencewatch.workitems.states import State

_SQL = Path(__file__).with_name("causes.sql")


def oldest_steps(scope: Scope, causes: Sequence[Waiting], *, at: datetime.datetime) -> dict[Key, Step]:
    """Return the next step of the oldest item of the first causes that have a button, unless that leads to the inbox."""
    asked = [cause for cause in causes if cause.verb and cause.state != State.QUARANTINED][:SHOWN]
    oldest = {cause.identity: bytes(cause.oldest[0]) for cause in asked if cause.oldest}
    if stalled := {cause.facts.name: cause.identity for cause in asked if cause.state == STALLED}:
        sql = statements(_SQL)["oldest_stalled"].format(own=scope.condition, stalled=conditions.STALLED)
        found = fetch_all(sql, scope.params | {"job_types": list(stalled), "at": at}, using=DASHBOARD)
        oldest |= {stalled[name]: bytes(digest) for name, digest in found}
    steps = next_steps(rows_of(list(oldest.values()), at=at))
    return {key: steps[digest] for key, digest in oldest.items() if digest in steps}
