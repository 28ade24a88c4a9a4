import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from fencewatch.demo import servers
from tests.demo.running import Demo, start
from tests.fixtures.processes import wait_until


@pytest.fixture
def demo(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Demo]:
    """A demo that is ready, with generated trends unless its parameter is "calm". At the end its data is removed."""
    has_trends = getattr(request, "param", "") != "calm"
    output = tmp_path / "output.txt"
    running = start(folder=tmp_path / "demo", port=servers.free_port(), output_file=output, has_trends=has_trends)
    try:
        wait_until(lambda: "Ctrl-C" in running.text(), what="it was ready", process=running.process)
        yield running
    finally:
        servers.end(running.process, how=signal.SIGINT, seconds=30)
        servers.erase_postgres(folder=running.folder / "postgres")
