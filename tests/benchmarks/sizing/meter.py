"""What a piece of work costs: processor time from the kernel's books, and WAL from the log itself."""

import os
import re
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from fencewatch.dashboard.embedded.postgres import _postgres_binaries
from fencewatch.demo import servers
from fencewatch.demo.descendants import descendants

type Figures = dict[str, float]


def processor_seconds(pid: int) -> float:
    """Of a process and its descendants, also of those that have ended. Waiting for a processor does not count."""
    while True:
        try:
            stats = [Path(f"/proc/{one}/stat").read_text() for one in (pid, *descendants(pid))]
        except FileNotFoundError, ProcessLookupError:  # one has just ended, and its time went to its parent
            os.kill(pid, 0)
            continue
        ticks = sum(int(value) for stat in stats for value in stat.rpartition(")")[2].split()[11:15])
        return ticks / os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True, kw_only=True)
class Meter:
    server: servers.Postgres
    superuser: Any
    figures: Figures = field(default_factory=dict)

    def one(self, statement: str, *values: Any) -> Any:
        return self.superuser.execute(statement, values or None).fetchone()[0]

    @contextmanager
    def measuring(self, name: str, *, items: int, programs: Mapping[str, int]) -> Iterator[None]:
        """Note what the block costs for each item, in microseconds and bytes, from one checkpoint to the next."""
        pids = {"database": self.server.process.pid, **programs}
        self.superuser.execute("CHECKPOINT")
        start = self.one("SELECT pg_current_wal_flush_lsn()::text")
        before = {who: processor_seconds(pid) for who, pid in pids.items()}
        yield
        self.superuser.execute("CHECKPOINT")
        for who, pid in pids.items():
            self.figures[f"{name}: {who}"] = 1e6 * (processor_seconds(pid) - before[who]) / items
        end = self.one("SELECT checkpoint_lsn::text FROM pg_control_checkpoint()")
        images = self._page_images(start, end)
        self.figures[f"{name}: images"] = images / items
        self.figures[f"{name}: wal"] = (int(self.one("SELECT %s::pg_lsn - %s::pg_lsn", end, start)) - images) / items

    def _page_images(self, start: str, end: str) -> int:
        """The bytes of whole pages in this part of the WAL."""
        folder = self.server.folder / "data" / "pg_wal"
        # Without names, pg_waldump takes the segment size from any file, and fails on one that is only preallocated.
        files = [self.one("SELECT pg_walfile_name(%s)", position) for position in (start, end)]
        command = [_postgres_binaries() / "pg_waldump", "--stats", "-p", folder, "-s", start, "-e", end, *files]
        total = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()[-1]
        _records, images, _both = re.findall(r"(\d+) +\[", total)
        return int(images)
