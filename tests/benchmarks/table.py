"""The table that `make bench` prints, in Markdown."""

import statistics
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.benchmarks.cells import CALLS, ENGINES, FOUR, IDLE, ONE, PROCESSES, Row
from tests.benchmarks.runs import Measured, Queue

DRAINS = (ONE, FOUR, CALLS)
HEAD = ("jobs/s", *DRAINS, "bulk enqueue", "memory, MB", "commits per job", f"{IDLE}, ms")
CPU_HEAD = ("CPU per job, µs: workers + PostgreSQL", *DRAINS)


def markdown(head: Sequence[str], lines: Sequence[Sequence[str]]) -> str:
    rule = ("---", *["---:"] * (len(head) - 1))
    return "\n".join(f"| {' | '.join(line)} |" for line in (head, rule, *lines))


def median_ratio(ours: Sequence[float | None], theirs: Sequence[float | None]) -> float | None:
    """Return the median of the ratios of each round; None if a side was not measured or had a void run."""
    if not ours or not theirs or None in (*ours, *theirs):
        return None
    return statistics.median(our / their for our, their in zip(ours, theirs, strict=False))


def percentiles(waits: Sequence[float]) -> str:
    """Return the median and the 99th percentile of these seconds, in milliseconds."""
    return f"{statistics.median(waits) * 1000:.1f}, p99 {sorted(waits)[len(waits) * 99 // 100] * 1000:.0f}"


@dataclass(frozen=True, kw_only=True)
class Table:
    """What was measured so far, in each round."""

    rows: Sequence[Row]
    versions: dict[str, str] = field(default_factory=dict)
    runs: dict[tuple[str, str], list[Measured | None]] = field(default_factory=lambda: defaultdict(list))  # None: void
    waits: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))  # seconds

    columns = tuple(PROCESSES)
    engines = ENGINES

    def add(self, row: Row, column: str, queue: Queue, *, share: float) -> None:
        """Measure one cell. Raises: Void."""
        cell = row.cells[column]
        if column == IDLE:
            self.waits[row.title] += queue.trickle(cell)
            return
        runs = self.runs[row.title, column]
        runs.append(None)
        runs[-1] = queue.drain(cell.scaled(share), processes=PROCESSES[column])

    def __str__(self) -> str:
        speeds = markdown(HEAD, [self._line(row) for row in self.rows])
        costs = markdown(CPU_HEAD, [(row.title, *[self._cpu(row, column) for column in DRAINS]) for row in self.rows])
        return f"{speeds}\n\n{costs}"

    def _cpu(self, row: Row, column: str) -> str:
        if not any(self.values(row.title, column, "done")):
            return ""
        return f"{self._median(row, column, 'worker_cpu'):,.0f} + {self._median(row, column, 'server_cpu'):,.0f}"

    def _line(self, row: Row) -> tuple[str, ...]:
        measured = [column for column in DRAINS if column in row.cells]
        return (
            f"{row.title} {self.versions.get(row.engine, '')}" if row.title == row.engine else row.title,
            *[self._speed(row, column, "done") for column in DRAINS],
            self._speed(row, ONE, "enqueued"),
            " / ".join(f"{self._median(row, column, 'memory'):.0f}" for column in measured),
            f"{self._median(row, measured[0], 'commits'):.3f}",
            self._waited(row),
        )

    def _speed(self, row: Row, column: str, name: str) -> str:
        """The median. In brackets, for another queue: the speed of each compared row divided by this one."""
        speeds = self.values(row.title, column, name)
        if None in speeds or not speeds:
            return "void" if speeds else ""
        ratios = [
            f"{ratio:.2g}"
            for compared in self.rows
            if compared.is_compared and (ratio := median_ratio(self.values(compared.title, column, name), speeds))
        ]
        speed = f"{statistics.median(speeds):,.0f}"
        return speed if row.engine == "fencewatch" or not ratios else f"{speed} ({', '.join(ratios)})"

    def values(self, title: str, column: str, name: str) -> list[Any]:
        """Return one field of each round's run; None for a void run."""
        return [run and getattr(run, name) for run in self.runs.get((title, column), [])]

    def _median(self, row: Row, column: str, name: str) -> float:
        return statistics.median([value for value in self.values(row.title, column, name) if value is not None] or [0])

    def _waited(self, row: Row) -> str:
        return percentiles(waits) if (waits := self.waits[row.title]) else ""
