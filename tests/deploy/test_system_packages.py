"""deploy/system_packages.sh with a list of its own, and with an apt and a systemd that only note their calls."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.deploy.sources import run
from tests.fixtures.processes import ROOT

pytestmark = pytest.mark.programs

LIST = """# package, signs, services
has-program  absent-program,dirname  running-service
has-file     /*/sh
server       absent-server           server.socket server
library      /absent/*/library.so
"""
INSTALL = "apt-get install -q -y --no-install-recommends --no-remove"


@pytest.fixture
def calls(tmp_path: Path) -> Callable[..., list[str]]:
    def after(*, user: int = 0, apt: str | None = "true", packages: str = LIST) -> list[str]:
        shutil.copy(ROOT / "deploy/system_packages.sh", tmp_path)
        (tmp_path / "system_packages.txt").write_text(packages)
        (tmp_path / "calls").touch()
        (tmp_path / "dirname").symlink_to(str(shutil.which("dirname")))
        note = f'echo "${{0##*/}} $*" >> {tmp_path}/calls'
        programs = {"id": f"echo {user}", "python3": "true", "systemctl": note}
        for name, text in (programs | ({"apt-get": f"{note}; {apt}"} if apt else {})).items():
            (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
            (tmp_path / name).chmod(0o755)
        run("/bin/sh", tmp_path / "system_packages.sh", PATH=str(tmp_path))
        return (tmp_path / "calls").read_text().splitlines()

    return after


def test_root_installs_what_is_missing_and_stops_only_its_services(calls: Callable[..., list[str]]) -> None:
    stops = [f"systemctl {verb} {unit}" for unit in ("server.socket", "server") for verb in ("disable", "stop")]
    assert calls() == ["apt-get update -q", f"{INSTALL} server library", *stops]


def test_if_apt_fails_each_package_is_tried_alone_and_the_run_goes_on(calls: Callable[..., list[str]]) -> None:
    assert calls(apt="exit 100")[2:4] == [f"{INSTALL} server", f"{INSTALL} library"]


@pytest.mark.parametrize("machine", [{"user": 1000}, {"apt": None}, {"packages": "has-file /*/sh\n"}], ids=str)
def test_nothing_happens_without_root_apt_or_a_need(
    machine: dict[str, object], calls: Callable[..., list[str]]
) -> None:
    assert calls(**machine) == []
