import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from fencewatch.demo import servers
from tests.demo.running import Demo, start
from tests.fixtures.processes import wait_until


@pytest.fixture
def demo(tmp_path: Path) -> Iterator[Demo]:
    """A demo that is ready. At the end its data is removed."""
    running = start(folder=tmp_path / "demo", port=servers.free_port(), output_file=tmp_path / "output.txt")
    try:
        wait_until(lambda: "Ctrl-C" in running.text(), what="it was ready", process=running.process)
        yield running
    finally:
        servers.end(running.process, how=signal.SIGINT, seconds=30)
        servers.erase_postgres(folder=running.folder / "postgres")
