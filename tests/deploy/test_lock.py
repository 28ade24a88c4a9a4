"""deploy/lock.sh on a copy, with the real uv and a folder of packages instead of an index."""

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.fixtures.processes import ROOT


def wheel(folder: Path, name: str, version: str) -> None:
    folder.mkdir(exist_ok=True)
    about = f"{name}-{version}.dist-info"
    with zipfile.ZipFile(folder / f"{name}-{version}-py3-none-any.whl", "w") as made:
        made.writestr(f"{about}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
        made.writestr(f"{about}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        made.writestr(f"{about}/RECORD", "")


@pytest.mark.programs
def test_locking_lists_packages_with_a_newer_release_even_outside_our_version_ranges(tmp_path: Path) -> None:
    uv = ROOT / ".uv/bin/uv"  # `make` puts it there before any test runs
    for name, version in (("alpha", "1.0"), ("alpha", "2.0"), ("beta", "1.0")):
        wheel(tmp_path / "packages", name, version)
    (tmp_path / "deploy").mkdir()
    shutil.copy(ROOT / "deploy/lock.sh", tmp_path / "deploy")
    shutil.copy(ROOT / ".python-version", tmp_path)
    (tmp_path / ".uv/bin").mkdir(parents=True)
    (tmp_path / ".uv/bin/uv").symlink_to(uv)
    (tmp_path / "requirements").mkdir()
    for name in ("uv", "base", "demo", "dev", "peers", "procrastinate", "project", "schemathesis"):
        (tmp_path / f"requirements/{name}.in").write_text("alpha<2\nbeta\n")
    (tmp_path / "uv.toml").write_text(f'no-index = true\noffline = true\nfind-links = ["{tmp_path}/packages"]\n')
    # With a short PATH, because uv starts each Python that it finds there.
    index = {"UV_CONFIG_FILE": str(tmp_path / "uv.toml"), "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin"}
    done = subprocess.run(
        ["sh", "deploy/lock.sh"], cwd=tmp_path, env=os.environ | index, capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout == "alpha 1.0 is locked, and 2.0 is out\n"
    locked = (tmp_path / "requirements/base.txt").read_text()
    assert "alpha==1.0" in locked
    assert str(tmp_path) not in locked
