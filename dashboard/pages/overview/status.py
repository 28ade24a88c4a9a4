"""The overview's status line: a headline for each warning, with those that need action in sight."""

import datetime
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.maintenance.late_tasks import LateTasks
from fencewatch.workitems.queries.common.situations import duration_in_words

SHOWN = 3  # headlines in the line; the others are counted


@dataclass(frozen=True, kw_only=True)
class StatusLine:
    """The headlines of the warnings that need action (`urgent`), and of those that do not (`calm`)."""

    urgent: Sequence[str]
    calm: Sequence[str]

    def __bool__(self) -> bool:
        return bool(self.urgent or self.calm)

    @property
    def mark(self) -> str:
        """The state whose shape the line has."""
        return "stalled" if self.urgent else "queued"

    @property
    def shown(self) -> Sequence[str]:
        """The headlines in sight: those that need action, or else the first other one."""
        return self.urgent[:SHOWN] or self.calm[:1]

    @property
    def rest(self) -> str:
        """Words for the headlines that are out of sight."""
        more, calm = len(self.urgent[SHOWN:]), len(self.calm) - (not self.urgent)
        counted = [f"{more} more to act on"] * bool(more) + [f"{calm} note{'s' * (calm > 1)}"] * bool(calm)
        return f"and {', '.join(counted)}" if counted else ""


def status_line(warnings: Sequence[Mapping[str, Any]], *, at: datetime.datetime) -> StatusLine:
    """Return the status line for the warnings of all shards, as the snapshot has them."""
    found = dict(headline for of_shard in warnings for headline in _headlines(of_shard, at))
    return StatusLine(
        urgent=[text for text, needs_action in found.items() if needs_action],
        calm=[text for text, needs_action in found.items() if not needs_action],
    )


def _headlines(warnings: Mapping[str, Any], at: datetime.datetime) -> Iterator[tuple[str, bool]]:
    """Yield the headline of each warning of one shard, and whether it needs action. The most serious come first."""
    yield from ((double.title, True) for double in warnings["doubles"])
    if warnings["left_out"]:
        yield "Some figures are missing", True
    yield from ((problem.title, problem.needs_action) for problem in warnings["problems"] or ())
    for key in warnings["ending_keys"]:
        when = "has expired" if key.is_over else f"expires on {key.facts.key_expires_on}"
        yield f"The key record of {key.facts.name} {when}", True
    if tasks := warnings["tasks"]:
        yield _of_maintenance(tasks, at), True
    if batches := warnings["batches"]:
        yield "A batch does not move" if len(batches) == 1 else f"{len(batches)} batches do not move", True
    if warnings["silent"]:
        yield "Notifications fail", True
    if warnings["late"]:
        yield "Outcomes are not sent", True
    if expiring := warnings["statements"]:
        yield "Attestations have expired" if expiring.is_over else "Attestations expire soon", expiring.is_over


def _of_maintenance(tasks: Sequence[LateTasks], at: datetime.datetime) -> str:
    if not all(late.has_not_run for late in tasks):
        return "Some maintenance fails or hangs"
    last = max((late.since for late in tasks if late.since), default=None)
    when = f"last ran {duration_in_words((at - last).total_seconds())} ago" if last else "has not run yet"
    return f"Some maintenance {when}"
