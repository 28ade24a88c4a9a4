"""A name that looks like a setting, but is none, gets a warning."""

import re
import sys
from pathlib import Path

import pytest
from django.apps import apps
from django.test import override_settings

from fencewatch.workitems.features.project import checks, unknown_settings
from fencewatch.workitems.features.readiness.doctor.installation import CHECKS, run_checks
from tests.fixtures.processes import ROOT


@pytest.fixture(autouse=True)
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "fencewatch.env"
    path.touch(0o600)
    monkeypatch.setenv("FENCEWATCH_ENV_FILE", str(path))
    monkeypatch.setattr(unknown_settings, "_logged", set())
    return path


def test_start_up_and_doctor_name_the_nearest_setting_but_no_value(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("FENCEWATCH_SECOND_FACTOR_ROLE", "canary")
    for _ in range(2):
        apps.get_app_config("workitems").ready()
    (logged,) = caplog.messages
    assert "Did you mean FENCEWATCH_SECOND_FACTOR_ROLES?" in logged
    assert "canary" not in logged
    ((_, finding),) = run_checks([check for check in CHECKS if check.name == "settings"])
    assert (finding.mark, finding.says) == ("note", logged)


@pytest.mark.parametrize("name", ["FENCEWATCH_NOTICE", "FENCWATCH_URL", "FENCEWATCH_PORT", "FENCEWATCH_TEST_SHEMA"])
def test_a_name_in_the_file_is_checked(name: str, file: Path) -> None:
    file.write_text(f"{name}=1\nOTHER_URL=1\n")
    (sentence,) = unknown_settings.sentences()
    assert name in sentence


def test_names_of_deployments_and_of_kubernetes_get_no_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    files = [ROOT / "Makefile", *ROOT.glob("deploy/hosts/**/*.*"), *ROOT.glob("deploy/demo/*.py")]
    used = {name for one in files if one.is_file() for name in re.findall(r"FENCEWATCH_(\w*[A-Z])\b", one.read_text())}
    assert len(used) > 20
    for name in (*used - {"ENV_FILE"}, "SERVICE_HOST", "WEB_SERVICE_PORT_HTTP", "PORT", "DB_PORT_5432_TCP_ADDR"):
        monkeypatch.setenv(f"FENCEWATCH_{name}", "tcp://127.0.0.1:1")
    assert unknown_settings.sentences() == []


def test_a_variable_that_a_file_reads_gets_no_warning(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file.write_text("FENCEWATCH_BANK=a\nFENCEWATCH_HOST=b\nFENCEWATCH_BIND=${FENCEWATCH_HOST}:80\n")
    assert len(unknown_settings.sentences()) == 1
    job_types = file.with_name("job-types.toml")
    job_types.write_text('url = "${FENCEWATCH_BANK}"')
    monkeypatch.setattr(sys, "argv", ["fencewatch", "keeper", "--job-types", str(job_types)])
    assert unknown_settings.sentences() == []


def test_a_projects_settings_are_checked() -> None:
    with override_settings(FENCEWATCH={"NOTICE": "", "URL": ""}, FENCEWATCH_JOB_MODULES="shop"):
        in_dict, outside = unknown_settings.sentences()
    assert "Did you mean NOTICES?" in in_dict
    assert "FENCEWATCH_JOB_MODULES" in outside


def test_an_alias_and_a_tenant_function_must_exist() -> None:
    assert checks.check_option_values() == []
    with override_settings(DATABASE="defualt", TENANT="os.no_such_function"):
        assert [message.id for message in checks.check_option_values()] == ["fencewatch.W012"] * 2
