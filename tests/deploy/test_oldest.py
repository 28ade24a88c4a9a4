"""Parts of the suite on the oldest that Fencewatch declares: packages, Python and PostgreSQL.

The core on Django 5.2 with its lowest packages is in tests/features/project/test_your_project.py.
"""

import os
import re
import secrets
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest
from hatchling.builders.wheel import WheelBuilder

from fencewatch.dashboard.embedded.processes import as_user, await_answer
from fencewatch.demo import servers
from tests.deploy.sources import (
    MOST_PACKAGES,
    OF_THE_HOST,
    PROJECT,
    TOOLS,
    UV,
    commit,
    copy_checkout,
    new_environment,
    run,
    run_tests,
)
from tests.fixtures.conda import from_conda_forge
from tests.fixtures.processes import ROOT

pytestmark = [pytest.mark.long, pytest.mark.programs]

# Together these use each package of the extras.
WITH_LOWEST_PACKAGES = (
    *(
        "tests/features/audit/test_checkpoints.py",
        "tests/demo/test_demo.py",
        "tests/jobs/payloads/test_real_payloads.py",
    ),
    *(
        "tests/jobs/payloads/test_stores.py",
        "tests/jobs/payloads/test_validator.py",
        "tests/features/messages/test_sources.py",
    ),
    *(
        "tests/features/alerting/notifications/test_channels.py",
        "tests/dashboard/pages/test_pages.py",
        "tests/dashboard/pages/status/test_runbooks.py",
    ),
    *(
        "tests/dashboard/pages/reports/test_reports.py",
        "tests/dashboard/people/test_host_people.py",
        "tests/dashboard/processes",
    ),
    *(
        "tests/features/reports/test_camt_file.py",
        "tests/features/reports/test_provider_file.py",
        "tests/features/reports/test_xlsx_file.py",
    ),
    "tests/telemetry/test_export.py",
)
# In parts, because together they would take longer than a slice.
ON_POSTGRESQL_16 = {
    "adoption": ("tests/features/adoption",),
    "operations": ("tests/operations",),
    "pages": ("tests/queries", "tests/features/audit", "tests/dashboard/pages/test_pages.py"),
    "protocol": ("tests/protocol", "tests/worker/test_engine.py"),
    "retention": ("tests/features/retention",),
    "schema": (
        *("tests/db/guards/test_install.py", "tests/db/guards/test_drift.py"),
        *("tests/upgrades/test_later_migration.py", "tests/upgrades/test_migration_operations.py"),
    ),
}
# The statements of these two tests themselves need a newer server: the right MAINTAIN, and min(bytea).
NOT_ON_16 = ("-k", "not postgresql_16_does_not_have and not conflicts_stay_until_somebody_has_seen")
# In parts, because together they would take longer than a slice. The difficult host uses Celery and Django 6.
MOUNTED = {
    "access": ("tests/dashboard/mounted", "tests/deploy/test_mounted.py", "tests/matrix/test_matrix.py"),
    "routes": ("--tier", "long", "tests/in_project/test_mounted.py", "tests/matrix/test_matrix.py"),
}
ONLY_MOUNTED = ("-k", "mounted and not other_methods and not difficult_host")
ON_CONDA_FORGE = ("tests/dashboard/processes/test_gunicorn_worker.py",)


def lowest_of(*of_extras: str) -> list[str]:
    """Pin the core's requirements and these to their lower bounds. An extra's bound wins."""
    bounds = [re.fullmatch(r"([\w-]+)(\[.*\])?>=([\d.]+).*", line) for line in (*PROJECT["dependencies"], *of_extras)]
    return [*{bound[1]: f"{bound[1]}{bound[2] or ''}=={bound[3]}" for bound in bounds if bound}.values()]


def locked(*names: str) -> list[str]:
    return re.findall(rf"^(?:{'|'.join(names)})==\S+", (ROOT / "requirements/dev.txt").read_text(), re.MULTILINE)


@pytest.fixture
def public_folder() -> Iterator[Path]:
    """PostgreSQL does not run as root, and no other user can enter pytest's folders."""
    with tempfile.TemporaryDirectory(prefix="fencewatch-oldest-") as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


