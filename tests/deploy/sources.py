"""The sources from which people install Fencewatch, made from this checkout, and the environments that they install into."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from tests.fixtures.processes import ROOT

UV = ROOT / ".uv/bin/uv"
PACKAGE = Path("deploy/package/fencewatch")
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
MOST_PACKAGES = 35  # that the extra `mount` adds to Django and psycopg, with Fencewatch itself
OF_THE_HOST = {"celery", "gunicorn", "kombu", "whitenoise"}  # and these are not among them
# What the tests need in another environment.
TOOLS = (
    "hypothesis",
    "openpyxl",
    "playwright",
    "psutil",
    "pytest",
    "pytest-timeout",
    "pytest-xdist",
    "pyyaml",
    "standardwebhooks",
)
PLACEHOLDER = "$Format:%ct %H$\n"  # of commit.txt; in a source zip git has filled it in
# Nothing of the tests' own database and settings, and nothing of a git that has started the tests.
VARIABLES = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith(("FENCEWATCH_", "DJANGO_", "PYTEST_", "MAKE", "GIT_DIR", "GIT_INDEX", "GIT_WORK"))
} | {"UV_SYSTEM_CERTS": "1", "UV_LINK_MODE": "copy"}


def run(*command: str | Path, cwd: Path | None = None, status: int = 0, **more: str) -> str:
    """Run a command. Returns what it printed, errors included."""
    done = subprocess.run(
        command,
        cwd=cwd,
        env=VARIABLES | more,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    assert done.returncode == status, done.stdout
    return done.stdout


def run_tests(python: str | Path, selection: tuple[str, ...], **variables: str) -> None:
    """Run these tests in one process, because they may share one server and its roles."""
    output = run(python, "-m", "pytest", "-n", "0", "-q", "--tb=short", *selection, cwd=ROOT, **variables)
    print(output)
    assert re.search(r"\d+ passed", output)


def copy_checkout(folder: Path) -> Path:
    """Copy this checkout as it is now, without its tests and what has been made in it."""
    ignored = shutil.ignore_patterns("__pycache__")
    for name in ("dashboard", "deploy", "docs", "static", "templates", "workitems"):
        shutil.copytree(ROOT / name, folder / name, symlinks=True, ignore=ignored)
    for name in (".gitattributes", ".gitignore", "pyproject.toml", "README.md"):
        shutil.copy(ROOT / name, folder)
    (folder / PACKAGE / "commit.txt").write_text(PLACEHOLDER)
    return folder


def commit(folder: Path, **variables: str) -> str:
    """Commit all files of a folder, which need not be a repository yet. Returns the commit."""
    git = ("git", "-c", "user.name=Test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false")
    for step in (("init",), ("add", "--all"), ("commit", "--no-verify", "--message", "Change")):
        run(*git, *step, cwd=folder, **variables)
    return run("git", "rev-parse", "HEAD", cwd=folder).strip()


def new_environment(folder: Path, *, with_pip: bool = False) -> Path:
    """An empty virtual environment. Returns its Python."""
    run(*((sys.executable, "-m", "venv") if with_pip else (UV, "venv", "--python", sys.executable)), folder)
    return folder / "bin/python"


def files_below(package: Path) -> dict[str, bytes]:
    """The content of each file that Python sees in a package, also through links."""
    return {
        str((folder / name).relative_to(package)): (folder / name).read_bytes()
        for folder, _, names in package.walk(follow_symlinks=True)
        for name in names
        if folder.name != "__pycache__" and name != ".DS_Store"
    }
