"""`fencewatch web` runs the pages and the keeper side by side."""

import io
import os
import signal
import time
import urllib.request
from pathlib import Path
from typing import Any

import pytest
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.test import override_settings

from fencewatch.dashboard.management.commands import web as command
from fencewatch.demo import servers
from fencewatch.demo.descendants import all_processes, descendants
from fencewatch.workitems.conf import environment
from fencewatch.workitems.maintenance.supervisor import RESTART_SECONDS
from tests.fixtures.processes import StartProcess, _answers, wait_until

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


@pytest.mark.parametrize("winner", ["PORT", "FENCEWATCH_BIND"])
def test_port_beats_a_stored_address_but_not_an_exported_one(
    winner: str, start_process: StartProcess, tmp_path: Path
) -> None:
    stored, port, file = f"127.0.0.1:{servers.free_port()}", servers.free_port(), tmp_path / "fencewatch.env"
    file.touch(mode=0o600)
    file.write_text(f"FENCEWATCH_BIND={stored}\nFENCEWATCH_URL=http://{stored}\n")
    web, log = start_process(
        *("-m", "fencewatch", "web", "--alone"),
        PORT=str(port),
        FENCEWATCH_BIND=None if winner == "PORT" else stored,
        FENCEWATCH_URL=None,
        FENCEWATCH_ENV_FILE=str(file),
        FENCEWATCH_WEB_PROCESSES="1",
    )
    url = f"http://127.0.0.1:{port}" if winner == "PORT" else f"http://{stored}"
    wait_until(lambda: "The dashboard is at" in log.read_text(), what="it names its address", process=web)
    assert f"The dashboard is at {url}." in log.read_text()
    wait_until(lambda: _answers(url), what="the pages answer", process=web)


@pytest.mark.usefixtures("database")
def test_port_opens_all_interfaces_only_without_plain_http(monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[Any] = []
    monkeypatch.setattr(command, "run", lambda programs, tell: started.append(programs["the dashboard"]))
    monkeypatch.setattr(command, "why_not_bound", lambda bind: None)
    monkeypatch.setattr(command.Command, "_collect", lambda self, folder: None)
    monkeypatch.setattr(environment, "EXPORTED", frozenset({"PORT"}))
    monkeypatch.setenv("PORT", "5000")
    for is_plain in (False, True):
        with override_settings(INSECURE_HTTP=is_plain):
            call_command("web", "--alone", stdout=io.StringIO())
    assert [one.environment["FENCEWATCH_BIND"] for one in started] == ["0.0.0.0:5000", "127.0.0.1:5000"]

    monkeypatch.setenv("PORT", "tcp://10.0.0.1:80")
    with pytest.raises(ImproperlyConfigured, match="PORT must be"):
        call_command("web", "--alone")
