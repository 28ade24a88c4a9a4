"""`attach` without what macOS lacks: /proc, the parent-death signal, and useradd."""

import contextlib
import os
import signal

import pytest

from fencewatch.dashboard.embedded import postgres
from fencewatch.dashboard.embedded.processes import ServerFailed
from fencewatch.demo.descendants import all_processes, descendants
from tests.fixtures.attach_folder import Folder
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.mirror.kinds import ROWS

pytestmark = pytest.mark.programs
SITECUSTOMIZE = """
from fencewatch.workitems.maintenance import parent_death

parent_death._HAS_PRCTL = False
"""


def test_attach_acts_and_restarts_after_a_kill_without_linux_features(team, tmp_path, monkeypatch):
    team.run(f"{ROWS}; GRANT UPDATE ON work_item TO {team.role}")
    (tmp_path / "sitecustomize.py").write_text(SITECUSTOMIZE)
    (tmp_path / "ops").mkdir()
    readlink = os.readlink
    monkeypatch.setattr(os, "readlink", lambda path: readlink(str(path).replace("/proc/", "/no-proc/")))
    with contextlib.closing(Folder(tmp_path / "ops")) as folder:
        first = folder.attach("--url", team.url, "--user", "ada", PYTHONPATH=str(tmp_path))
        ada, page, data = first.user("ada"), folder.page("stalled"), folder.path / "fencewatch-data"
        assert folder.ask("SELECT DISTINCT datctype, lower('Ä') FROM pg_database") == [("C", "ä")]
        with pytest.raises(ServerFailed, match="already runs"):
            postgres.start_postgres(folder=data)
        started = descendants(first.process.pid)
        first.process.kill()
        first.process.wait(WAIT_SECONDS)

        second = folder.attach(PYTHONPATH=str(tmp_path))
        wait_until(lambda: all(one.is_zombie for one in all_processes().values() if one.pid in started), what="all end")
        ada.act(page, "revoke")
        os.kill(int((data / "data/postmaster.pid").read_text().split()[0]), signal.SIGINT)
        assert second.process.wait(WAIT_SECONDS) == 1
        assert "the embedded PostgreSQL has ended" in second.said
        assert "Traceback" not in first.said + second.said
        assert "sitecustomize" not in second.said


def test_root_without_useradd_is_told_to_be_another_user(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(postgres, "OS_USER", "no_such_user")
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ServerFailed, match="run this as another user"):
        postgres.start_postgres(folder=tmp_path)
