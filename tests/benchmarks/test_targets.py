"""The targets of `make bench`: their values, and when a missed one fails the command."""

import math
from dataclasses import replace

import pytest

from tests.benchmarks.cells import CALLS, FOUR, ONE, SINGLES
from tests.benchmarks.fairness import ALONE, BUSY, FLOOR, SATURATED, SPREAD, Fairness
from tests.benchmarks.project import Project
from tests.benchmarks.runs import Beside, Measured
from tests.benchmarks.table import Table
from tests.benchmarks.targets import FULL_SIZE, HARMLESS, TYPE_A, TYPE_C, Target, failures, report, targets

RUN = Measured(enqueued=100, done=100, commits=1, memory=90, worker_cpu=1, server_cpu=1)
MISSED = Target(title="speed", value=0.849, bound=0.85)
MEMORY = "highest memory of one worker, MB"

type Parts = tuple[Table, Project, Fairness]


@pytest.fixture
def parts() -> Parts:
    return Table(rows=[]), Project(rows=[]), Fairness(rows=[], backlog=1)


def values(parts: Parts) -> dict[str, float | None]:
    return {target.title: target.value for target in targets(*parts)}


def beside(done: float, waits: list[float]) -> Beside:
    return Beside(done=done, memory=80, worker_cpu=1, server_cpu=1, waits=waits)


def test_each_target_compares_its_own_cells_with_its_bound(parts: Parts) -> None:
    table, _, fairness = parts
    for column in (ONE, FOUR, CALLS):
        table.runs["pgqueuer", column] = [RUN]
    table.runs["procrastinate", ONE] = [replace(RUN, done=10)]
    table.runs[TYPE_C, ONE] = [replace(RUN, done=85, enqueued=79)]
    table.runs[TYPE_C, FOUR] = [replace(RUN, done=59)]
    table.runs[TYPE_C, CALLS] = [replace(RUN, done=110)]
    table.runs[HARMLESS, ONE] = [replace(RUN, done=119)]
    table.runs[TYPE_A, ONE] = [replace(RUN, done=30)]
    table.runs["floor, type C", FOUR] = [replace(RUN, done=90)]
    table.runs["floor, type C", ONE], table.waits["floor, type C"] = [replace(RUN, done=95)], [3]
    table.runs["floor, type A", ONE] = [replace(RUN, done=40)]
    fairness.runs[FLOOR.title] = [beside(1, [10] * SINGLES.jobs)]
    table.waits[TYPE_C], table.waits["pgqueuer"] = [1, 4, 90], [2]
    fairness.runs[ALONE.title] = [beside(100, [])]
    fairness.runs[SATURATED.title] = [beside(90, [12] * SINGLES.jobs)]
    fairness.runs[BUSY.title] = [beside(1, [6] * SINGLES.jobs)]
    fairness.runs[SPREAD.title] = [beside(70, [])]
    assert report(targets(*parts)).splitlines()[2:] == [
        "| type C, 1 process ÷ pgqueuer | 0.85 | at least 0.85 | yes | 0.85 | 0.95 |",
        "| type C, 4 processes ÷ pgqueuer | 0.59 | at least 0.6 | **no** | 0.6 | 0.9 |",
        "| harmless, 1 process ÷ pgqueuer | 1.19 | at least 1.2 | **no** | 1.2 |  |",
        "| 50 ms calls ÷ pgqueuer | 1.1 | at least 1 | yes | 1 |  |",
        "| bulk enqueue ÷ pgqueuer | 0.79 | at least 0.8 | **no** | 0.8 |  |",
        "| type A, 1 process ÷ procrastinate | 3 | at least 2 | yes | 1 | 4 |",
        "| idle latency ÷ pgqueuer | 2 | at most 2 | yes | 2 | 1.5 |",
        "| another tenant's latency, CPU saturated ÷ idle latency | 3 | at most 2 | **no** | 25 | 2.5 |",
        "| another tenant's latency, all slots busy ÷ idle latency | 1.5 | at most 2 | yes | 2 |  |",
        "| 1,000 tenants, backlog of one ÷ one tenant | 0.9 | at least 0.8 | yes | 0.8 |  |",
        "| 1,000 tenants, backlog spread over all ÷ one tenant | 0.7 | at least 0.8 | **no** | 0.8 |  |",
        "| highest memory of one worker, MB | 90 | at most 150 | yes | 150 |  |",
    ]


def test_a_target_without_both_of_its_measurements_is_left_out(parts: Parts) -> None:
    table, _, _ = parts
    table.runs["pgqueuer", ONE], table.runs[TYPE_C, ONE] = [RUN], [None]
    table.runs["pgqueuer", FOUR] = [RUN]
    table.waits["pgqueuer"] = [1]
    assert values(parts) == {}


def test_a_job_that_never_started_counts_as_the_longest_wait(parts: Parts) -> None:
    table, _, fairness = parts
    table.waits[TYPE_C] = [1]
    fairness.runs[BUSY.title] = [beside(1, [1] * (SINGLES.jobs // 4))]
    assert values(parts)["another tenant's latency, all slots busy ÷ idle latency"] == math.inf


def test_memory_is_the_peak_of_any_single_fencewatch_worker(parts: Parts) -> None:
    table, project, fairness = parts
    table.runs[TYPE_C, FOUR] = table.runs["pg-boss", ONE] = [replace(RUN, memory=400)]
    project.runs["procrastinate, default settings"] = [replace(RUN, memory=400)]
    fairness.runs[ALONE.title] = [beside(1, [])]
    assert values(parts)[MEMORY] == 80
    table.runs[TYPE_C, CALLS] = [RUN, RUN, replace(RUN, memory=151)]
    assert values(parts)[MEMORY] == 151
    project.runs["Fencewatch, default settings"] = [replace(RUN, memory=160)]
    assert values(parts)[MEMORY] == 160


def test_a_full_size_run_fails_on_each_missed_target() -> None:
    met = replace(MISSED, title="other", value=0.85)
    assert failures([met, MISSED], **FULL_SIZE) == ["missed: speed"]
    assert failures([met, MISSED], **FULL_SIZE | {"rounds": 5}) == ["missed: speed"]
    assert failures([met], **FULL_SIZE) == []


def test_a_bound_that_is_out_of_reach_fails_only_beyond_what_is_tolerated() -> None:
    slow = Target(title="wait", value=3, bound=2, is_upper=True)
    assert failures([replace(MISSED, tolerated=0.849), replace(slow, tolerated=3)], **FULL_SIZE) == []
    assert len(failures([replace(MISSED, tolerated=0.8495), replace(slow, tolerated=2.9)], **FULL_SIZE)) == 2


@pytest.mark.parametrize("smaller", [{"rounds": 2}, {"share": 0.9}, {"finished": 100_000}, {"backlog": 100_000}])
def test_a_quick_look_does_not_fail(smaller: dict[str, float]) -> None:
    assert failures([MISSED], **FULL_SIZE | smaller) == []
