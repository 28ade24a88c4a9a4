"""The command `outcomes`, and the start of a process whose file of queues is wrong."""

import json
import os
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from django.core.management import call_command
from django.test import override_settings

from fencewatch.dashboard.processes.checks import check_files
from tests.factories.items import add_job_type
from tests.factories.outcomes import complete_items, end_leases
from tests.fixtures.warm import run_python


def run_command(*arguments: str) -> str:
    output = StringIO()
    call_command("outcomes", *arguments, stdout=output)
    return output.getvalue()


def test_the_command_shows_number_age_and_tries_of_waiting_outcomes(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(publish_outcomes=True)
    assert run_command() == "no outcomes wait\n"
    assert json.loads(run_command("--json")) == {"waiting": 0, "more": False, "oldest_seconds": None, "tries": None}
    complete_items(tenants[0], 3)
    superuser.execute("UPDATE outbox SET at = at - interval '5 minutes', tries = 4")
    assert run_command().startswith("3 outcomes wait, the oldest for 30")
    assert run_command().endswith(" s, after 4 tries\n")
    found = json.loads(run_command("--json"))
    assert 300 <= found.pop("oldest_seconds") < 400
    assert found == {"waiting": 3, "more": False, "tries": 4}


def test_more_than_ten_thousand_outcomes_are_not_counted(tenants: tuple[str, str], superuser: Any) -> None:
    add_job_type(publish_outcomes=True)
    complete_items(tenants[0], 1)
    superuser.execute(
        "INSERT INTO outbox (tenant_id, operation_id, op_digest, tenant_digest, job_type, state, fence)"
        " SELECT tenant_id, operation_id, op_digest, tenant_digest, job_type, state, fence"
        " FROM outbox, generate_series(1, 10100)"
    )
    end_leases(superuser)
    assert run_command().startswith("10,000+ outcomes wait")
    assert json.loads(run_command("--json"))["more"] is True


@pytest.fixture
def bad_file(tmp_path: Path) -> Path:
    path = tmp_path / "messages.toml"
    path.touch(mode=0o600)
    path.write_text('[outcomes]\nurl = "redis://:canary@127.0.0.1:1/0"\nqueue = "out comes"\n')
    return path


@pytest.mark.programs
def test_a_wrong_file_of_queues_is_reported_by_check_and_at_a_workers_start(bad_file: Path) -> None:
    with override_settings(MESSAGES=str(bad_file)):
        (found,) = check_files()
        assert found.msg.startswith("FENCEWATCH_MESSAGES: the file messages.toml is wrong in [outcomes]")
    environment = {**os.environ, "FENCEWATCH_BROKER_URL": "redis://127.0.0.1:1/0", "FENCEWATCH_MESSAGES": str(bad_file)}
    for command in (["-m", "celery", "-A", "fencewatch.dashboard", "worker"], ["manage.py", "check"]):
        ended = run_python(*command, environment=environment)
        assert ended.returncode != 0
        assert "FENCEWATCH_MESSAGES: the file messages.toml is wrong in [outcomes]" in ended.stderr
        assert "Traceback" not in ended.stderr
        assert "canary" not in ended.stderr + ended.stdout
