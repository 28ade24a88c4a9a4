"""The targets of `make bench`, each beside its measured value."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from tests.benchmarks.cells import CALLS, FOUR, ONE, PROCESSES, Row
from tests.benchmarks.fairness import ALONE, BUSY, FLOOR, SATURATED, SPREAD, Fairness
from tests.benchmarks.project import Project
from tests.benchmarks.table import Table, markdown, median_ratio

TYPE_A, TYPE_C, HARMLESS = "Fencewatch, type A", "Fencewatch, type C", "Fencewatch, harmless"
FLOOR_A, FLOOR_C = "floor, type A", "floor, type C"
FULL_SIZE = {"rounds": 3, "share": 1, "finished": 1_000_000, "backlog": 1_000_000}
MEMORY_MB = 150


@dataclass(frozen=True, kw_only=True)
class Target:
    """A bound, and the measured value or None. The bound is a lower one, unless `is_upper`.

    `tolerated`: for a bound that even the floor misses, the value beyond which a run is a regression.
    `floor`: the value of a program that does only what cannot be avoided.
    """

    title: str
    value: float | None
    bound: float
    is_upper: bool = False
    tolerated: float | None = None
    floor: float | None = None

    @property
    def is_missed(self) -> bool:
        return self._is_beyond(self.bound)

    @property
    def fails(self) -> bool:
        return self._is_beyond(self.tolerated or self.bound)

    def _is_beyond(self, limit: float) -> bool:
        return self.value is not None and (self.value > limit if self.is_upper else self.value < limit)


def targets(table: Table, project: Project, fairness: Fairness) -> list[Target]:
    """Return the targets whose values were measured."""

    def speed(ours: str, column: str, *, of: str = "pgqueuer", name: str = "done") -> float | None:
        return median_ratio(table.values(ours, column, name), table.values(of, column, name))

    def latency(waits: Sequence[float], *, of: Sequence[float] = table.waits[TYPE_C]) -> float | None:
        return statistics.median(waits) / statistics.median(of) if waits and of else None

    def throughput(row: Row) -> Target:
        value = median_ratio(fairness.speeds(row), fairness.speeds(ALONE))
        return Target(title=f"{row.title} ÷ one tenant", value=value, bound=0.8)

    twice = partial(Target, bound=2, is_upper=True)
    memory = max(_memories(table, project, fairness), default=None)
    found = [
        Target(title="type C, 1 process ÷ pgqueuer", value=speed(TYPE_C, ONE), bound=0.85, floor=speed(FLOOR_C, ONE)),
        Target(
            title="type C, 4 processes ÷ pgqueuer", value=speed(TYPE_C, FOUR), bound=0.6, floor=speed(FLOOR_C, FOUR)
        ),
        Target(title="harmless, 1 process ÷ pgqueuer", value=speed(HARMLESS, ONE), bound=1.2),
        Target(title="50 ms calls ÷ pgqueuer", value=speed(TYPE_C, CALLS), bound=1),
        Target(title="bulk enqueue ÷ pgqueuer", value=speed(TYPE_C, ONE, name="enqueued"), bound=0.8),
        Target(
            title="type A, 1 process ÷ procrastinate",
            value=speed(TYPE_A, ONE, of="procrastinate"),
            bound=2,
            tolerated=1,
            floor=speed(FLOOR_A, ONE, of="procrastinate"),
        ),
        twice(
            title="idle latency ÷ pgqueuer",
            value=latency(table.waits[TYPE_C], of=table.waits["pgqueuer"]),
            floor=latency(table.waits[FLOOR_C], of=table.waits["pgqueuer"]),
        ),
        twice(
            title="another tenant's latency, CPU saturated ÷ idle latency",
            value=latency(fairness.waits(SATURATED)),
            tolerated=25,
            floor=latency(fairness.waits(FLOOR)),
        ),
        twice(title="another tenant's latency, all slots busy ÷ idle latency", value=latency(fairness.waits(BUSY))),
        throughput(SATURATED),
        throughput(SPREAD),
        Target(title="highest memory of one worker, MB", value=memory, bound=MEMORY_MB, is_upper=True),
    ]
    return [target for target in found if target.value is not None]


def _memories(table: Table, project: Project, fairness: Fairness) -> list[float]:
    """Return the peak memory of each run that had a single Fencewatch worker."""
    singles = [runs for (title, column), runs in table.runs.items() if _is_ours(title) and PROCESSES[column] == 1]
    in_project = [runs for title, runs in project.runs.items() if _is_ours(title)]
    return [run.memory for runs in (*singles, *in_project, *fairness.runs.values()) for run in runs if run]


def _is_ours(title: str) -> bool:
    return title.startswith("Fencewatch")


def report(found: Sequence[Target]) -> str:
    return markdown(
        ("target", "measured", "bound", "met", "fails beyond", "floor"),
        [
            (
                target.title,
                f"{target.value:.3g}",
                f"{'at most' if target.is_upper else 'at least'} {target.bound:g}",
                "**no**" if target.is_missed else "yes",
                f"{target.tolerated or target.bound:g}",
                "" if target.floor is None else f"{target.floor:.3g}",
            )
            for target in found
        ],
    )


def failures(found: Sequence[Target], **size: float) -> list[str]:
    """Return a line for each target that fails; none if the run's `size` is below FULL_SIZE in any respect."""
    if any(size[name] < least for name, least in FULL_SIZE.items()):
        return []
    return [f"missed: {target.title}" for target in found if target.fails]
