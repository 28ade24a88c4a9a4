"""`fencewatch web` runs the pages and the keeper side by side."""

import os
import signal
import time
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from fencewatch.demo import servers
from fencewatch.demo.descendants import all_processes, descendants
from fencewatch.workitems.maintenance.supervisor import RESTART_SECONDS
from tests.fixtures.processes import StartProcess, wait_until

pytestmark = pytest.mark.programs


def test_a_keeper_that_dies_starts_again_and_nothing_outlives_the_command(
    start_process: StartProcess, people: tuple[str, str], superuser: Any
) -> None:
    port = servers.free_port()
    web, log = start_process(
        "-m",
        "fencewatch",
        "web",
        FENCEWATCH_BIND=f"127.0.0.1:{port}",
        FENCEWATCH_WEB_PROCESSES="1",
        FENCEWATCH_SEAL_EVERY_SECONDS="1",
    )

    def answers() -> bool:
        try:
            return bool(urllib.request.urlopen(f"http://127.0.0.1:{port}/sign-in/").status == 200)
        except OSError:
            return False

    wait_until(answers, what="the pages answer", process=web)
    sealed = "SELECT EXISTS (SELECT FROM audit_seal)"
    wait_until(lambda: superuser.execute(sealed).fetchone()[0], what="the keeper has sealed the audit log", process=web)

    (keeper,) = (pid for pid in descendants(web.pid) if b"keeper" in Path(f"/proc/{pid}/cmdline").read_bytes())
    assert b"FENCEWATCH_WEB_DATABASE_URL" not in Path(f"/proc/{keeper}/environ").read_bytes()
    since = time.monotonic()
    wait_until(lambda: time.monotonic() - since > RESTART_SECONDS, what="it has run for long enough")
    os.kill(keeper, signal.SIGKILL)
    wait_until(
        lambda: "the keeper ended (-9) and starts again." in log.read_text(), what="it starts again", process=web
    )

    wait_until(lambda: len(descendants(web.pid)) >= 3, what="gunicorn, its worker and the keeper run", process=web)
    running = set(descendants(web.pid))
    web.send_signal(signal.SIGTERM)
    assert web.wait(30) == 0
    assert all_processes().keys() & running == set()
