"""`attach`, installed from a wheel into the newest Python."""

import contextlib

import pytest

from tests.fixtures import attach_folder
from tests.fixtures.newest_python import environment_with
from tests.fixtures.wheels import build_wheel
from tests.mirror.kinds import ROWS

pytestmark = pytest.mark.programs


def test_attach_takes_a_stalled_job_on_the_newest_python(team, tmp_path, monkeypatch):
    programs = environment_with(tmp_path, f"{build_wheel(tmp_path)}[attach]")
    monkeypatch.setattr(attach_folder, "FENCEWATCH", (str(programs / "fencewatch"),))
    monkeypatch.delenv("PYTHONPATH", raising=False)
    team.run(f"{ROWS}; GRANT UPDATE ON work_item TO {team.role}")
    state = "SELECT state::text FROM work_item WHERE operation_id = 'stalled'"
    assert team.run(state).fetchall() == [("claimed",)]
    (tmp_path / "ops").mkdir()
    with contextlib.closing(attach_folder.Folder(tmp_path / "ops")) as folder:
        running = folder.attach("--url", team.url, "--user", "ada")
        running.user("ada").act(folder.page("stalled"), "revoke")
        assert team.run(state).fetchall() == [("unknown",)]
        assert "Traceback" not in running.said
