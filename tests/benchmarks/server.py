"""The PostgreSQL server and the folder that all benchmarks use."""

import os
import platform
from pathlib import Path

import psycopg

from fencewatch.demo import servers

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / ".test" / "bench"  # on disk, like a server in production
SETTINGS = {"shared_buffers": "1GB", "max_wal_size": "8GB"}
SHOWN = ("fsync", "synchronous_commit", *SETTINGS)
BYTECODE = {"PYTHONPYCACHEPREFIX": str(ROOT / ".venv" / "bytecode"), "PYTHONDONTWRITEBYTECODE": ""}  # as make sets it


class Void(Exception):
    """A run that says nothing about speed. The message says why."""


def machine(server: servers.Postgres) -> str:
    models = [
        line.partition(": ")[2] for line in Path("/proc/cpuinfo").read_text().splitlines() if "model name" in line
    ]
    with psycopg.connect(server.url()) as superuser:
        settings = [f"{name} {superuser.execute(f'SHOW {name}'.encode()).fetchone()[0]}" for name in SHOWN]
        version = superuser.execute("SHOW server_version").fetchone()[0]
    memory = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    return (
        f"{models[0] if models else platform.machine()}, {os.cpu_count()} cores, {memory:.0f} GB;"
        f" load at the start {os.getloadavg()[0]:.1f}. Python {platform.python_version()}."
        f" PostgreSQL {version}: {', '.join(settings)}."
    )