def test_the_extras_work_with_their_lowest_versions(tmp_path: Path) -> None:
    extras = PROJECT["optional-dependencies"]
    lowest = lowest_of(*extras["demo"], *extras["traces"])
    assert len(lowest) > len(extras["demo"])
    python = new_environment(tmp_path / "venv")
    install = (UV, "pip", "install", "--python", python)
    run(*install, "--only-binary", ":all:", *lowest, *locked(*TOOLS))
    (site,) = tmp_path.glob("venv/lib/*/site-packages")
    (site / "fencewatch.pth").write_text(f"{ROOT}/deploy/package\n")
    run_tests(python, WITH_LOWEST_PACKAGES)


@pytest.mark.parametrize("part", MOUNTED)
def test_the_extra_mount_adds_little_and_works_with_its_lowest_versions(tmp_path: Path, part: str) -> None:
    source, python = copy_checkout(tmp_path / "source"), new_environment(tmp_path / "venv")
    commit(source)
    (wheel,) = WheelBuilder(str(source)).build(directory=str(tmp_path), versions=["standard"])
    install = (UV, "pip", "install", "--python", python, "--only-binary", ":all:")

    def installed() -> set[str]:
        return set(run(UV, "pip", "list", "--quiet", "--format", "freeze", "--python", python).split())

    lowest = lowest_of(*PROJECT["optional-dependencies"]["mount"])
    run(*install, *(pin for pin in lowest if pin.startswith(("django==", "psycopg["))))
    of_project = installed()
    assert "django==5.2.8" in of_project
    run(*install, f"{wheel}[mount]")
    assert of_project < installed(), "the project keeps its versions"
    added = {pin.partition("==")[0] for pin in installed() - of_project}
    assert len(added) <= MOST_PACKAGES, sorted(added)
    assert not added & OF_THE_HOST

    run(*install, *lowest, *locked("gunicorn", "uvicorn"))  # the project's own servers
    run_tests(sys.executable, MOUNTED[part] + ONLY_MOUNTED, FENCEWATCH_TEST_HOST_PYTHON=str(python))


def test_the_pages_answer_on_the_oldest_python_of_conda_forge(public_folder: Path) -> None:
    """It is built for an old Linux, so its modules lack some constants and functions."""
    programs = from_conda_forge(f"python={PROJECT['requires-python'].removeprefix('>=')}", public_folder / "python")
    python = programs / "python"
    run(UV, "pip", "install", "--python", python, "--no-deps", "--requirement", ROOT / "requirements/dev.txt")
    run_tests(python, ON_CONDA_FORGE, PYTHONPATH=str(ROOT / "deploy/package"))


@pytest.fixture
def postgresql_16(public_folder: Path) -> Iterator[str]:
    """The superuser's URL of a new server, from Debian's package if that is installed."""
    programs = Path("/usr/lib/postgresql/16/bin")
    if not (programs / "initdb").exists():
        programs = from_conda_forge("postgresql=16", public_folder / "programs")
    user = "nobody" if os.geteuid() == 0 else None
    data, secret, log = public_folder / "data", public_folder / "password", public_folder / "log"
    password, port = secrets.token_hex(16), servers.free_port()
    data.mkdir(mode=0o700)
    secret.touch(mode=0o600)
    secret.write_text(password)
    if user:
        shutil.chown(data, user)
        shutil.chown(secret, user)
    options = ("--username=postgres", f"--pwfile={secret}", "--auth=scram-sha-256", "--locale=C.UTF-8", "--no-sync")
    subprocess.run([programs / "initdb", *options, data], cwd="/", check=True, **as_user(user))
    settings = ("--listen_addresses=127.0.0.1", "--unix_socket_directories=", "--fsync=off", "--autovacuum=off")
    command = [programs / "postgres", "-D", data, f"--port={port}", "--max_connections=200", *settings]
    server = servers.spawn(command, log=log, folder=Path("/"), os_user=user)
    try:
        await_answer(server, lambda: "ready to accept" in log.read_text(), name="PostgreSQL 16", log=log)
        yield f"postgresql://postgres:{password}@127.0.0.1:{port}/postgres"
    finally:
        servers.end(server)


@pytest.mark.parametrize("part", ON_POSTGRESQL_16)
def test_the_database_works_on_postgresql_16(postgresql_16: str, part: str) -> None:
    with psycopg.connect(postgresql_16) as connection:
        assert connection.info.server_version // 10_000 == 16
    run_tests(sys.executable, ON_POSTGRESQL_16[part] + NOT_ON_16, FENCEWATCH_TEST_SUPERUSER_URL=postgresql_16)
