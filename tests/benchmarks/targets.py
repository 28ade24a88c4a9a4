"""The targets of `make bench`, each beside its measured value."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass

from tests.benchmarks.cells import CALLS, FOUR, ONE, PROCESSES
from tests.benchmarks.fairness import ALONE, BUSY, SATURATED, SPREAD, Fairness
from tests.benchmarks.project import Project
from tests.benchmarks.table import Table, markdown, median_ratio

TYPE_A, TYPE_C, HARMLESS = "Fencewatch, type A", "Fencewatch, type C", "Fencewatch, harmless"
FULL_SIZE = {"rounds": 3, "share": 1, "finished": 1_000_000, "backlog": 1_000_000}
MEMORY_MB = 150


@dataclass(frozen=True, kw_only=True)
class Target:
    """A bound, and the measured value or None. The bound is a lower one, unless `is_upper`."""

    title: str
    value: float | None
    bound: float
    is_upper: bool = False

    @property
    def is_missed(self) -> bool:
        if self.value is None:
            return False
        return self.value > self.bound if self.is_upper else self.value < self.bound


def targets(table: Table, project: Project, fairness: Fairness) -> list[Target]:
    """Return the targets whose values were measured."""

    def speed(title: str, bound: float, ours: str, column: str, *, of: str = "pgqueuer", name: str = "done") -> Target:
        value = median_ratio(table.values(ours, column, name), table.values(of, column, name))
        return Target(title=f"{title} ÷ {of}", value=value, bound=bound)

    def latency(title: str, waits: Sequence[float], others: Sequence[float]) -> Target:
        value = statistics.median(waits) / statistics.median(others) if waits and others else None
        return Target(title=title, value=value, bound=2, is_upper=True)

    def throughput(title: str, speeds: Sequence[float]) -> Target:
        return Target(title=f"{title} ÷ one tenant", value=median_ratio(speeds, fairness.speeds(ALONE)), bound=0.8)

    idle = table.waits[TYPE_C]
    memory = max(_memories(table, project, fairness), default=None)
    found = [
        speed("type C, 1 process", 0.85, TYPE_C, ONE),
        speed("type C, 4 processes", 0.6, TYPE_C, FOUR),
        speed("harmless, 1 process", 1.2, HARMLESS, ONE),
        speed("50 ms calls", 1, TYPE_C, CALLS),
        speed("bulk enqueue", 0.8, TYPE_C, ONE, name="enqueued"),
        speed("type A, 1 process", 2, TYPE_A, ONE, of="procrastinate"),
        latency("idle latency ÷ pgqueuer", idle, table.waits["pgqueuer"]),
        latency("another tenant's latency, CPU saturated ÷ idle latency", fairness.waits(SATURATED), idle),
        latency("another tenant's latency, all slots busy ÷ idle latency", fairness.waits(BUSY), idle),
        throughput(SATURATED.title, fairness.speeds(SATURATED)),
        throughput(SPREAD.title, fairness.speeds(SPREAD)),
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
        ("target", "measured", "bound", "met"),
        [
            (
                target.title,
                f"{target.value:.3g}",
                f"{'at most' if target.is_upper else 'at least'} {target.bound:g}",
                "**no**" if target.is_missed else "yes",
            )
            for target in found
        ],
    )


def failures(found: Sequence[Target], **size: float) -> list[str]:
    """Return a line for each missed target; none if the run's `size` is below FULL_SIZE in any respect."""
    if any(size[name] < least for name, least in FULL_SIZE.items()):
        return []
    return [f"missed: {target.title}" for target in found if target.is_missed]
