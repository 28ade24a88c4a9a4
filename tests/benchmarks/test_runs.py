"""The measurements of `make bench` that need no other queue work, at a small size."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.benchmarks import queues, runs

pytestmark = [pytest.mark.long, pytest.mark.programs]


@pytest.fixture
def _own_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(queues, "HOME", tmp_path / "comparison")
    monkeypatch.setattr(queues, "FOLDER", tmp_path)
    yield
    queues.erase()


@pytest.mark.usefixtures("_own_home")
def test_the_project_is_set_up_and_its_worker_does_every_job() -> None:
    assert runs.drain(queues.FENCEWATCH, "nothing", jobs=20, concurrency=10).figure > 0  # a wrong count raises
    assert runs.memory_after_failures(jobs=5).figure > 0
    assert runs.calls(jobs=5).details.startswith("5 of 5 done in 5 calls")
    assert runs.quick_jobs(jobs=5, others_hang=False).details.startswith("5 of 5 done")
