"""Variables without a prefix are read in a checkout, and never from a host project."""

import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import httpx
import pytest

from fencewatch.compat import variables
from fencewatch.demo import servers
from tests.compat.format_1 import old_variables, shell
from tests.factories import jobs
from tests.fixtures.cluster import Database
from tests.fixtures.processes import ROOT, StartProcess, wait_until

pytestmark = pytest.mark.filterwarnings("ignore::fencewatch.compat.OldSpellingWarning")
OLD = {name: f"value of {name}" for name in variables.RENAMED}
type Adopt = Callable[..., dict[str, str]]


@pytest.fixture
def adopt(monkeypatch: pytest.MonkeyPatch) -> Iterator[Adopt]:
    """``adopt(folder, NAME="value")``: the variables that a process gains or changes which starts there with these."""
    monkeypatch.setattr(variables, "used", set())

    def run(folder: Path, **given: str) -> dict[str, str]:
        variables._is_own_process.cache_clear()
        monkeypatch.chdir(folder)
        with mock.patch.dict(os.environ, given, clear=True):
            variables.adopt()
            return dict(os.environ.items() - given.items())

    yield run
    variables._is_own_process.cache_clear()


def test_a_checkout_reads_every_old_name_from_any_folder_and_a_new_name_wins(adopt: Adopt, tmp_path: Path) -> None:
    renamed = {new: OLD[old] for old, new in variables.RENAMED.items()}
    assert adopt(ROOT, **OLD) == adopt(tmp_path, **OLD) == renamed
    assert adopt(ROOT, **OLD, **dict.fromkeys(renamed, "new")) == {}


def test_nothing_is_read_from_a_host_project(adopt: Adopt, tmp_path: Path) -> None:
    assert adopt(ROOT, **OLD, DJANGO_SETTINGS_MODULE="shop.settings") == {}
    assert adopt(ROOT, **OLD, FENCEWATCH_PROJECT="shop.settings") == {}
    (tmp_path / "dashboard").mkdir()
    (tmp_path / "dashboard/__init__.py").touch()
    assert adopt(tmp_path, **OLD, DJANGO_SETTINGS_MODULE="dashboard.settings") == {}
    (tmp_path / "manage.py").touch()
    assert adopt(tmp_path, **OLD) == adopt(tmp_path / "dashboard", **OLD) == {}


def test_the_variables_of_some_other_program_are_left_alone(adopt: Adopt, tmp_path: Path) -> None:
    assert adopt(tmp_path, DATABASE_URL="postgresql://shop@db/shop", CELERY_BROKER_URL="sqs://") == {}
    assert adopt(ROOT, DATABASE_URL="postgresql://shop@db/shop") == {}
    assert adopt(ROOT, DATABASE_URL="postgresql://fencewatch_web@db/work").keys() == {"FENCEWATCH_WEB_DATABASE_URL"}


@pytest.mark.long
@pytest.mark.programs
def test_an_installed_package_takes_no_old_name(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "deploy/package/fencewatch", tmp_path / "fencewatch")
    program = """
import django, importlib.util
django.setup()
print(list(django.conf.settings.DATABASES), [importlib.util.find_spec(name) for name in ("workitems", "dashboard")])
"""
    done = shell(
        "python -", OLD | {"DJANGO_SETTINGS_MODULE": "fencewatch.dashboard.settings"}, typed=program, folder=tmp_path
    )
    assert (done.stdout, done.stderr) == ("['default'] [None, None]\n", "")


@pytest.mark.long
@pytest.mark.programs
def test_a_command_of_the_checkout_ignores_the_variables_in_a_hosts_folder(database: Database, tmp_path: Path) -> None:
    given = database.environment | old_variables(database.environment, "OWNER_DATABASE_URL")
    assert "North" in shell("manage.py tenant list", given, folder=tmp_path).stdout
    (tmp_path / "manage.py").touch()
    assert "A database URL is missing" in shell("manage.py tenant list", given, folder=tmp_path).stderr


@pytest.mark.long
@pytest.mark.programs
def test_celery_takes_the_new_broker_variable_before_the_old_and_its_flag_before_both() -> None:
    given = {"FENCEWATCH_BROKER_URL": "redis://127.0.0.1:1/0", "CELERY_BROKER_URL": "redis://127.0.0.1:2/0"}
    program = "print(app.connection_for_read().port, app.connection_for_write().port)"
    for flag, ports in (("", "1 1"), ("-b redis://127.0.0.1:3/0", "3 3")):
        done = shell(f"celery {flag} -A dashboard shell --python", given, typed=f"{program}\n")
        assert ports in done.stdout, done


@pytest.mark.long
def test_a_worker_drops_the_owners_address_under_both_names(
    database: Database, start_process: StartProcess, own_job_types: None, superuser: Any
) -> None:
    jobs.enqueue("tenant-north", job=jobs.define(jobs.Target.A))
    given = old_variables(
        database.environment, *(f"{role}_DATABASE_URL" for role in ("WORKER", "RECONCILER", "KEEPER", "OWNER"))
    )
    given |= {"DJANGO_SETTINGS_MODULE": "dashboard.settings", "FENCEWATCH_JOB_MODULES": "tests.compat.old_jobs"}
    worker, log = start_process("manage.py", "worker", **given)
    wait_until(lambda: jobs.state_and_outcome("tenant-north")[1], what=f"the outcome (see {log})", process=worker)
    assert jobs.state_and_outcome("tenant-north") == ("succeeded", "KEEPER:RECONCILER:WORKER")


@pytest.mark.long
def test_the_pages_of_the_command_web_get_no_other_roles_address(
    database: Database, start_process: StartProcess
) -> None:
    address = f"127.0.0.1:{servers.free_port()}"
    given = old_variables(database.environment, "DATABASE_URL", "ACCOUNTS_DATABASE_URL", "OWNER_DATABASE_URL")
    web, log = start_process("manage.py", "web", "--alone", FENCEWATCH_BIND=address, **given)
    wait_until(lambda: "Booting worker" in log.read_text(), what=f"gunicorn (see {log})", process=web)
    assert httpx.get(f"http://{address}/sign-in/", timeout=60, trust_env=False).status_code == 200
    (child,) = {pid for path in Path(f"/proc/{web.pid}/task").glob("*/children") for pid in path.read_text().split()}
    inherited = Path(f"/proc/{child}/environ").read_text()
    assert "fencewatch_web" in inherited
    assert "fencewatch_migrator" not in inherited


@pytest.mark.long
def test_the_intake_refuses_another_roles_address_under_its_old_name(
    database: Database, start_process: StartProcess
) -> None:
    given = old_variables(database.environment, "INTAKE_DATABASE_URL", "WORKER_DATABASE_URL")
    intake, log = start_process("-m", "gunicorn", "--config", "deploy/gunicorn_intake.py", **given)
    assert intake.wait(120) == 1
    assert "WORKER_DATABASE_URL must not be set for the intake" in log.read_text()
