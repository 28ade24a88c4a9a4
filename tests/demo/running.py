"""A running demo, as a person starts it, and its outage."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import httpx
import psycopg

from fencewatch.demo import servers
from fencewatch.demo.descendants import descendants
from tests.fixtures.processes import ROOT


@dataclass(frozen=True, kw_only=True)
class Demo:
    process: subprocess.Popen[bytes]
    folder: Path
    port: int
    output_file: Path

    @property
    def exports(self) -> dict[str, str]:
        lines = [shlex.split(line) for line in (self.folder / "env").read_text().splitlines()]
        return dict(words[1].split("=", 1) for words in lines)

    def text(self) -> str:
        return self.output_file.read_text()


def first_login(said: str) -> tuple[str, str]:
    """The name and the password that a demo prints after its address. No other login may come before them."""
    found = re.search(r"Open http://\S+\n  and sign in as (\S+) with the password (\S+)\n\n", said)
    assert found is not None, said
    assert not re.search("(?i)sign in|with the password|  password$", said[: found.start()])
    return found[1], found[2]


def command(*, folder: Path, port: int) -> tuple[list[str], dict[str, str]]:
    """The demo's command line, and an environment without other settings of Fencewatch."""
    named = ("FENCEWATCH_", "CELERY_", "DJANGO_")
    clean = {k: v for k, v in os.environ.items() if not k.startswith(named)}
    clean |= {"FENCEWATCH_DEMO": "1", "FENCEWATCH_DEMO_DIR": str(folder)}
    return [sys.executable, "manage.py", "demo", "--port", str(port)], clean


def start(*, folder: Path, port: int, output_file: Path, has_trends: bool = True) -> Demo:
    arguments, environment = command(folder=folder, port=port)
    environment["FENCEWATCH_DEMO_TRENDS"] = str(int(has_trends))
    process = servers.spawn(arguments, log=output_file, environment=environment, folder=ROOT)
    return Demo(process=process, folder=folder, port=port, output_file=output_file)


@contextmanager
def faults_suspended(demo: Demo) -> Iterator[None]:
    """Stop the demo's random faults, wake the workers that they have paused, and drop those planned for payments."""
    injector = json.loads((demo.folder / "pids.json").read_text())["faults"]
    os.kill(injector, signal.SIGSTOP)
    try:
        for pid in set(descendants(demo.process.pid)) - {injector}:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)
        httpx.delete(f"{demo.exports['FENCEWATCH_DEMO_PAYMENTS_URL']}/control", timeout=60).raise_for_status()
        yield
    finally:
        os.kill(injector, signal.SIGCONT)


@contextmanager
def schedule_suspended(demo: Demo) -> Iterator[None]:
    """Leave unknown items to the user. Scheduled reconciles would resolve more of them the slower the user is."""
    with psycopg.connect(demo.exports["FENCEWATCH_OWNER_DATABASE_URL"], autocommit=True) as owner:
        owner.execute("SET ROLE fencewatch_owner")
        ((original,),) = owner.execute("SELECT pg_get_functiondef('fencewatch.schedule_horizon'::regproc)")
        owner.execute(
            "CREATE OR REPLACE FUNCTION fencewatch.schedule_horizon() RETURNS timestamptz"
            " LANGUAGE sql STABLE RETURN 'infinity'::timestamptz"
        )
        try:
            yield
        finally:
            owner.execute(original)


def begin_outage(demo: Demo) -> subprocess.Popen[str]:
    """Let the payment API be down while 70 payouts are sent, as `make outage` does."""
    return subprocess.Popen(
        [sys.executable, "-m", "fencewatch.demo.outage"],
        cwd=ROOT,
        env=os.environ | demo.exports | {"FENCEWATCH_DEMO": "1"},
        stdout=subprocess.PIPE,
        text=True,
    )


def assert_many_are_unknown(outage: subprocess.Popen[str]) -> None:
    printed, _ = outage.communicate(timeout=120)
    found = re.search(r"^(\d+) payouts are unknown", printed, re.MULTILINE)
    assert found is not None, printed
    assert int(found[1]) >= 70
